//! Does not count an extension on a new master while the master that it has replaced may still grant the lock.

use super::RestartGuardState;
use super::uptime::is_clock_confirmed_by_quorum;
use crate::core::claim::Claim;
use crate::core::report::Milliseconds;
use crate::core::request::{Fault, FaultKind, NodeId};
use crate::core::state::lease::Lease;
use crate::core::state::node::Node;
use crate::core::time::{NS_PER_MS, Now};

impl RestartGuardState {
    /// Returns a fault if the node became the master too recently for its extension of this lease to count. `None`: the
    /// extension counts.
    ///
    /// For a short time after a failover, the old master may still grant locks. It has not seen the extension, so it
    /// would give the lock to another client once its own copy of the key expires. The extension does count if that
    /// copy outlasts this time, or if the new master granted the lease.
    pub fn recent_failover_fault(&self, now: Now, nodes: &[Node], node: NodeId, lease: &Lease) -> Option<Fault> {
        let left_ns =
            old_master_time_left_ns(now, nodes, node).max(self.inherited_old_master_left_ns(now, &lease.claim));
        if left_ns == 0 {
            return None;
        }

        let outlasts_rival = lease.bounds().of(node) >= now.lease_ns.saturating_add(left_ns);
        if outlasts_rival || lease.votes().done.contains(node) {
            return None;
        }

        let left = Milliseconds(left_ns.div_ceil(NS_PER_MS));
        let text =
            format!("took over from another master a moment ago; extensions on it are not counted for {left} more");
        Some(Fault::new(FaultKind::Refused, text))
    }

    /// For how much longer a master that was replaced in a failover may still grant this lock. This covers a hash slot
    /// that has moved to this master since that failover.
    pub fn inherited_old_master_left_ns(&self, now: Now, claim: &Claim) -> u64 {
        self.inherited
            .for_key(claim.key())
            .map_or(0, |guard| guard.old_master_until_mono_ns.saturating_sub(now.mono_ns))
    }
}

/// For how much longer the node's previous master, which a failover has replaced, may still grant locks.
pub(super) fn old_master_time_left_ns(now: Now, nodes: &[Node], node: NodeId) -> u64 {
    let process = &nodes[node].process;
    if process.lag_ns == 0 || !process.may_have_rival {
        return 0;
    }
    process.lag_ns.saturating_sub(process.age_ns(now, is_clock_confirmed_by_quorum(now, nodes, node)))
}
