//! Switches to a new master as soon as a Sentinel announces a failover, even if the old master still answers.
//!
//! The announcement comes about a second after the promotion, so the new master lacks the old master's writes of that
//! second. The client repeats its own writes: it resends its recent releases (`replication/releases.rs`), and restores
//! the keys of its leases as after any failover (`renew.rs`).
//!
//! With `min_replicas`, the client does not subscribe to announcements, because `WAIT` fails on a replaced master.

use super::{Context, Machine};
use crate::core::causes::FaultWithCauses;
use crate::core::operation::LeaseId;
use crate::core::quorum::NodeSet;
use crate::core::request::{FaultKind, NodeId};
use crate::core::state::node::LinkState;
use crate::core::state::pending::ReplyTo;
use crate::core::time::Now;
use crate::core::validity::ttl_until;

impl Machine {
    /// Sets the nodes whose failovers Sentinels announce. The machine keeps the releases that these nodes have answered,
    /// to repeat them on a new master.
    #[doc(hidden)]
    #[must_use]
    pub fn with_announcements(mut self, nodes: NodeSet) -> Machine {
        for at in nodes.iter() {
            self.nodes[at].search.expects_announcements = true;
        }
        self
    }

    /// Begins to close the node's connection gracefully, because a Sentinel has announced another master.
    #[cold]
    pub(super) fn leave_replaced_master(&mut self, cx: &mut Context<'_>, at: NodeId) {
        let node = &mut self.nodes[at];
        if node.link_state() != LinkState::Up {
            return;
        }

        node.begin_graceful_close(cx.now, self.timeouts.needed_reply_timeout_ns());
        node.last_fault = Some(FaultWithCauses::new(FaultKind::Refused, "the Sentinels have replaced the master"));
        node.search.keep_retrying_for(cx.now, self.timeouts.connection_wait_ns());
        node.search.is_moving = true;
        self.replication(cx.now).queue_releases_for_announced_master(at);

        if self.nodes[at].connection.in_flight.is_empty() || self.nodes[at].is_suspect() {
            self.finish_graceful_close(cx, at);
        }
    }

    /// Restores a lease's key before the lease is released during a switch to a new master. That master may never have
    /// had the key, so the release would wrongly report a loss. After the renewal, the release fails only if another
    /// client has the lock.
    #[cold]
    pub(super) fn renew_before_release(&mut self, now: Now, lease_id: LeaseId) {
        let limit = self.fencing_counter_limit(self.median_time_us(now));
        for at in 0..self.nodes.len() {
            let Some(lease) = self.leases.get(lease_id) else { return };
            // Skip leases with a caller-chosen token, whose renewal would have to wait until earlier releases with that
            // token are confirmed (`reused_tokens.rs`).
            let is_renewable = lease.is_held(now) && lease.bounds.holds(at) && !lease.is_callers_token;
            // Both requests must fit into the queue of parked requests, or the release would overtake the renewal.
            let has_room = self.nodes[at].parked.len() + 2 <= self.nodes[at].limits.in_flight;

            if self.nodes[at].search.is_moving && is_renewable && has_room {
                let ttl_ms = ttl_until(now.lease_ns, lease.bounds.of(at), self.config.drift_ppm);
                let renewal = lease.extend_request(ttl_ms, limit, Some(now));
                self.send_or_park(now, at, renewal, ReplyTo::Nobody);
            }
        }
    }
}
