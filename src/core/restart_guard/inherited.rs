//! The restart guard that a hash slot inherits from its former master. It applies to that slot alone, so that one slot
//! from a restarted master does not block all locks of the master that receives it.

use std::collections::BTreeMap;

use crate::core::slot::{self, HashSlot};

/// The restart guard that one hash slot has inherited from its former masters. All times are on the wait clock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct InheritedGuard {
    /// Set if a former master may have forgotten leases.
    pub restart: Option<Restart>,
    /// Until this time, a master that was replaced in a failover may still grant the hash slot's locks.
    pub old_master_until_mono_ns: u64,
}

/// A restart or a failover to which the restart guard applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Restart {
    /// The start of the restart guard's waiting period. It is negative if the server started before the wait clock's
    /// zero.
    pub since_mono_ns: i64,
    /// The restart guard has ended for locks with ordinary TTLs (up to a minute). It still applies to locks with a
    /// longer TTL or a minimum hold time.
    pub is_short_wait_over: bool,
}

impl InheritedGuard {
    /// Combines two guards into one that is as strict as both.
    #[must_use]
    pub fn strictest_with(self, other: InheritedGuard) -> InheritedGuard {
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

/// The inherited restart guards, by hash slot. Usually there are none.
#[derive(Debug, Clone, Default, Hash)]
pub struct InheritedGuards(BTreeMap<HashSlot, InheritedGuard>);

impl InheritedGuards {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The inherited restart guard of this key's hash slot, if it has one.
    #[must_use]
    pub fn for_key(&self, key: &[u8]) -> Option<&InheritedGuard> {
        if self.0.is_empty() { None } else { self.0.get(&slot::for_key(key)) }
    }

    /// Removes and returns the restart guards of `slots`, each combined with the additional guard `more`.
    pub fn split_off(&mut self, slots: &[HashSlot], more: InheritedGuard) -> InheritedGuards {
        let mut taken = InheritedGuards::default();
        for &slot in slots {
            let guard = self.0.remove(&slot).unwrap_or_default().strictest_with(more);
            if guard != InheritedGuard::default() {
                taken.0.insert(slot, guard);
            }
        }
        taken
    }

    /// Adds the restart guards of hash slots that have moved here from another master.
    pub fn append(&mut self, arrived: InheritedGuards) {
        for (slot, guard) in arrived.0 {
            let known = self.0.entry(slot).or_default();
            *known = known.strictest_with(guard);
        }
    }
}
