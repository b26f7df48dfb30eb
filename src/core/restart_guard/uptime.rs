//! Keeps a restarted node from voting until it has been running for so long that all leases that it may have forgotten
//! have ended.
//!
//! The Redis page "Distributed Locks" calls the waiting time after a restart "delayed restarts". Here it is the restart
//! guard, which the client enforces because no server does. It also applies to a server that restarts with its data,
//! because a client cannot know how much of the append-only file was written. A guarded node receives all requests, so
//! that it has the current holders' keys when it votes again, but its answers do not count. The waiting time is
//! measured on the wait clock. The lease clock may jump forward, which is safe for ending leases, but would end this
//! wait too early.

use super::RestartGuardState;
use crate::core::config::RestartGuard;
use crate::core::quorum::quorum;
use crate::core::report::Milliseconds;
use crate::core::request::NodeId;
use crate::core::state::node::Node;
use crate::core::state::process::{Past, Process};
use crate::core::time::{NS_PER_MS, Now};
use crate::core::validity::upper_bound;

/// The tolerance for comparing the nodes' clocks. The uptime that a node reports is trusted only if a quorum of nodes,
/// counting the node itself, have clocks within this distance of that node's clock. If a clock was stepped after the
/// server started, as on a machine that has just booted, the uptime can be arbitrarily wrong. Comparing the clock with
/// the median would not be sufficient: while some clocks are unknown, the median may itself be a wrong clock.
const CLOCK_SKEW_MAX_US: u64 = 500_000;

/// A node whose votes the restart guard does not count yet.
struct GuardedNode {
    /// The time for which the server has certainly been running.
    age_ns: u64,
    /// The remaining time until the node's votes count.
    left_ns: u64,
    /// Whether the server's reported uptime is trusted, which requires a quorum of the nodes' clocks to agree with the
    /// server's clock.
    is_claim_believed: bool,
}

impl RestartGuardState {
    /// Returns when the restart guard will let the node's votes count, on the wait clock, or `None` if they count
    /// already. That time may move later if a caller requests a longer TTL in the meantime.
    pub(super) fn uptime_end(&self, now: Now, nodes: &[Node], node: NodeId, own_ttl_ms: u64) -> Option<u64> {
        self.guarded_node(now, nodes, node, own_ttl_ms).map(|guard| now.mono_ns.saturating_add(guard.left_ns))
    }

    /// Why the restart guard does not count the node's vote, in words for operators. `None`: the vote counts.
    pub(super) fn uptime_reason(&self, now: Now, nodes: &[Node], node: NodeId, own_ttl_ms: u64) -> Option<Box<str>> {
        let GuardedNode { age_ns, left_ns, is_claim_believed } = self.guarded_node(now, nodes, node, own_ttl_ms)?;
        let Process { past, succession, .. } = &nodes[node].process;
        let verb = if matches!(past, Past::Replaced { .. }) { succession.verb() } else { "may have restarted" };
        let age = Milliseconds(age_ns / NS_PER_MS);
        let left = Milliseconds(left_ns.div_ceil(NS_PER_MS));
        let why = if is_claim_believed {
            ""
        } else {
            " (the other clocks do not confirm its clock, so its uptime is not trusted)"
        };
        Some(format!("{verb} {age} ago{why}; not counted toward the quorum for {left} more").into())
    }

    fn guarded_node(&self, now: Now, nodes: &[Node], node: NodeId, own_ttl_ms: u64) -> Option<GuardedNode> {
        let Node { process, importers, .. } = &nodes[node];
        let own = self.guarded_process(now, nodes, node, process, own_ttl_ms);
        let others =
            importers.iter().filter_map(|(_, importer)| self.guarded_process(now, nodes, node, importer, own_ttl_ms));
        own.into_iter().chain(others).max_by_key(|guard| guard.left_ns)
    }

    /// Whether the restart guard applies to this process at all, however long it has been running.
    pub(super) fn applies_to(&self, now: Now, nodes: &[Node], node: NodeId, process: &Process) -> bool {
        match self.config.restart_guard {
            RestartGuard::Off => false,
            RestartGuard::Auto if nodes.len() == 1 => false,
            RestartGuard::Auto | RestartGuard::Seen => may_have_lost_leases(now, nodes, node, process),
            RestartGuard::Strict => true,
        }
    }

    /// For how long a server must have been running before its vote counts.
    pub(super) fn needed_uptime_ns(&self, own_ttl_ms: u64) -> u64 {
        let ttl_ms = self.config.max_ttl_ms.unwrap_or(self.ttls.of_all_ms).max(own_ttl_ms);
        upper_bound(0, ttl_ms, self.config.drift_ppm)
    }

    fn guarded_process(
        &self,
        now: Now,
        nodes: &[Node],
        node: NodeId,
        process: &Process,
        own_ttl_ms: u64,
    ) -> Option<GuardedNode> {
        let is_doubtful = self.applies_to(now, nodes, node, process);
        if !is_doubtful || own_ttl_ms == 0 && !self.unproven.contains(node) {
            return None;
        }

        let needed_ns = self.needed_uptime_ns(own_ttl_ms);
        let is_claim_believed = is_clock_confirmed_by_quorum(now, nodes, node);
        let age_ns = process.age_ns(now, is_claim_believed);
        let left_ns = needed_ns.saturating_add(process.lag_ns).checked_sub(age_ns).filter(|&left_ns| left_ns > 0)?;
        Some(GuardedNode { age_ns, left_ns, is_claim_believed })
    }
}

/// Whether the node may have lost leases in a restart since this handle was created.
///
/// A node that was unreachable at first may have restarted before the first successful connection, so it is
/// normally assumed to have lost leases. But an application is often started a moment before its servers, and must
/// get its first lock at once. So such a node is trusted if none of the servers is known to have been running
/// before the handle was created, because then no lease is older than the handle either.
fn may_have_lost_leases(now: Now, nodes: &[Node], node: NodeId, process: &Process) -> bool {
    match process.past {
        Past::Found => false,
        Past::Replaced { .. } => true,
        Past::Awaited { .. } => {
            !is_server_older_than_handle(now, nodes, node)
                && (0..nodes.len()).any(|other| is_server_older_than_handle(now, nodes, other))
        }
    }
}

/// Whether a server was certainly running at the node's address when the handle first tried to connect to it.
fn is_server_older_than_handle(now: Now, nodes: &[Node], node: NodeId) -> bool {
    let Node { connections, process, .. } = &nodes[node];
    *connections > 0
        && match process.past {
            Past::Found | Past::Replaced { .. } => true,
            Past::Awaited { since_mono_ns } => {
                process.age_ns(now, is_clock_confirmed_by_quorum(now, nodes, node))
                    >= now.mono_ns.saturating_sub(since_mono_ns)
            }
        }
}

pub(super) fn is_clock_confirmed_by_quorum(now: Now, nodes: &[Node], node: NodeId) -> bool {
    let Some(time_us) = nodes[node].time.estimate_us(now) else { return false };
    let others = nodes.iter().filter_map(|other| other.time.estimate_us(now));
    let agreeing = others.filter(|other_us| other_us.abs_diff(time_us) <= CLOCK_SKEW_MAX_US).count();
    agreeing >= quorum(nodes.len())
}
