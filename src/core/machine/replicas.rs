//! With `min_replicas`, a node's grant or extension counts only after that many of its replicas have confirmed it.
//!
//! A replica that confirms a write is still replicating this master, and will have the key if it is promoted. So a
//! master that was replaced in a failover cannot get a confirmation from the replica that replaced it. The request for
//! a confirmation (`WAIT`) covers all earlier writes of its connection, and blocks all later requests. Therefore only
//! one `WAIT` is in flight per node, and the grants that are sent in the meantime share the next `WAIT`.
//!
//! While a grant awaits confirmation, its reply and all later replies and pushes of the node are held back. They are
//! then processed in their original order. Otherwise a grant could be counted after a later message has reported that
//! its key is gone. A grant that too few replicas have confirmed is treated like one whose answer was lost: it does not
//! count, but its key may exist.
//!
//! An answer that would end a lease, or make its release report a loss, needs the same confirmation. A replaced master
//! may lack the lease's key, or still have that of an earlier holder.
//!
//! Only a successful unlock is reported without waiting for the replicas, because it cannot give a lock two holders.

use std::sync::Arc;

use super::{Context, Machine};
use crate::core::causes::{Causes, FaultWithCauses};
use crate::core::quorum::NodeSet;
use crate::core::request::{Bytes, Cause, Fault, FaultKind, NodeId, Reply, Request, RequestKind};
use crate::core::state::connection::Connection;
use crate::core::state::lease::Stage;
use crate::core::state::node::{LinkState, Node};
use crate::core::state::node_timers::NodeTimer;
use crate::core::state::ops::{Op, UnlockOp};
use crate::core::state::pending::{Pending, ReplyTo};
use crate::core::state::replicas::Heard;
use crate::core::state::search::PROBE_INTERVAL_NS;
use crate::core::state::sending;
use crate::core::time::Now;

/// Maximum number of invalidation pushes from one node that are buffered while a `WAIT` is unanswered. If the node
/// sends more, the grants that await this `WAIT` are treated as unconfirmed.
const PUSHES_HELD_MAX: usize = 65_536;

/// For how long `WAIT` uses only its short timeout after a `WAIT` with the long timeout has failed. A successful `WAIT`
/// ends this period early.
const BRIEF_WAITS_MS: u64 = 10_000;

impl Machine {
    /// Sends `WAIT` to those of `nodes` that have `min_replicas`, to learn whether their replicas have received the
    /// writes sent so far. If a node already has a `WAIT` in flight, the new `WAIT` is sent after the reply.
    #[inline(never)]
    pub(super) fn send_replica_wait(&mut self, now: Now, nodes: NodeSet) {
        for node in nodes.filter(|node| self.replicated.contains(node)).iter() {
            if self.nodes[node].connection.confirmations.request_wait() {
                let replicas = self.config.min_replicas[node];
                let timeout_ms = self.replica_timeout_ms(now, node);
                self.nodes[node].connection.confirmations.timeout_ms = timeout_ms;
                let request = Request::Confirm { replicas, timeout_ms };
                sending::send(&mut self.nodes, &mut self.out, now, NodeSet::of(node), request, ReplyTo::Nobody);
            }
        }
    }

    /// Handles a reply or push from a node with `min_replicas`. A reply that grants, extends or ends a lease is held
    /// back until the `WAIT` that follows it is answered, and so are all replies and pushes after that reply.
    #[inline(never)]
    pub(super) fn on_replicated_node_message(&mut self, cx: &mut Context<'_>, from: NodeId, heard: Heard) {
        let awaited = self.awaited(from);
        let is_held = self.nodes[from].connection.confirmations.held_reply_count() > 0
            || self.needs_replica_confirmation(from, &heard);
        let Connection { in_flight, confirmations, .. } = &mut self.nodes[from].connection;
        let at = confirmations.held_reply_count();
        let reply_to = in_flight.get(at).map(|pending| &pending.reply_to);
        let is_extension = matches!(reply_to, Some(ReplyTo::Extension { .. } | ReplyTo::TokenExtension { .. }));

        match heard {
            Heard::Reply(reply, causes) if awaited == Some(RequestKind::Confirm) => {
                self.on_replica_wait_reply(cx, from, reply, causes);
            }
            heard if is_held => {
                let is_release = awaited == Some(RequestKind::Release) && matches!(heard, Heard::Reply(Reply::Done, _));
                confirmations.has_extension |= is_extension;
                confirmations.hold_back(heard);
                if confirmations.held_push_count() > PUSHES_HELD_MAX {
                    let fault = Fault::new(FaultKind::Refused, "too many pushes before the replicas confirmed");
                    self.process_held_messages(cx, from, Some(&fault.into()));
                } else if !confirmations.is_wait_in_flight() {
                    // Key checks and releases are sent without a `WAIT`, so send one now. A release that found no key
                    // has written nothing, so its `WAIT` also needs a dummy write.
                    if let Some(release) = reply_to.and_then(ReplyTo::pending_release).cloned()
                        && self.nodes[from].link_state() == LinkState::Up
                    {
                        self.ensure_write_before_wait(cx.now, NodeSet::of(from), release.claim.key(), &release.token);
                    }
                    self.send_replica_wait(cx.now, NodeSet::of(from));
                    self.nodes[from].restart_timeouts(cx.now);
                } else if is_release && !confirmations.has_extension {
                    self.report_release_early(cx, from, at);
                }
            }
            heard => self.process_message(cx, from, heard),
        }

        self.resend_releases_to_new_master(cx.now, from);
    }

    /// The release at position `at` among the node's requests has succeeded, and its reply is held back. If an unlock
    /// waits for it, completes the release now instead of after the confirmation of other callers' locks. Releases with
    /// caller-chosen tokens are excluded, because their replies must be processed in order.
    fn report_release_early(&mut self, cx: &mut Context<'_>, from: NodeId, at: usize) {
        let Pending { reply_to, queued, .. } = &mut self.nodes[from].connection.in_flight[at];
        let ReplyTo::Release { op: Some(op), ref release } = *reply_to else { return };
        if release.is_callers_token {
            return;
        }

        let release = Arc::clone(release);
        let queued = *queued;
        // Detach the request, so that neither a close of the handle nor a disconnect treats the release as unanswered.
        *reply_to = ReplyTo::Nobody;

        let Node { answered_releases, limits, timers, .. } = &mut self.nodes[from];
        answered_releases.add(cx.now, &release, queued, limits.releases, &mut timers[NodeTimer::ReleaseWait]);
        self.on_release_reply(cx, from, op, &release.claim, &Reply::Done, Causes::NONE);
    }

    fn on_replica_wait_reply(&mut self, cx: &mut Context<'_>, from: NodeId, reply: Reply, causes: Causes) {
        let shortfall = self.replica_wait_fault(from, reply).map(|fault| fault.with_causes(causes));
        let node = &mut self.nodes[from];
        node.process.shortfall = shortfall.as_ref().map(|fault| fault.text.clone());
        if shortfall.is_none() {
            node.suspend_long_replica_waits(0);
        } else if node.connection.confirmations.timeout_ms > self.timeouts.brief_replicas_ms {
            node.suspend_long_replica_waits(cx.now.mono_after_ms(BRIEF_WAITS_MS));
        }

        let reply = shortfall.clone().map_or(Reply::Done, |it| Reply::Refused(it.fault));
        self.nodes[from].connection.confirmations.hold_back(Heard::Reply(reply, causes));
        self.process_held_messages(cx, from, shortfall.as_ref());

        // Send the next `WAIT` if requests need one. If the connection has just been closed, its state has been reset,
        // and none is sent.
        if self.nodes[from].connection.confirmations.finish_wait() {
            self.send_replica_wait(cx.now, NodeSet::of(from));
            // The answers to the requests in flight cannot be processed until the `WAIT` that was just queued is
            // answered. Restart their timeouts, so that a delay in sending the `WAIT` does not make them time out.
            self.nodes[from].restart_timeouts(cx.now);
        }
    }

    /// Checks the answer to a `WAIT`. Returns a fault if the command has failed or too few replicas have confirmed the
    /// writes, and `None` if enough have.
    fn replica_wait_fault(&self, from: NodeId, reply: Reply) -> Option<Fault> {
        let needed = self.config.min_replicas[from];
        let timeout_ms = self.nodes[from].connection.confirmations.timeout_ms;
        let count = match reply {
            Reply::Refused(fault) | Reply::Unclear(fault) => return Some(fault),
            Reply::Count(count) => count,
            _ => 0,
        };

        (count < needed).then(|| {
            // `WAIT` does not say how many replicas there are.
            let hint = "a replica is missing or slow; see min_replicas and node_timeout";
            let text = format!("{count} of {needed} replicas confirmed within {timeout_ms} ms ({hint})");
            Fault::new(FaultKind::Refused, text).because(Cause::NoReplicas)
        })
    }

    /// Processes the replies and pushes that were held back for a `WAIT`. If `shortfall` is set, those that needed the
    /// confirmation do not count, and fail with that fault.
    fn process_held_messages(&mut self, cx: &mut Context<'_>, from: NodeId, shortfall: Option<&FaultWithCauses>) {
        while let Some(heard) = self.nodes[from].connection.confirmations.pop_held() {
            let heard = match shortfall {
                Some(fault) if self.needs_replica_confirmation(from, &heard) => {
                    Heard::Reply(Reply::Unclear(fault.fault.clone()), fault.causes)
                }
                _ => heard,
            };
            self.process_message(cx, from, heard);
        }
    }

    fn process_message(&mut self, cx: &mut Context<'_>, node: NodeId, heard: Heard) {
        match heard {
            Heard::Reply(reply, causes) => {
                self.track_release_replication(cx.now, node, &reply);
                let wanted = self.key_for_due_replica_probe(cx.now, node, &reply);
                self.process_reply_with(cx, node, |machine, cx| machine.on_node_reply(cx, node, &reply, causes));
                if let Some(key) = wanted {
                    self.check_master_has_replicas(cx, node, &key);
                }
            }
            Heard::Retry(fault) => {
                self.process_reply_with(cx, node, |machine, cx| machine.resend_with_other_command(cx, node, fault))
            }
            Heard::Push(push) => self.on_push(cx, node, push),
        }
    }

    /// Returns the key of the lock that `reply` concerns, if a check that the master still has its replicas is due. A
    /// check is due if `reply` refuses the lock or keeps the lock call waiting, and there was no recent check.
    fn key_for_due_replica_probe(&self, now: Now, at: NodeId, reply: &Reply) -> Option<Bytes> {
        let node = &self.nodes[at];
        let claim = match node.connection.in_flight.front()?.reply_to {
            ReplyTo::Vote { lease, .. } if matches!(reply, Reply::Not | Reply::Taken(_) | Reply::Free(_)) => {
                &self.leases.get(lease).filter(|lease| matches!(lease.stage, Stage::Attempt(_)))?.claim
            }
            ReplyTo::Question(op) | ReplyTo::Ticket { op, .. } => match self.ops.get(op)? {
                Op::Lock(lock) => &lock.params.claim,
                _ => return None,
            },
            _ => return None,
        };

        let checked_mono_ns = node.search.probed_mono_ns.max(node.process.met_mono_ns);
        (now.mono_ns >= checked_mono_ns.saturating_add(PROBE_INTERVAL_NS)).then(|| claim.key().clone())
    }

    /// Checks that a master still has its replicas, after it has reported the lock `key` as taken. A master that was
    /// replaced in a failover never receives the holder's release, and only a failed `WAIT` makes the client look for
    /// the new master.
    fn check_master_has_replicas(&mut self, cx: &mut Context<'_>, at: NodeId, key: &Bytes) {
        let node = &mut self.nodes[at];
        if !node.is_up() || node.is_full() {
            return;
        }

        node.search.probed_mono_ns = cx.now.mono_ns;
        // Write a dummy key for `WAIT` only if the ACL permits it. That key needs the same permission as the flag with
        // which a waiting writer blocks readers.
        if node.can_block_readers(cx.now) {
            self.send_dummy_write_and_wait(cx.now, at, key, cx.entropy.token());
        } else {
            self.send_replica_wait(cx.now, NodeSet::of(at));
        }
    }

    /// Whether the answer to the node's oldest request says that a key was set or extended, or that a holder has lost
    /// it.
    fn needs_replica_confirmation(&self, from: NodeId, heard: &Heard) -> bool {
        let (Some(oldest), Heard::Reply(reply, _)) = (self.nodes[from].connection.in_flight.front(), heard) else {
            return false;
        };
        let is_grant = oldest.kind.gives_life() && matches!(reply, Reply::Done | Reply::Fenced { .. });
        is_grant || self.is_key_loss_reply(&oldest.reply_to, reply)
    }

    fn is_key_loss_reply(&self, reply_to: &ReplyTo, reply: &Reply) -> bool {
        match *reply_to {
            ReplyTo::Renewal { .. } | ReplyTo::Extension { .. } | ReplyTo::TokenExtension { .. } => {
                reply.brief() == Reply::Not
            }
            // If the lease was within its deadline, a missing key is suspicious, and the replicas must confirm that
            // this is still the master. After the deadline, a missing key is expected, and is reported as a loss at
            // once.
            ReplyTo::Release { op: Some(op), .. } => {
                matches!((reply, self.ops.get(op)), (Reply::Not, Some(Op::Unlock(UnlockOp { has_expired: false, .. }))))
            }
            ReplyTo::Check(lease) => {
                self.leases.get(lease).and_then(|lease| lease.is_key_found_in(reply)) == Some(false)
            }
            _ => false,
        }
    }
}
