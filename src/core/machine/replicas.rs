//! With `min_replicas`, a node's grant or extension counts only after that many of its replicas have confirmed it.
//!
//! A replica that confirms a write still follows this master, and has the key if it takes over. A master that was
//! replaced cannot get a confirmation from its successor. The request for a confirmation (`WAIT`) covers all earlier
//! writes of its connection, and blocks all later requests. Therefore only one is in flight: grants that are sent in
//! the meantime share the next one.
//!
//! From the first grant that is not confirmed, everything that the node says is held back, and is then processed in its
//! original order. Otherwise a grant could count after the news that its key is gone. A grant that too few replicas
//! have confirmed is treated like one whose answer was lost: it does not count, and its key may exist.

use super::{Context, Machine};
use crate::core::quorum::NodeSet;
use crate::core::request::{Cause, Fault, FaultKind, NodeId, Reply, Request, RequestKind};
use crate::core::state::node::ReplyTo;
use crate::core::state::replicas::Heard;
use crate::core::state::sending;
use crate::core::time::Now;

/// Maximum number of pushes that are held back. If a node sends more, its grants are not confirmed.
const PUSHES_HELD_MAX: usize = 65_536;

impl Machine {
    /// Asks the replicas of these nodes to confirm the requests that were sent so far.
    #[inline(never)]
    pub(super) fn ask_replicas(&mut self, now: Now, nodes: NodeSet) {
        for node in nodes.filter(|node| self.replicated.contains(node)).iter() {
            let confirmations = &mut self.nodes[node].confirmations;
            confirmations.is_needed_again = std::mem::replace(&mut confirmations.is_asked, true);
            if !confirmations.is_needed_again {
                let (replicas, timeout_ms) = (self.config.min_replicas[node], self.config.replica_timeout_ms);
                let request = Request::Confirm { replicas, timeout_ms };
                sending::send(&mut self.nodes, &mut self.out, now, NodeSet::of(node), request, ReplyTo::Nobody);
            }
        }
    }

    /// Handles a reply or push from a node with `min_replicas`. From the first unconfirmed grant on, everything is held
    /// back until the `WAIT` is answered.
    #[inline(never)]
    pub(super) fn hear_replicated(&mut self, cx: &mut Context<'_>, from: NodeId, heard: Heard) {
        let awaited = self.awaited(from);
        let confirmations = &mut self.nodes[from].confirmations;
        match heard {
            Heard::Reply(reply) if awaited == Some(RequestKind::Confirm) => self.on_confirmation(cx, from, reply),
            heard if confirmations.answers() > 0 || is_grant(awaited, &heard) => {
                confirmations.hold(heard);
                if confirmations.pushes() > PUSHES_HELD_MAX {
                    let fault = Fault::new(FaultKind::Refused, "too many pushes before the replicas confirmed");
                    self.process_held(cx, from, Some(&fault));
                }
            }
            heard => self.process(cx, from, heard),
        }
        self.repeat_releases(cx.now, from);
    }

    fn on_confirmation(&mut self, cx: &mut Context<'_>, from: NodeId, reply: Reply) {
        let shortfall = self.shortfall(from, reply);
        let reply = shortfall.clone().map_or(Reply::Done, Reply::Refused);
        self.nodes[from].confirmations.hold(Heard::Reply(reply));
        self.process_held(cx, from, shortfall.as_ref());
        // If the connection has ended in the meantime, `is_asked` and `is_needed_again` are already false.
        let confirmations = &mut self.nodes[from].confirmations;
        confirmations.is_asked = false;
        if confirmations.is_needed_again {
            self.ask_replicas(cx.now, NodeSet::of(from));
            // The timeouts of the requests in flight restart, because their answers are held back until the new `WAIT`
            // is answered, however long the host takes to send it.
            self.nodes[from].restart_timeouts(cx.now);
        }
    }

    /// Returns why this answer to `WAIT` confirms nothing, or `None` if enough replicas have confirmed.
    fn shortfall(&self, from: NodeId, reply: Reply) -> Option<Fault> {
        let (needed, timeout_ms) = (self.config.min_replicas[from], self.config.replica_timeout_ms);
        let count = match reply {
            Reply::Refused(fault) | Reply::Unclear(fault) => return Some(fault),
            Reply::Count(count) => count,
            _ => 0,
        };
        (count < needed).then(|| {
            let text = format!("{count} of {needed} replicas confirmed within {timeout_ms} ms");
            Fault::new(FaultKind::Refused, text).because(Cause::NoReplicas)
        })
    }

    /// Processes the replies and pushes that were held back for a `WAIT`. If `shortfall` is set, the grants among them
    /// do not count, and fail with that fault.
    fn process_held(&mut self, cx: &mut Context<'_>, from: NodeId, shortfall: Option<&Fault>) {
        while let Some(heard) = self.nodes[from].confirmations.take() {
            let unconfirmed = shortfall.filter(|_| {
                let oldest = self.nodes[from].in_flight.front();
                is_grant(oldest.map(|pending| pending.kind), &heard)
            });
            self.process(cx, from, unconfirmed.map_or(heard, |fault| Heard::Reply(Reply::Unclear(fault.clone()))));
        }
    }

    fn process(&mut self, cx: &mut Context<'_>, node: NodeId, heard: Heard) {
        match heard {
            Heard::Reply(reply) => {
                self.track_releases(cx.now, node, &reply);
                self.answered(cx, node, |machine, cx| machine.node_replied(cx, node, &reply));
            }
            Heard::Retry(fault) => self.answered(cx, node, |machine, cx| machine.send_again(cx, node, fault)),
            Heard::Push(push) => self.on_push(cx, node, push),
        }
    }
}

/// Whether the node says that it has set or extended a key, in answer to a request of this kind.
fn is_grant(kind: Option<RequestKind>, heard: &Heard) -> bool {
    kind.is_some_and(RequestKind::gives_life) && matches!(heard, Heard::Reply(Reply::Done | Reply::Fenced { .. }))
}
