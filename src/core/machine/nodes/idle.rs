//! Replaces an idle connection that a NAT gateway or firewall may have dropped.
//!
//! Gateways drop connections without traffic, often silently, and a frozen or sleeping machine sends no keep-alive
//! probes. So if the first request after a long time gets no answer, the client reconnects instead of failing the call.
//! That takes time, so it is done only with the default node timeout, and only if a quorum depends on the node
//! (`patience.rs`).
//!
//! The server may also just have stalled, and then executes the old connection's requests when it resumes. So before
//! the connection is dropped, a release is sent on it for each unanswered lock attempt.

use std::sync::Arc;

use crate::core::machine::{Context, Machine};
use crate::core::operation::LeaseId;
use crate::core::quorum::NodeSet;
use crate::core::request::{Fault, FaultKind, NodeId};
use crate::core::state::lease::Stage;
use crate::core::state::pending::ReplyTo;
use crate::core::state::releases::PendingRelease;
use crate::core::time::{NS_PER_MS, Now};

/// After this time without traffic, a NAT gateway or firewall may have silently dropped a connection.
const IDLE_NS: u64 = 60_000 * NS_PER_MS;

impl Machine {
    /// Whether the node's oldest unanswered request was the first after a long time without traffic, and the connection
    /// can be dropped without leaving a key. Dropping is unsafe if the connection carries an attempt with a token that
    /// the caller chose, because only the answer shows whether a key with that token may be deleted
    /// (`tokens/reused_tokens.rs`).
    pub(super) fn should_replace_idle_connection(&self, at: NodeId) -> bool {
        let node = &self.nodes[at];
        let needs_answer = |to: &ReplyTo| match to {
            ReplyTo::Vote { .. } => self.may_set_key_with_callers_token(to),
            _ => matches!(to, ReplyTo::Abandoned(_)),
        };
        let oldest = node.connection.in_flight.front();
        let was_idle = oldest.is_some_and(|first| first.queued.mono_ns.saturating_sub(node.alive_mono_ns) >= IDLE_NS);
        was_idle && !node.connection.in_flight.iter().any(|sent| needs_answer(&sent.reply_to))
    }

    /// Drops the node's connection. Its calls go on over the next one, as after any lost connection.
    pub(super) fn replace_idle_connection(&mut self, cx: &mut Context<'_>, at: NodeId) {
        let withdrawn = self.release_unanswered_attempts(cx.now, at);
        let fault = Fault::new(FaultKind::Unreachable, "no answer on a connection that had been idle");
        self.drop_connection(cx, at, fault);

        // Remember the releases of unfinished attempts, which may still reach a quorum on the other nodes. Their keys
        // must not be restored on this node while the server may still execute a release from the old connection.
        let node = &mut self.nodes[at];
        for (_, release) in withdrawn.into_iter().filter(|(attempt, _)| self.leases.contains_key(*attempt)) {
            node.releases.record_lost_in_flight(cx.now, node.connections, release);
        }
    }

    /// Sends a release after each lock attempt that the node has not answered. Returns the attempts and their releases.
    fn release_unanswered_attempts(&mut self, now: Now, at: NodeId) -> Vec<(LeaseId, Arc<PendingRelease>)> {
        let release_of = |reply_to: &ReplyTo| {
            let ReplyTo::Vote { lease: id, .. } = *reply_to else { return None };
            let lease = self.leases.get(id)?;
            let is_open = matches!(lease.stage(), Stage::Attempt(_)) && !lease.granted.contains(at);
            is_open.then(|| (id, lease.build_release(now, &self.config, false)))
        };

        let withdrawn: Vec<_> =
            self.nodes[at].connection.in_flight.iter().filter_map(|sent| release_of(&sent.reply_to)).collect();
        for (_, release) in &withdrawn {
            self.send(now, NodeSet::of(at), release.to_request(now), ReplyTo::Nobody);
        }
        withdrawn
    }
}
