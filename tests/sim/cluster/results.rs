//! The conditions that calls must meet: they end in time, fail only for a reason, and say where and why.

use redlock::core::report::{Failure, Outcome, Status};
use redlock::core::time::NS_PER_MS;

use super::World;
use super::checks::GRACE_NS;
use super::client::{Asked, Pending};
use super::knobs::Kind;

/// For how long a call may exceed its waiting time if its slot was disrupted: a connection, a pause and a reply.
const OUTAGE_NS: u64 = 4_000 * NS_PER_MS;

impl World {
    pub(super) fn check_deadlines(&mut self) {
        let is_late = |call: &&Pending| {
            let has_fault = self.masters.iter().any(|master| master.has_failed);
            let is_disrupted = self.is_disrupted(call.slot) || has_fault && matches!(call.asked, Asked::Ready);
            self.now > call.waits_until_ns.saturating_add(if is_disrupted { OUTAGE_NS } else { GRACE_NS })
        };
        if let Some(late) = self.clients.iter().flat_map(|of| &of.pending).find(is_late) {
            self.fail("operations end in time", format!("{late:?}"));
        }
    }

    /// A call has ended, in whichever way.
    pub(super) fn note_end(&mut self, client: usize, call: &Pending) {
        let (now, slot) = (self.now, call.slot);
        // These calls may leave a key for a moment, which blocks even the client's own calls.
        let is_unfinished = match call.asked {
            Asked::Lock { is_chosen, .. } => is_chosen,
            Asked::UnlockToken(_) => call.is_cancelled,
            _ => return,
        };
        let known = &mut self.clients[client].slots[slot];
        known.busy_until_ns = known.busy_until_ns.max(if is_unfinished { now + GRACE_NS } else { now });
        known.blocks_until_ns = now + GRACE_NS;
        if let (Asked::UnlockToken(holder), true) = (&call.asked, call.is_cancelled) {
            // It may not have found the lock's names yet.
            self.history(slot, self.holders[*holder].token).may_stay = true;
            self.note_taken(slot, now + self.knobs.slots[slot].ttl_ms * NS_PER_MS + GRACE_NS);
        }
        if self.knobs.slots[slot].kind == Kind::MinHold {
            self.note_taken(slot, now + GRACE_NS);
        }
        let is_waiting = |other: &Pending| other.slot == slot && matches!(other.asked, Asked::Lock { .. });
        if !self.clients[client].pending.iter().any(is_waiting) {
            let histories =
                self.histories.range_mut((slot, client, 0)..(slot, client + 1, 0)).map(|(_, history)| history);
            for ticket in histories.filter(|history| history.is_ticket) {
                ticket.wanted_until_ns = ticket.wanted_until_ns.min(now + GRACE_NS);
            }
        }
    }

    pub(super) fn check_failure(&mut self, client: usize, call: &Pending, failure: &Failure) {
        let slot = call.slot;
        if call.is_cancelled && failure.status == Status::Cancelled {
            return;
        }
        if let (Asked::Lock { claim, ttl_ms, is_single_try: true, .. }, Status::NotAcquired) =
            (&call.asked, failure.status)
            && claim.plain().is_some()
            && self.knobs.slots[slot].kind != Kind::Multi
        {
            self.clients[client].slots[slot].sighted_until_ns = self.now + ttl_ms * NS_PER_MS;
        }
        self.check_message(client, call, failure);
        let has_ended = |holder: usize| self.holders[holder].until_ns <= self.now;
        let is_justified = match (&call.asked, failure.status) {
            (Asked::Ready, _) => self.masters.iter().any(|master| master.has_failed),
            _ if self.is_disrupted(slot) => true,
            // A writer's request to remove its flag does not follow the slot, so the flag may stay until it expires.
            (Asked::Lock { claim, .. }, Status::NotAcquired) if claim.is_shared() && self.slots[slot].moved_ns > 0 => {
                true
            }
            (Asked::Lock { .. }, Status::NotAcquired) => self.was_contended(client, call),
            (&Asked::Unlock(holder) | &Asked::UnlockToken(holder), Status::Lost) => {
                has_ended(holder) || self.history(slot, self.holders[holder].token).is_released_twice
            }
            (&Asked::Extend(holder) | &Asked::WaitLost(holder), Status::Lost) => {
                has_ended(holder) || self.holders[holder].is_let_go
            }
            _ => false,
        };
        if !is_justified {
            self.fail("a move fails no call", format!("c{client}'s {call:?} ends with {failure:?}"));
        }
    }

    /// Whether anybody else had or wanted a lock in the call's slot during the call.
    fn was_contended(&self, client: usize, call: &Pending) -> bool {
        let competes = |other: &Pending| {
            other.slot == call.slot && matches!(other.asked, Asked::Lock { .. } | Asked::UnlockToken(_))
        };
        let was_active = |other: usize| {
            let known = &self.clients[other].slots[call.slot];
            let until_ns = if other == client { known.busy_until_ns } else { known.blocks_until_ns };
            until_ns > call.since_ns || self.clients[other].pending.iter().any(competes)
        };
        call.has_met_release
            || self.slots[call.slot].taken_until_ns > call.since_ns
            || self.holders.iter().any(|holder| holder.slot == call.slot && !holder.is_let_go && !holder.is_freed)
            || (0..self.clients.len()).any(was_active)
    }

    /// An error of a node names a master. In a circle, it says that the masters redirect in a circle.
    fn check_message(&mut self, client: usize, call: &Pending, failure: &Failure) {
        let text = match failure.nodes.first().map(|report| &report.outcome) {
            Some(Outcome::Failed(fault)) => &fault.text,
            Some(Outcome::Guarded(why)) => why,
            _ => return,
        };
        let its = &self.slots[call.slot];
        let is_in_circle = its.long_circle_ns.is_some_and(|since_ns| since_ns + GRACE_NS < call.since_ns)
            && self.now < its.circles_until_ns
            && !self.has_met_fault(call.slot);
        // A lease that ends while its slot is being tried on a master reports that master's redirection, or that its
        // connection is still being made.
        let is_last_redirection =
            failure.status == Status::Lost && (text.contains("MOVED") || text.contains("not connected yet"));
        if is_in_circle && !text.contains("in a circle") && !is_last_redirection {
            self.fail("a call in a circle says so", format!("c{client}'s {call:?} ends with {failure:?}"));
        } else if !text.contains(":6379") && self.clients[client].router.routes_by_slot() {
            self.fail("errors name their master", format!("c{client}'s {call:?} ends with {failure:?}"));
        }
    }
}
