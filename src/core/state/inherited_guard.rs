//! The restart guard that a hash slot inherits from its former master. It applies to that slot alone, so that one slot
//! from a restarted master does not block all locks of the master that receives it.

use std::collections::BTreeMap;

use crate::core::slot::{self, HashSlot};

/// The guard of one slot. All times are on the wait clock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct InheritedGuard {
    /// Set if a former master may have forgotten leases.
    pub restart: Option<Restart>,
    /// Until this time, the master before a promoted one may still grant the slot's locks.
    pub old_master_until_mono_ns: u64,
}

/// A restart or a failover to which the restart guard applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Restart {
    /// The time from which the guard's wait counts. It is negative if the server is older than the wait clock.
    pub since_mono_ns: i64,
    /// The wait for ordinary TTLs is over, so only longer ones and minimum hold times still have to wait.
    pub is_short_wait_over: bool,
}

impl InheritedGuard {
    /// Combines two guards into one that is as strict as both.
    #[must_use]
    pub fn and(self, other: InheritedGuard) -> InheritedGuard {
        let both = |one: Restart, two: Restart| Restart {
            since_mono_ns: one.since_mono_ns.max(two.since_mono_ns),
            is_short_wait_over: one.is_short_wait_over && two.is_short_wait_over,
        };
        InheritedGuard {
            restart: self.restart.into_iter().chain(other.restart).reduce(both),
            old_master_until_mono_ns: self.old_master_until_mono_ns.max(other.old_master_until_mono_ns),
        }
    }
}

/// The slots that have such a guard. Usually there are none.
#[derive(Debug, Clone, Default, Hash)]
pub struct InheritedGuards(BTreeMap<HashSlot, InheritedGuard>);

impl InheritedGuards {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The guard of the slot of this key.
    #[must_use]
    pub fn of(&self, key: &[u8]) -> Option<&InheritedGuard> {
        if self.0.is_empty() { None } else { self.0.get(&slot::of(key)) }
    }

    /// Removes the guards of `slots`, and returns them with `more` added.
    pub fn split_off(&mut self, slots: &[HashSlot], more: InheritedGuard) -> InheritedGuards {
        let mut taken = InheritedGuards::default();
        for &slot in slots {
            let guard = self.0.remove(&slot).unwrap_or_default().and(more);
            if guard != InheritedGuard::default() {
                taken.0.insert(slot, guard);
            }
        }
        taken
    }

    /// Adds the guards of slots that have arrived.
    pub fn append(&mut self, arrived: InheritedGuards) {
        for (slot, guard) in arrived.0 {
            let known = self.0.entry(slot).or_default();
            *known = known.and(guard);
        }
    }
}
