//! Gives the right result to a caller who retries a failed release by token.
//!
//! The library repeats such a release by itself, so the caller's retry finds no key, whether or not the token had the
//! lock. The handle therefore remembers which nodes have deleted the key, until a call has reported a definite result.
//! The retry still asks the nodes, because the token may hold the lock again.

use super::Machine;
use crate::core::operation::{Completion, OpId};
use crate::core::report::{Failure, Outcome, Status};
use crate::core::request::{Fault, FaultKind, NodeId, Reply};
use crate::core::state::ops::{Op, TokenOp};
use crate::core::state::pending::ReplyTo;
use crate::core::state::token_releases::TokenRelease;

impl Machine {
    /// Records a node's answer if it belongs to a release by token. `reply` is `None` if the answer was lost with its
    /// connection.
    #[cold]
    pub(super) fn record_release_answer(&mut self, from: NodeId, reply_to: &ReplyTo, reply: Option<&Reply>) {
        let ReplyTo::Release { release, .. } = reply_to else { return };
        let Some(record) = self.token_releases.find_for_request(release) else { return };
        match reply {
            Some(Reply::Done) => record.deleted.insert(from),
            Some(Reply::Unclear(_)) | None => record.unanswered.insert(from),
            Some(_) => {}
        }
    }

    /// Whether the node has deleted the key for an earlier call, whose quorum `call` has yet to complete.
    ///
    /// Once that quorum is complete, the token may hold a new lock of another type. The call then takes the nodes'
    /// answers as they are, so that it searches for that lock, and `settle_token_failure` counts the earlier deletions.
    pub(super) fn has_earlier_vote(&self, call: &TokenOp, node: NodeId) -> bool {
        self.failed_release_retried_by(call)
            .is_some_and(|earlier| earlier.deleted.contains(node) && earlier.deleted.len() < self.quorum)
    }

    /// Completes a call by token whose own requests have ended in `failure`. The retry of a release succeeds
    /// nevertheless if a quorum has deleted the key since the first call.
    pub(super) fn settle_token_failure(&mut self, op: OpId, mut failure: Failure) {
        let Some(Op::ByToken(call)) = self.ops.get(op) else { return };

        if let (Some(earlier), Status::Lost | Status::Unknown) = (self.failed_release_retried_by(call), failure.status)
        {
            // The answer that has decided the round is not recorded yet.
            let mut deleted = earlier.deleted;
            if call.search.is_none() {
                deleted.insert_all(call.round.done);
            }
            if deleted.len() >= self.quorum {
                self.stats.released += 1;
                return self.succeed_by_token(op);
            }
            if failure.status == Status::Lost {
                report_unanswered(earlier, &mut failure);
            }
        }

        if failure.status == Status::Lost && call.ttl_ms.is_none() {
            self.token_releases.remove(&call.claim, &call.token);
        } else {
            self.expect_token_retry(op);
        }
        self.complete_op(op, Err(failure));
    }

    /// Completes a successful call by token. After an extension too, earlier deletions no longer describe the lock.
    pub(super) fn succeed_by_token(&mut self, op: OpId) {
        if let Some(Op::ByToken(call)) = self.ops.get(op) {
            self.token_releases.remove(&call.claim, &call.token);
        }
        self.complete_op(op, Ok(Completion::Done));
    }

    /// Call this before `op` ends without a definite result. If it is a release by token, its answers count for a
    /// retry.
    pub(super) fn expect_token_retry(&mut self, op: OpId) {
        if let Some(Op::ByToken(call)) = self.ops.get(op)
            && call.ttl_ms.is_none()
            && let Some(record) = self.token_releases.find_mut(&call.claim, &call.token)
        {
            record.has_failed = true;
        }
    }

    /// Returns the failed release of which `call` is a retry.
    fn failed_release_retried_by(&self, call: &TokenOp) -> Option<&TokenRelease> {
        if call.ttl_ms.is_some() {
            return None;
        }
        self.token_releases.find_failed(&call.claim, &call.token)
    }
}

/// Reports a node as failed if its missing key proves nothing, because an earlier request may have deleted it.
fn report_unanswered(earlier: &TokenRelease, loss: &mut Failure) {
    for report in &mut loss.nodes {
        if report.outcome == Outcome::NotMine && earlier.unanswered.contains(report.node) {
            let fault = Fault::new(FaultKind::Unreachable, "an unanswered release may have deleted the key");
            report.outcome = Outcome::Failed(fault);
        }
    }
}
