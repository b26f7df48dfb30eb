//! Decides whether a call for a semaphore's permit makes an attempt at once, or lets the waiters go first.
//!
//! Usually such a call tries at once, because another permit may be free. But a holder that asks again right after its
//! release is faster than any waiter. So if its handle knows of waiters, that call *yields*: it joins the queue first.
//!
//! Yielding must not leave permits unused, which could happen in two ways:
//!
//! - The queue serves only one waiter at a time, and takes a few round trips for each. If every call had to pass
//!   through it, busy clients would keep it full for ever, while most permits of a large semaphore stayed free. A
//!   handle's *turn* therefore goes on after it has got a permit from the queue, for as long as the queue needs to hand
//!   out all permits. Its calls try at once during that time.
//! - The first waiter may be unable to take a free permit, because it has died, or has a smaller limit. A call therefore
//!   yields only until it first renews its place. Behind other calls of its handle, it yields only while the handle
//!   keeps getting turns. If it then gets a permit while the queue stands still, its handle has a longer turn.

use super::queue::{NEXT_RENEWAL_MS, RENEWAL_MS};
use super::{Next, Waiting};
use crate::core::request::Bytes;
use crate::core::state::ops::LockOp;
use crate::core::state::others::PermitUse;
use crate::core::time::NS_PER_MS;

/// For this long after a handle has released a permit, its calls yield. By then, a waiter has had time to take it. This
/// is also the longest that a call yields behind other calls of a handle that gets no turn.
const YIELD_NS: u64 = RENEWAL_MS * NS_PER_MS;

/// The minimum length of a turn that a handle has taken while the queue stood still.
const STANDSTILL_TURN_NS: u64 = 2_000 * NS_PER_MS;

impl Waiting<'_> {
    /// Whether the operation wants a permit, and must join the queue before its first attempt.
    pub(super) fn must_queue_for_permit(&self, lock: &LockOp) -> bool {
        let claim = &lock.params.claim;
        let now_ns = self.now.mono_ns;
        let has_just_released =
            |used: PermitUse| used.released_mono_ns.is_none_or(|since| now_ns.saturating_sub(since) < YIELD_NS);
        let must_yield = |used: PermitUse| has_just_released(used) && used.turn_end_mono_ns <= now_ns;

        claim.limit() > 1
            && lock.params.wait_ms != Some(0)
            && self.others.must_yield(claim.key(), now_ns)
            && self.others.permit_use(claim.key()).is_some_and(must_yield)
            && self.queue_node_of(lock).is_some()
    }

    /// Whether the operation is in this handle's local queue only to yield, and no longer has to. All such operations
    /// then try together, because there may be a permit for each.
    pub(super) fn may_stop_queueing_for_permit(&self, lock: &LockOp) -> bool {
        lock.is_yielding_permit() && (self.has_yielded_enough(lock) || !self.must_queue_for_permit(lock))
    }

    /// When the operation stops yielding behind other calls of its handle, unless the handle gets a turn before.
    pub(super) fn yield_end_mono_ns(&self, lock: &LockOp) -> u64 {
        let turn_end_mono_ns = self.others.permit_use(lock.params.claim.key()).map_or(0, |used| used.turn_end_mono_ns);
        lock.submitted.mono_ns.max(turn_end_mono_ns).saturating_add(YIELD_NS)
    }

    fn has_yielded_enough(&self, lock: &LockOp) -> bool {
        self.yield_end_mono_ns(lock) <= self.now.mono_ns
    }

    /// Begins the handle's turn at the semaphore, if the operation has waited behind other clients for its permit.
    pub fn on_permit_acquired(&mut self, lock: &mut LockOp) -> Next {
        let unmoved_ns = match lock.tickets.last() {
            Some(place) if place.ahead == 0 => None,
            Some(place) => Some(self.now.mono_ns.saturating_sub(place.moved_mono_ns)),
            // The operation has yielded behind other calls of this handle until its time for that was up.
            None if !lock.is_queued && self.has_yielded_enough(lock) => Some(YIELD_NS),
            None => return Next::Sleep,
        };
        let mut turn_ns = self.settling_ns().saturating_mul(u64::from(lock.params.claim.limit()));
        let Some(used) = self.others.permit_use_mut(lock.params.claim.key()) else { return Next::Sleep };

        // The times of successive calls add up, because each may have only a short wait. The main threads of Python and
        // Ruby begin every acquisition with such a call.
        used.standstill_ns = unmoved_ns.map_or(0, |unmoved_ns| used.standstill_ns.saturating_add(unmoved_ns));
        let is_stuck = used.standstill_ns >= NEXT_RENEWAL_MS * NS_PER_MS;
        if is_stuck {
            used.standstill_ns = 0;
            turn_ns = turn_ns.max(STANDSTILL_TURN_NS);
        }
        used.turn_end_mono_ns = self.now.mono_ns.saturating_add(turn_ns);

        // Only a renewal removes a dead waiter from the front of the queue, and short waits end before their first.
        if is_stuck { self.renew_places(lock, 1) } else { Next::Sleep }
    }

    /// How many permits the handle may try for after the operation has got its own, if `free` of them may be free. An
    /// equal share is left for each client that was ahead of it in the queue, because such clients usually come back.
    /// If permits become free together and each client took them all in its turn, a waiter would wait for one whole
    /// job of each client ahead of it.
    ///
    /// The handle never tries for more than half, because the queue does not show clients that poll or make single
    /// attempts. Its next turns take the rest, so those clients have a few round trips to find a permit.
    #[must_use]
    pub fn share_of_free_permits(&self, lock: &LockOp, free: usize) -> usize {
        let ahead = match lock.tickets.last() {
            Some(place) => usize::try_from(place.most_ahead).unwrap_or(usize::MAX),
            // The operation has needed no place in the queue, so probably no other client waits there.
            None if self.queue_node_of(lock).is_some() => 0,
            // Without a queue, the handle cannot know how many clients wait.
            None => return 0,
        };
        free / ahead.max(1).saturating_add(1)
    }

    pub(super) fn on_permit_released(&mut self, key: &Bytes) {
        if let Some(used) = self.others.permit_use_mut(key) {
            used.released_mono_ns = Some(self.now.mono_ns);
        }
    }
}

impl LockOp {
    /// Whether this waiting operation wants a permit, and has not tried to get one yet.
    pub(super) fn is_yielding_permit(&self) -> bool {
        self.params.claim.limit() > 1 && !self.has_failed_attempt()
    }
}
