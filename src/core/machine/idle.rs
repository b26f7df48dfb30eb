//! Replaces a connection that the network may have forgotten.
//!
//! Gateways drop connections without traffic, often silently, and a frozen or sleeping machine sends no keep-alive
//! probes. So if the first request after a long time gets no answer, a new connection is more promising than an error.
//! This prolongs the call, so it is done only in place of a patient timeout (`patience.rs`), never of an exact one.

use super::{Context, Machine};
use crate::core::operation::OpId;
use crate::core::request::{Fault, FaultKind, NodeId};
use crate::core::state::ops::Op;
use crate::core::state::pending::ReplyTo;
use crate::core::time::NS_PER_MS;

/// After this time without traffic, a gateway may have forgotten a connection.
const IDLE_NS: u64 = 60_000 * NS_PER_MS;

impl Machine {
    /// Whether the node's oldest unanswered request was the first after a long time without traffic.
    pub(super) fn was_idle(&self, at: NodeId) -> bool {
        let node = &self.nodes[at];
        node.connection
            .in_flight
            .front()
            .is_some_and(|first| first.queued.mono_ns.saturating_sub(node.alive_mono_ns) >= IDLE_NS)
    }

    /// Drops the node's connection. A lock call makes another attempt, as after any lost connection. Extensions and
    /// inspections are repeated, because executing them twice is harmless. A release is repeated only in the background:
    /// if the server had executed the first one, the call would wrongly report a lost lock.
    #[cold]
    pub(super) fn replace_idle_connection(&mut self, cx: &mut Context<'_>, at: NodeId) {
        let (node, mut repeated) = (&mut self.nodes[at], Vec::new());
        for pending in node.connection.in_flight.range_mut(node.connection.judged..) {
            let original = pending.clone();
            if let ReplyTo::Extension { op, .. } | ReplyTo::TokenExtension { op, .. } | ReplyTo::Question(op) =
                &mut pending.reply_to
                && matches!(self.ops.get(*op), Some(Op::Extend(_) | Op::ByToken(_) | Op::Inspect(_)))
            {
                // The lease still learns that an answer was lost, but the operation waits for the repetition.
                *op = OpId::default();
                repeated.push(original);
            }
        }
        let fault = Fault::new(FaultKind::Unreachable, "no answer on a connection that had been idle");
        self.drop_connection(cx, at, fault.clone());
        repeated.into_iter().for_each(|pending| self.repeat(cx, at, pending, fault.clone()));
    }
}
