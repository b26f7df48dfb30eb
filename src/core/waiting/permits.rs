//! Decides whether a call for a semaphore's permit makes an attempt at once, or lets the waiters go first.
//!
//! Usually such a call tries at once, because another permit may be free. But a holder that asks again right after its
//! release is faster than any waiter. So a call joins the queue if its handle knows of waiters, as for any other lock.
//!
//! The queue serves only one waiter at a time, and takes a few round trips for each. If every call had to pass through
//! it, busy clients would keep it full for ever, while most permits of a large semaphore stayed free. A handle's *turn*
//! therefore goes on after it has got a permit from the queue, for as long as the queue needs to hand out all permits.
//! Its calls try at once during that time.

use super::Waiting;
use crate::core::state::ops::LockOp;

impl Waiting<'_> {
    /// Whether the operation wants a permit, and must join the queue before its first attempt.
    pub(super) fn must_queue_for_permit(&self, lock: &LockOp) -> bool {
        let claim = &lock.params.claim;
        claim.limit() > 1
            && lock.params.wait_ms != Some(0)
            && self.others.must_yield(claim.key(), self.now.mono_ns)
            && self.queue_node_of(lock).is_some()
            && !self.has_turn_at_semaphore(lock)
    }

    /// Whether the operation is in this handle's local queue only to let waiters for a permit go first, and no longer
    /// has to. All such operations then try together, because there may be a permit for each.
    pub(super) fn may_stop_queueing_for_permit(&self, lock: &LockOp) -> bool {
        lock.params.claim.limit() > 1 && !lock.has_failed_attempt() && !self.must_queue_for_permit(lock)
    }

    fn has_turn_at_semaphore(&self, lock: &LockOp) -> bool {
        let claim = &lock.params.claim;
        let turn_ns = self.settling_ns().saturating_mul(u64::from(claim.limit()));
        self.others.last_turn_mono_ns(claim.key()).is_some_and(|since| self.now.mono_ns < since.saturating_add(turn_ns))
    }
}
