//! The restart guard follows a hash slot to its next master. A lease that a restarted master has forgotten is missing on
//! the master to which it gives the slot, however long that one has been running.

use super::Machine;
use crate::core::claim::Claim;
use crate::core::report::Milliseconds;
use crate::core::request::ServerInfo;
use crate::core::state::inherited_guard::{InheritedGuard, Restart};
use crate::core::state::node::Node;
use crate::core::state::process::{Past, Process};
use crate::core::time::{NS_PER_MS, Now};

impl Machine {
    /// The restart guard that each slot takes along if it leaves this master now. Unless the master certainly `has_all_keys`,
    /// that is the guard of a restart at this moment.
    pub(super) fn guard_to_pass_on(&self, now: Now, has_all_keys: bool) -> InheritedGuard {
        let Node { process, importers, connections, alive_mono_ns, .. } = &self.nodes[0];
        if *connections == 0 {
            return InheritedGuard::default();
        }
        let rival_left_ns = self.rival_left_ns(now, 0);
        let old_master_until_mono_ns = if rival_left_ns > 0 { now.mono_ns.saturating_add(rival_left_ns) } else { 0 };
        let lost = Process::met(now, &ServerInfo::default(), Past::Replaced { alive_mono_ns: *alive_mono_ns });
        let known = std::iter::once(process).chain(importers.iter().map(|(_, importer)| importer));
        let processes =
            known.map(|process| (process, self.cleared.contains(0))).chain((!has_all_keys).then_some((&lost, false)));
        let inherited_guards =
            processes.filter(|(process, _)| self.is_doubtful(now, 0, process)).map(|(process, is_short_wait_over)| {
                let age_ns = process.age_ns(now, self.is_clock_right(now, 0));
                let since_mono_ns = signed(now.mono_ns.saturating_add(process.lag_ns)).saturating_sub(signed(age_ns));
                InheritedGuard {
                    restart: Some(Restart { since_mono_ns, is_short_wait_over }),
                    ..InheritedGuard::default()
                }
            });
        inherited_guards.fold(InheritedGuard { restart: None, old_master_until_mono_ns }, InheritedGuard::and)
    }

    /// If the restart guard of a former master still applies to the slot of this lock, returns when it ends on the wait
    /// clock. `own_ttl_ms` is as for [`Machine::guarded`].
    pub(super) fn inherited_guard_end(&self, now: Now, claim: &Claim, own_ttl_ms: u64) -> Option<u64> {
        let restart =
            self.inherited_guards.of(claim.key())?.restart.filter(|it| own_ttl_ms > 0 || !it.is_short_wait_over)?;
        let end_mono_ns = restart.since_mono_ns.saturating_add(signed(self.needed_uptime_ns(own_ttl_ms)));
        u64::try_from(end_mono_ns).ok().filter(|&end_mono_ns| end_mono_ns > now.mono_ns)
    }

    /// Like [`Machine::inherited_guard_end`], in words for operators.
    pub(super) fn inherited_guard_reason(&self, now: Now, claim: &Claim, own_ttl_ms: u64) -> Option<Box<str>> {
        let left = Milliseconds((self.inherited_guard_end(now, claim, own_ttl_ms)? - now.mono_ns).div_ceil(NS_PER_MS));
        Some(format!("has this slot from a master that may have restarted; not counted for {left} more").into())
    }

    /// For how much longer a replaced master may grant this lock, whose slot has moved on since the failover.
    pub(super) fn inherited_old_master_left_ns(&self, now: Now, claim: &Claim) -> u64 {
        self.inherited_guards
            .of(claim.key())
            .map_or(0, |guard| guard.old_master_until_mono_ns.saturating_sub(now.mono_ns))
    }
}

fn signed(ns: u64) -> i64 {
    i64::try_from(ns).unwrap_or(i64::MAX)
}
