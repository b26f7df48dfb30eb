//! Wakes a server that has not noticed its replica's acknowledgement. With `io-threads`, Redis 8.6 and later read it only
//! when a request or their timer wakes them, so on a quiet master every `WAIT` would take 100 ms.

use super::Replication;
use crate::core::quorum::NodeSet;
use crate::core::request::{NodeId, Request};
use crate::core::state::node_timers::NodeTimer;
use crate::core::state::pending::ReplyTo;
use crate::core::state::sending;
use crate::core::time::NS_PER_MS;

impl Replication<'_> {
    /// The pauses grow with the age of the `WAIT`, so that a distant replica costs few nudges.
    pub(super) fn schedule_nudge(&mut self, at: NodeId) {
        let node = &mut self.nodes[at];
        if node.connection.confirmations.needs_nudges {
            let age_ns = self.now.mono_ns.saturating_sub(node.connection.confirmations.sent_mono_ns);
            node.timers[NodeTimer::Nudge].within(self.now, NS_PER_MS.max(age_ns / 4));
        }
    }

    /// Wakes the server while a `WAIT` blocks the connection. Any request would do, but the ACL is known to permit a count.
    pub fn nudge(&mut self, at: NodeId) {
        let node = &self.nodes[at];
        if node.is_up() && !node.is_full() {
            sending::send(self.nodes, self.out, self.now, NodeSet::of(at), Request::Replicas, ReplyTo::Nobody);
            self.schedule_nudge(at);
        }
    }
}
