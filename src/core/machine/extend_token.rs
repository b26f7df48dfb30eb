//! Extending a lock by its token. Usually, another process has acquired it, so that only the nodes' answers decide: the lock
//! may last longer than this extension.

use super::{Context, Machine};
use crate::core::claim::Claim;
use crate::core::operation::{Completion, OpId};
use crate::core::quorum::NodeSet;
use crate::core::report::{Failure, Outcome, Status};
use crate::core::request::{Bytes, Fault, How, NodeId, Reply, Request};
use crate::core::state::lease::Lease;
use crate::core::state::node::ReplyTo;
use crate::core::state::ops::{ExtendTokenOp, Op, Wanted};
use crate::core::state::round::Answer;
use crate::core::state::timers::Sleeper;
use crate::core::time::Now;

impl Machine {
    pub(super) fn submit_extend_token(
        &mut self,
        cx: &mut Context<'_>,
        key: &Bytes,
        token: &Bytes,
        ttl_ms: u64,
    ) -> OpId {
        let claim = self.claim_with(cx.now, key, token);
        let op = self.ops.insert(Op::ExtendToken(ExtendTokenOp::new(cx.now, &claim, token, ttl_ms).into()));
        self.extend_token(cx, op, &claim, token, ttl_ms);
        op
    }

    /// The operation extends this from now on.
    pub(super) fn extend_token(&mut self, cx: &mut Context<'_>, op: OpId, claim: &Claim, token: &Bytes, ttl_ms: u64) {
        let own_lease = self.holder_with(claim, token);
        if let Some(lease) = own_lease {
            // Its release must stay pending for as long as the key may exist.
            let lease = &mut self.leases[lease];
            lease.largest_ttl_ms = lease.largest_ttl_ms.max(ttl_ms);
            lease.is_extended_by_token = true;
        }
        if let Some(state) = self.ops.get_mut(op) {
            let extension = ExtendTokenOp { own_lease, ..ExtendTokenOp::new(cx.now, claim, token, ttl_ms) };
            *state = Op::ExtendToken(extension.into());
        }
        if self.token_extensions.len() == self.token_extensions.capacity() {
            self.token_extensions.retain(|&other| self.ops.contains_key(other));
            self.token_extensions.reserve(self.token_extensions.len() + 1);
        }
        self.token_extensions.push(op);
        let nodes = NodeSet::first(self.nodes.len());
        let request = Request::grant(How::Extend, claim.clone(), token.clone(), ttl_ms);
        let is_plain = claim.plain().is_some();
        let refused = self.ask_each(cx.now, nodes, request, ReplyTo::TokenExtension { op, is_plain });
        if let Some(Op::ExtendToken(extension)) = self.ops.get_mut(op) {
            extension.round.await_answers(nodes, refused, cx.now);
        }
        self.judge_token_extension(cx, op);
    }

    /// `is_plain`: whether the question was about a plain lock. This is asked first, and late answers do not count when the
    /// operation has found out that the token has more.
    pub(super) fn on_token_extension(
        &mut self,
        cx: &mut Context<'_>,
        from: NodeId,
        op: OpId,
        is_plain: bool,
        reply: Reply,
    ) {
        let is_about = |extension: &ExtendTokenOp| extension.claim.plain().is_some() == is_plain;
        if !matches!(self.ops.get(op), Some(Op::ExtendToken(extension)) if is_about(extension)) {
            return;
        }
        let answer = match reply {
            // Whoever only knows a token cannot know whether the lock is held.
            Reply::Done => self.guarded(cx.now, from, 0).map_or(Answer::Done, Answer::Guarded),
            Reply::Refused(fault) | Reply::Unclear(fault) => Answer::Failed(fault.into()),
            _ => Answer::Not,
        };
        self.note_token_extension(cx.now, op, from, answer);
        self.judge_token_extension(cx, op);
    }

    fn note_token_extension(&mut self, now: Now, op: OpId, node: NodeId, answer: Answer) {
        if let Some(Op::ExtendToken(extension)) = self.ops.get_mut(op) {
            extension.round.answer(node, answer, now);
        }
    }

    /// The node may have forgotten what it extended.
    pub(super) fn revoke_token_extensions(&mut self, cx: &mut Context<'_>, restarted: NodeId, fault: &Fault) {
        let is_hit =
            |op: &Op| matches!(op, Op::ExtendToken(extension) if matches!(extension.round.of(restarted), Answer::Done));
        let hit: Vec<OpId> = self.ops.iter().filter(|(_, op)| is_hit(op)).map(|(op, _)| op).collect();
        for op in hit {
            self.note_token_extension(cx.now, op, restarted, Answer::Failed(fault.clone().into()));
            self.judge_token_extension(cx, op);
        }
    }

    pub(super) fn judge_token_extension(&mut self, cx: &mut Context<'_>, op: OpId) {
        let Some(Op::ExtendToken(extension)) = self.ops.get(op) else { return };
        let (node_count, tally) = (self.nodes.len(), extension.round.tally());
        if tally.done >= self.quorum {
            if !self.completes_nodes(cx, op) {
                self.stats.extended += 1;
                self.complete(op, Ok(Completion::Done));
            }
            return;
        }
        if tally.done + tally.awaited >= self.quorum || self.may_prove_loss(tally.not, tally.awaited) {
            return;
        }
        let not_mine = |_: NodeId| Outcome::NotMine;
        if !self.rules_out_quorum(tally.not) {
            let failure = extension.round.failure(node_count, self.quorum, Status::Unknown, not_mine);
            return self.complete(op, Err(failure));
        }
        let nodes = extension.round.reports(node_count, not_mine);
        let failure = Failure { status: Status::Lost, detail: None, nodes };
        if extension.claim.plain().is_none() {
            return self.complete(op, Err(failure));
        }
        let ExtendTokenOp { claim, token, ttl_ms, .. } = &**extension;
        let wanted = Wanted { claim: claim.clone(), token: token.clone(), ttl_ms: Some(*ttl_ms) };
        self.search(cx, op, wanted, failure);
    }

    /// A quorum has extended the lock. If a node has lost the key, it is set again there, as for a lease: otherwise the lock
    /// would not survive when the next node restarts. The caller may be a process that ends at once, so that the extension
    /// waits for these nodes, but not beyond the node timeout. Returns whether it does.
    fn completes_nodes(&mut self, cx: &mut Context<'_>, op: OpId) -> bool {
        let Some(Op::ExtendToken(extension)) = self.ops.get_mut(op) else { return false };
        let (round, not_again) = (&extension.round, &mut extension.not_again);
        let lacks_key = |&node: &NodeId| matches!(round.of(node), Answer::Not) && !not_again.contains(node);
        let lacking: Vec<NodeId> = (0..self.nodes.len()).filter(lacks_key).collect();
        let due = round.asked().mono_after_ms(self.config.node_timeout_ms);
        if extension.is_due || due <= cx.now.mono_ns {
            return false;
        }
        lacking.iter().for_each(|&node| not_again.insert(node));
        let ExtendTokenOp { claim, token, ttl_ms, own_lease, .. } = (**extension).clone();
        // At the start, an attempt with this token may have been in progress.
        let has_token = |lease: &Lease| lease.token == token && lease.claim.overlaps(&claim);
        let find = || self.leases.iter().find(|(_, lease)| has_token(lease)).map(|(lease, _)| lease);
        let own_lease = if lacking.is_empty() { None } else { own_lease.or_else(find) };
        for node in lacking {
            if let Some(lease) = own_lease.and_then(|lease| self.leases.get_mut(lease)) {
                lease.inherit(NodeSet::of(node));
            }
            let request = Request::grant(How::Renew, claim.clone(), token.clone(), ttl_ms);
            let reply_to = ReplyTo::TokenExtension { op, is_plain: claim.plain().is_some() };
            if self.ask(cx.now, node, request, reply_to).is_none() {
                self.note_token_extension(cx.now, op, node, Answer::Awaited);
            }
        }
        self.timers.set(Sleeper::Op(op), Some(due));
        matches!(self.ops.get(op), Some(Op::ExtendToken(extension)) if extension.round.tally().awaited > 0)
    }

    /// The lock is being released: extensions in progress must not set its keys again.
    pub(super) fn end_repairs(&mut self, claim: &Claim, token: &Bytes) {
        for op in std::mem::take(&mut self.token_extensions) {
            let Some(Op::ExtendToken(extension)) = self.ops.get_mut(op) else { continue };
            if extension.claim.overlaps(claim) && extension.token == *token {
                extension.not_again = NodeSet::first(self.nodes.len());
            } else {
                self.token_extensions.push(op);
            }
        }
    }
}
