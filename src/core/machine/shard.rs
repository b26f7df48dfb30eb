//! What the router needs from the machine of one master of a cluster, besides `take.rs` and `adopt.rs`. Such a machine has
//! a single node.

use super::{Context, Machine};
use crate::core::claim::Claim;
use crate::core::operation::{Completion, LeaseId, OpId};
use crate::core::quorum::NodeSet;
use crate::core::request::{Bytes, Fault, ServerInfo};
use crate::core::slot;
use crate::core::state::lease::{Lease, Stage};
use crate::core::state::node::Node;
use crate::core::state::ops::{ExtendOp, Op};
use crate::core::state::pending::{Parked, Pending, ReplyTo};
use crate::core::time::Now;
use crate::core::timeouts::Timeouts;

/// The TTLs from which the restart guard takes its length. They are those of the whole handle, on whichever master it has
/// used them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LongestTtls {
    ordinary_ms: u64,
    any_ms: u64,
}

/// The health of a master, from best to worst. The handle's notes describe the least healthy master.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum MasterHealth {
    Unused,
    Healthy,
    Degraded,
    Unresponsive,
    Failed,
}

impl Machine {
    /// Marks this machine as that of one of several masters. Returns a new one, which connects when it is first used.
    pub(crate) fn add_sibling(&mut self) -> Machine {
        let mut sibling = Machine::with_timeouts(self.config.clone(), self.timeouts);
        (self.nodes[0].is_shard, sibling.nodes[0].is_shard) = (true, true);
        sibling.program_loop = self.program_loop.without_work();
        (sibling.ttls, sibling.largest_ttl_ms) = (self.ttls.clone(), self.largest_ttl_ms);
        sibling
    }

    /// Forgets the server, which has neither slots nor a connection any more.
    pub(crate) fn forget_server(&mut self) {
        let counters = self.nodes[0].counters;
        (self.nodes[0], self.cleared) = (Node::new(self.config.limits), NodeSet::EMPTY);
        (self.nodes[0].counters, self.nodes[0].is_shard) = (counters, true);
    }

    pub(crate) fn timeouts(&self) -> &Timeouts {
        &self.timeouts
    }

    pub(crate) fn longest_ttls(&self) -> LongestTtls {
        LongestTtls { ordinary_ms: self.ttls.of_all_ms, any_ms: self.largest_ttl_ms }
    }

    pub(crate) fn assume_ttls(&mut self, ttls: LongestTtls) {
        self.ttls.of_all_ms = self.ttls.of_all_ms.max(ttls.ordinary_ms);
        self.largest_ttl_ms = self.largest_ttl_ms.max(ttls.any_ms);
    }

    /// No operation or lease of this machine has ever had a larger index.
    pub(crate) fn largest_index(&self) -> usize {
        self.ops.capacity().max(self.leases.capacity())
    }

    /// The operations that a caller has begun.
    pub(crate) fn callers_operations(&self) -> impl Iterator<Item = OpId> {
        self.ops_that(|op| !matches!(op, Op::Extend(ExtendOp { is_automatic: true, .. }))).into_iter()
    }

    /// The acquired leases, without attempts, with their keys.
    pub(crate) fn leases_with_keys(&self) -> impl Iterator<Item = (LeaseId, &Bytes)> {
        let is_acquired = |(_, lease): &(LeaseId, &Lease)| !matches!(lease.stage, Stage::Attempt(_));
        self.leases.iter().filter(is_acquired).map(|(id, lease)| (id, lease.claim.key()))
    }

    /// The key of the lock that an operation is about. `None` for the release of a lease, which no longer knows it.
    pub(crate) fn key_of(&self, op: OpId) -> Option<&Bytes> {
        match self.ops.get(op)? {
            Op::Lock(lock) => Some(lock.params.claim.key()),
            Op::ByToken(call) => Some(call.claim.key()),
            Op::Inspect(inspect) => Some(&inspect.key),
            Op::ForcedUnlock(unlock) => Some(&unlock.key),
            Op::Extend(ExtendOp { lease, .. }) | Op::WaitLost { lease, .. } => self.key_of_lease(*lease),
            Op::Unlock(_) | Op::Ready { .. } => None,
        }
    }

    fn key_of_lease(&self, lease: LeaseId) -> Option<&Bytes> {
        Some(self.leases.get(lease)?.claim.key())
    }

    /// What an operation wants to lock, and whether it wants a fencing token.
    pub(crate) fn claim_of(&self, op: OpId) -> Option<(&Claim, bool)> {
        let Op::Lock(lock) = self.ops.get(op)? else { return None };
        Some((&lock.params.claim, lock.params.fence))
    }

    /// Who gets the master's next reply.
    pub(super) fn next_recipient(&self) -> Option<&ReplyTo> {
        let connection = &self.nodes[0].connection;
        Some(&connection.in_flight.get(connection.confirmations.answers())?.reply_to)
    }

    /// The slot that the master's next reply is about. `None` if nothing depends on that reply. That is so for every
    /// request that was in flight when its slot was taken away.
    pub(crate) fn awaited_slot(&self) -> Option<slot::HashSlot> {
        let key = match *self.next_recipient()? {
            ReplyTo::Vote { lease, .. }
            | ReplyTo::Renewal { lease, .. }
            | ReplyTo::Extension { lease, .. }
            | ReplyTo::Check(lease) => self.key_of_lease(lease),
            ReplyTo::TokenExtension { op, .. }
            | ReplyTo::Question(op)
            | ReplyTo::ForcedUnlock { op, .. }
            | ReplyTo::Ticket { op, .. } => self.key_of(op),
            ReplyTo::Release { ref release, .. } => Some(release.claim.key()),
            ReplyTo::LeftPlace(ref id) => {
                self.others.left_places.iter().find(|place| place.id == *id).map(|place| &place.key)
            }
            ReplyTo::Abandoned(_)
            | ReplyTo::Sighting(_)
            | ReplyTo::Tracking
            | ReplyTo::Waiters(_)
            | ReplyTo::Nobody => None,
        };
        key.map(|key| slot::of(key))
    }

    /// The attempt whose vote is the master's next reply. It may have ended.
    pub(crate) fn awaited_attempt(&self) -> Option<LeaseId> {
        let ReplyTo::Vote { lease, .. } = *self.next_recipient()? else { return None };
        Some(lease)
    }

    /// The attempts in `slot` that have a request in flight, no grant yet, and a generated token, each with that token.
    pub(crate) fn attempts_in_flight(&self, slot: slot::HashSlot) -> Vec<(LeaseId, Bytes)> {
        let attempt = |sent: &Pending| {
            let ReplyTo::Vote { lease: id, .. } = sent.reply_to else { return None };
            let lease = self.leases.get(id).filter(|lease| slot::of(lease.claim.key()) == slot)?;
            let is_open = matches!(lease.stage, Stage::Attempt(_)) && lease.granted.is_empty();
            (is_open && !lease.is_callers_token).then(|| (id, lease.token.clone()))
        };
        self.nodes[0].connection.in_flight.iter().filter_map(attempt).collect()
    }

    /// Drops the unsent releases with this token, because it has no key.
    pub(crate) fn forget_release(&mut self, token: &Bytes) {
        self.nodes[0].releases.take_those(|release| release.token == *token);
        self.nodes[0].parked.retain(|parked| parked.reply_to.release().is_none_or(|release| release.token != *token));
    }

    /// Records that the master's next reply comes from the importing master, to which ASK has pointed.
    pub(crate) fn note_ask(&mut self, now: Now) {
        self.nodes[0].connection.ask_mono_ns = Some(now.mono_ns);
    }

    /// Records that the master's next reply is MOVED. If it answers the write that precedes `WAIT`, that write has not happened.
    pub(crate) fn note_moved(&mut self) {
        self.nodes[0].connection.confirmations.has_written = false;
    }

    /// Looks for the master again once the requests in flight are answered, because it has named an unknown server.
    pub(crate) fn seek_master(&mut self, cx: &mut Context<'_>, why: Fault) {
        let node = &mut self.nodes[0];
        node.leave_for_unknown_server(cx.now, why, self.timeouts.needed_reply_ns(), self.timeouts.connection_ns());
        if node.has_connection() && node.connection.in_flight.is_empty() {
            self.finish_leaving(cx, 0);
        }
    }

    /// Connects to the master, unless that has been done or has just failed.
    pub(crate) fn connect(&mut self, now: Now) {
        self.reach_for_quorum(now);
    }

    /// Lets requests wait in a machine that has no master. If they time out, they fail with `why`.
    pub(crate) fn hold_requests(&mut self, why: Fault) {
        self.nodes[0].hold_requests(why);
    }

    /// Fails the requests for `slot` that are waiting here. With `only_late`, these are only the attempts whose caller's
    /// time limit has passed.
    pub(crate) fn fail_requests(&mut self, cx: &mut Context<'_>, slot: slot::HashSlot, only_late: bool) {
        let limit_of = |reply_to: &ReplyTo| {
            let ReplyTo::Vote { lease, .. } = *reply_to else { return None };
            let Stage::Attempt(op) = self.leases.get(lease)?.stage else { return None };
            let Op::Lock(lock) = self.ops.get(op)? else { return None };
            lock.limit_mono_ns()
        };
        let is_late = |parked: &Parked| limit_of(&parked.reply_to).is_some_and(|limit| limit <= cx.now.mono_ns);
        let fails = |parked: &Parked| {
            parked.request.key().is_some_and(|key| slot::of(key) == slot) && (!only_late || is_late(parked))
        };
        let failed;
        (failed, self.nodes[0].parked) = std::mem::take(&mut self.nodes[0].parked).into_iter().partition(fails);
        for parked in failed {
            self.deliver_unasked(cx, 0, parked, self.nodes[0].why_down());
        }
        self.run(cx);
    }

    /// Whether the master cannot have lost keys since the machine last spoke to it, given that it now describes itself with
    /// `info`. That is `None` if another member has answered.
    pub(crate) fn has_all_keys(&self, info: Option<&ServerInfo>) -> bool {
        self.nodes[0].connections == 0 || info.is_some_and(|info| self.nodes[0].is_same_process(info))
    }

    /// Whether no request is unanswered or yet to be sent.
    pub(crate) fn is_idle(&self) -> bool {
        self.nodes[0].is_idle()
    }

    pub(crate) fn has_output(&self) -> bool {
        !self.out.is_empty()
    }

    /// The `Ready` operations, which wait for a connection.
    pub(crate) fn ready_calls(&self) -> impl Iterator<Item = OpId> {
        self.ops_that(|op| matches!(op, Op::Ready { .. })).into_iter()
    }

    /// Ends a wait for a connection, because another master has one.
    pub(crate) fn declare_ready(&mut self, op: OpId) {
        self.complete(op, Ok(Completion::Done));
    }

    pub(crate) fn master_health(&self, now: Now) -> MasterHealth {
        let node = &self.nodes[0];
        if !node.has_connection() {
            if node.last_fault.is_some() { MasterHealth::Failed } else { MasterHealth::Unused }
        } else if node.is_suspect() {
            MasterHealth::Unresponsive
        } else if node.process.shortfall.is_some() || self.flaw(now, 0).is_some() {
            MasterHealth::Degraded
        } else {
            MasterHealth::Healthy
        }
    }
}
