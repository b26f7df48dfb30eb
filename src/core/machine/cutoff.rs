//! Ends a lock operation's wait for a node before the request itself times out. The time at which that happens is the
//! node's *cutoff*. It affects only this operation: the node stays usable, and other calls go on waiting for it.

use super::{Context, Machine};
use crate::core::operation::OpId;
use crate::core::request::NodeId;
use crate::core::state::node::Node;
use crate::core::state::ops::{LockOp, Op, Phase};
use crate::core::state::round::{Answer, Round};
use crate::core::state::timers::Sleeper;

/// How many node timeouts a distant node may take after the caller's waiting time is over.
const DISTANT_TIMEOUTS_MAX: u64 = 5;

impl Machine {
    /// Sets the timer of a lock operation that waits for answers to its earliest cutoff, if it has one.
    #[cold]
    pub(super) fn plan_cutoff(&mut self, op: OpId) {
        let Some((lock, round)) = self.open_round(op) else { return };
        if let Some(due) = round.awaited.iter().filter_map(|at| self.cutoff(lock, round, at)).min() {
            self.timers.set(Sleeper::Op(op), Some(due));
        }
    }

    /// Plans the cutoffs of all lock operations, because a node has become slow or has lost its connection.
    pub(super) fn plan_cutoffs(&mut self) {
        self.ops_that(|op| matches!(op, Op::Lock(_))).into_iter().for_each(|op| self.plan_cutoff(op));
    }

    /// Counts the nodes whose cutoff has passed as failed, and continues the operation without them.
    pub(super) fn cut_off(&mut self, cx: &mut Context<'_>, op: OpId) {
        let Some((lock, round)) = self.open_round(op) else { return };
        let has_passed = |due: Option<u64>| due.is_some_and(|due| due <= cx.now.mono_ns);
        let late = round.awaited.filter(|at| has_passed(self.cutoff(lock, round, at)));
        let is_last = late.iter().any(|at| has_passed(self.callers_cutoff(lock, round, at)));
        let Some(Op::Lock(lock)) = self.ops.get_mut(op) else { return };
        let (round, attempt) = match &mut lock.phase {
            Phase::Voting(attempt) => (&mut self.leases[*attempt].votes, Some(*attempt)),
            Phase::Asking(explanation) => (&mut explanation.round, None),
            _ => return,
        };
        for at in late.iter() {
            let (node, waited_ns) = (&self.nodes[at], cx.now.mono_ns.saturating_sub(round.asked.mono_ns));
            let fault = if node.has_connection() { Node::timeout(waited_ns) } else { node.connect_timeout(waited_ns) };
            round.answer(at, Answer::Failed(fault.into()), cx.now);
        }
        if is_last && attempt.is_some() {
            // This counts as the call's attempt, so that it gets no second one as it would after a lost connection.
            lock.last_votes = round.clone();
        }
        self.plan_cutoff(op);
        match attempt {
            Some(attempt) => self.judge_attempt(cx, op, attempt),
            None => self.judge_explanation(cx, op),
        }
    }

    /// Returns the lock operation and the answers that it has so far, if it is waiting for the nodes.
    fn open_round(&self, op: OpId) -> Option<(&LockOp, &Round)> {
        let Some(Op::Lock(lock)) = self.ops.get(op) else { return None };
        match &lock.phase {
            Phase::Voting(attempt) => Some((lock, &self.leases.get(*attempt)?.votes)),
            Phase::Asking(explanation) => Some((lock, &explanation.round)),
            _ => None,
        }
    }

    fn cutoff(&self, lock: &LockOp, round: &Round, at: NodeId) -> Option<u64> {
        if matches!(lock.phase, Phase::Voting(_)) && !round.is_open(self.quorum) {
            // The attempt has its quorum, and only waits for the application's event loop.
            return None;
        }
        self.rivals_cutoff(lock, round, at).into_iter().chain(self.callers_cutoff(lock, round, at)).min()
    }

    /// If a node has refused the attempt and a quorum is connected, the other nodes get only the node timeout to
    /// connect. The votes may be split between several clients, which may all be waiting for this attempt's keys. A call
    /// without a wait grants that time only once, and not again when it retries.
    fn rivals_cutoff(&self, lock: &LockOp, round: &Round, at: NodeId) -> Option<u64> {
        let is_retry = lock.params.wait_ms == Some(0) && lock.lost_races > 0;
        let has_quorum = || self.nodes.iter().filter(|node| node.is_up()).count() >= self.quorum;
        (!round.not.is_empty() && !self.is_connected(at) && has_quorum())
            .then(|| round.asked.mono_after_ms(if is_retry { 0 } else { self.timeouts.reply_ms }))
    }

    /// Once the caller's waiting time is over, a node gets only the usual timeouts, and not the patient ones. A distant
    /// node still gets two of its round trips, or the last attempt could never tell a busy lock from an outage.
    fn callers_cutoff(&self, lock: &LockOp, round: &Round, at: NodeId) -> Option<u64> {
        let (node, limit) = (&self.nodes[at], lock.limit_mono_ns().filter(|_| !self.timeouts.is_exact())?);
        let timeout_ns = self.timeouts.reply_ns();
        let due = if let Some(oldest) = node.parked.front() {
            // The old connection may still have to be left, which gets no added time either.
            let left = node.search.waits_from_ns(oldest.since).min(oldest.since.mono_ns.saturating_add(timeout_ns));
            left.saturating_add(self.timeouts.connection_ns())
        } else {
            let since = node.silent_since().filter(|_| node.is_slow())?.max(round.asked.mono_ns);
            let trips_ns = node.usual_reply_ns().filter(|_| node.is_distant()).unwrap_or(0) / 2;
            since.saturating_add(trips_ns.clamp(timeout_ns, timeout_ns.saturating_mul(DISTANT_TIMEOUTS_MAX)))
        };
        Some(due.max(limit))
    }
}
