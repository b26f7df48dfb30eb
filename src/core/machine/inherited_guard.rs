//! Carries the restart guard along when a hash slot moves to another master. A lease that the old master has lost in a
//! restart is also missing on the new master, however long the new master has been running.

use super::Machine;
use crate::core::claim::Claim;
use crate::core::report::Milliseconds;
use crate::core::request::ServerInfo;
use crate::core::restart_guard::inherited::{InheritedGuard, Restart};
use crate::core::state::node::Node;
use crate::core::state::process::{Past, Process};
use crate::core::time::{NS_PER_MS, Now};

impl Machine {
    /// The restart guard that a hash slot inherits if it leaves this master now. If `has_all_keys` is false, the master
    /// is treated as if it had just restarted.
    pub(super) fn restart_guard_for_moved_slots(&self, now: Now, has_all_keys: bool) -> InheritedGuard {
        let Node { process, importers, connections, alive_mono_ns, .. } = &self.nodes[0];
        if *connections == 0 {
            return InheritedGuard::default();
        }

        let rival_left_ns = self.old_master_time_left_ns(now, 0);
        let old_master_until_mono_ns = if rival_left_ns > 0 { now.mono_ns.saturating_add(rival_left_ns) } else { 0 };

        let lost =
            Process::from_handshake(now, &ServerInfo::default(), Past::Replaced { alive_mono_ns: *alive_mono_ns });
        let known = std::iter::once(process).chain(importers.iter().map(|(_, importer)| importer));
        let processes =
            known.map(|process| (process, self.cleared.contains(0))).chain((!has_all_keys).then_some((&lost, false)));

        let mut guard = InheritedGuard { restart: None, old_master_until_mono_ns };
        for (process, is_short_wait_over) in processes {
            if self.is_subject_to_restart_guard(now, 0, process) {
                let age_ns = process.age_ns(now, self.is_clock_confirmed_by_quorum(now, 0));
                let since_mono_ns =
                    saturating_i64(now.mono_ns.saturating_add(process.lag_ns)).saturating_sub(saturating_i64(age_ns));
                let restart = Some(Restart { since_mono_ns, is_short_wait_over });
                guard = guard.strictest_with(InheritedGuard { restart, ..InheritedGuard::default() });
            }
        }
        guard
    }

    /// If the restart guard of a former master still applies to the slot of this lock, returns when it ends on the wait
    /// clock. `own_ttl_ms` is the lock's minimum hold time or unusually long TTL, or 0 if it has neither.
    pub(super) fn inherited_guard_end(&self, now: Now, claim: &Claim, own_ttl_ms: u64) -> Option<u64> {
        let restart = self.inherited_guards.for_key(claim.key())?.restart?;
        if own_ttl_ms == 0 && restart.is_short_wait_over {
            return None;
        }

        let end_mono_ns = restart.since_mono_ns.saturating_add(saturating_i64(self.needed_uptime_ns(own_ttl_ms)));
        u64::try_from(end_mono_ns).ok().filter(|&end_mono_ns| end_mono_ns > now.mono_ns)
    }

    /// The error text for a lock whose hash slot is still under the restart guard of its former master. `None` if no
    /// such guard applies.
    pub(super) fn inherited_guard_reason(&self, now: Now, claim: &Claim, own_ttl_ms: u64) -> Option<Box<str>> {
        let left = Milliseconds((self.inherited_guard_end(now, claim, own_ttl_ms)? - now.mono_ns).div_ceil(NS_PER_MS));
        Some(format!("has this slot from a master that may have restarted; not counted for {left} more").into())
    }

    /// For how much longer a master that was replaced in a failover may still grant this lock. This covers a hash slot
    /// that has moved to this master since that failover.
    pub(super) fn inherited_old_master_left_ns(&self, now: Now, claim: &Claim) -> u64 {
        self.inherited_guards
            .for_key(claim.key())
            .map_or(0, |guard| guard.old_master_until_mono_ns.saturating_sub(now.mono_ns))
    }
}

fn saturating_i64(ns: u64) -> i64 {
    i64::try_from(ns).unwrap_or(i64::MAX)
}
