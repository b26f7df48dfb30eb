//! A call without a wait repeats an attempt whose votes were split between several clients. Otherwise each of them could
//! be told that the lock is busy although none has it, and all would skip their work.
//!
//! A refusal does not say who has the key, so split votes look like a holder that lacks some of the nodes. If the
//! refusals could all be due to one holder, the call therefore asks those nodes before it tries again.

use super::{Context, Machine};
use crate::core::operation::OpId;
use crate::core::state::by_node::ByNode;
use crate::core::state::ops::{LockOp, Op, Phase};
use crate::core::state::timers::Sleeper;
use crate::core::time::{NS_PER_MS, Now};

/// How often a call without a wait tries again after split votes.
const SPLIT_RETRIES_MAX: u32 = 3;

/// The longest first pause, in round trips. It doubles with each retry.
const PAUSE_ROUND_TRIPS: u64 = 4;

impl Machine {
    /// Ends a lock operation whose last attempt has failed, unless it has no wait and nobody may have got the lock.
    pub(super) fn conclude(&mut self, cx: &mut Context<'_>, op: OpId) {
        let Some(Op::Lock(lock)) = self.ops.get(op) else { return };
        let (refusals, may_retry) = (lock.last_votes.not.len(), self.may_retry(cx.now, lock));
        // The holder of one permit says nothing about the other permits of a semaphore.
        let may_be_one_holder = refusals >= self.quorum && lock.params.claim.limit() == 0;
        if may_retry && !may_be_one_holder {
            self.retry_after_split(cx, op);
        } else if may_retry || lock.params.explain && refusals > 0 {
            self.explain(cx, op);
        } else {
            self.give_up(cx, op);
        }
    }

    /// Continues after the nodes that refused have said who has the lock.
    pub(super) fn explained(&mut self, cx: &mut Context<'_>, op: OpId) {
        let Some(Op::Lock(lock @ LockOp { phase: Phase::Asking(explanation), .. })) = self.ops.get(op) else { return };
        let tokens = || explanation.tokens.values();
        let has_holder = tokens().any(|token| tokens().filter(|&other| other == token).count() >= self.quorum);
        if !has_holder && self.may_retry(cx.now, lock) { self.retry_after_split(cx, op) } else { self.give_up(cx, op) }
    }

    fn may_retry(&self, now: Now, lock: &LockOp) -> bool {
        let is_allowed = lock.params.wait_ms == Some(0) && lock.attempts_left != Some(0);
        let tally = lock.last_votes.tally();
        is_allowed
            && lock.lost_races < SPLIT_RETRIES_MAX
            && lock.were_votes_split()
            && tally.done < self.quorum
            && tally.failure_status(self.nodes.len(), self.quorum).is_none()
            && !self.is_held_here(now, &lock.params.claim)
    }

    /// Pauses for a random time, so that the competitors get out of step. The round trip is that of the failed attempt,
    /// because the average of a rarely used handle says little. A timer may be a millisecond late, hence the minimum.
    fn retry_after_split(&mut self, cx: &mut Context<'_>, op: OpId) {
        let longest_ns = self.timeouts.reply_ns().max(NS_PER_MS);
        let Some(Op::Lock(lock)) = self.ops.get_mut(op) else { return };
        let round_trip_ns = lock.last_votes.slowest_vote_ns().clamp(NS_PER_MS, longest_ns);
        let pause_ns = cx.entropy.up_to(round_trip_ns.saturating_mul(PAUSE_ROUND_TRIPS << lock.lost_races));
        lock.lost_races += 1;
        (lock.phase, lock.holder) = (Phase::Pausing, ByNode::default());
        self.timers.set(Sleeper::Op(op), Some(cx.now.mono_ns.saturating_add(pause_ns)));
    }
}
