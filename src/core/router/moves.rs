//! Moves hash slots from one master's machine to another's.
//!
//! A wrong belief about a slot's master costs only time, because a server executes requests only for its own slots. But a
//! slot may be taken from a machine only when its master will execute none of the slot's requests in flight. So the host
//! believes a connected master alone about the slots that it has been given, and in the order of its replies.

use super::backoff::{Decision, Target};
use super::calls::LinkId;
use super::cluster::{Cluster, Master, PARKED};
use super::links::MASTERS_MAX;
use crate::core::machine::Context;
use crate::core::machine::slot_state::SlotMove;
use crate::core::operation::Input;
use crate::core::request::{Cause, Fault, FaultKind, Reply};
use crate::core::slot::{HASH_SLOTS, HashSlot};

/// A handshake that moves at most this many slots counts as a redirection of each.
const REDIRECTED_SLOTS_MAX: usize = 64;

impl Cluster {
    /// Adds a master without slots, and returns its number. `None` if there are [`MASTERS_MAX`] already.
    pub(super) fn add_master(&mut self) -> Option<LinkId> {
        (self.masters.len() < MASTERS_MAX).then(|| {
            self.masters.push(Master::new(self.parked.machine.sibling()));
            self.masters.len() - 1
        })
    }

    /// Handles a redirection in place of the reply to the oldest request of the master `from`. If it names no known master
    /// `to`, the machine of `from` closes its connection gracefully, and the slot's requests wait for the next one.
    /// `is_partial`: the request had several commands, and an earlier one was executed.
    pub(super) fn redirected(
        &mut self,
        cx: &mut Context<'_>,
        from: LinkId,
        slot: HashSlot,
        to: Option<LinkId>,
        text: Box<str>,
        is_partial: bool,
    ) {
        let fault = Fault::new(FaultKind::Refused, text).because(Cause::Moved);
        let reply = if is_partial { Reply::Unclear(fault.clone()) } else { Reply::Refused(fault.clone()) };
        self.machine(from).note_redirection();
        if self.owner(slot) != from {
            if let Some(attempt) = self.masters[from].machine.awaited_attempt().filter(|_| !is_partial)
                && let Some(token) = self.backoffs.abandoned(slot, from, attempt)
            {
                // The attempt has set no key. Otherwise every round of a circle would add a release to all later rounds.
                self.parked.machine.forget_release(token);
            }
            // The slot was handed over before. This collects what has arisen since, such as a repeated release.
            self.forward(cx, from, self.owner(slot), &[slot], Some(&reply));
        } else if self.masters[from].machine.awaited_slot() == Some(slot) {
            // If nothing depends on the answer, it may be an old one, from before the slot returned to this master.
            let unknown_server = to.is_none().then(|| Fault::new(FaultKind::Refused, fault.text.clone()));
            self.follow(
                cx,
                from,
                Target { master: to.unwrap_or(from), unknown_server },
                slot,
                Some(&reply),
                &fault.text,
            );
        }
        self.pass(cx, from, Input::Reply { node: 0, reply });
    }

    /// Moves slots as a master's list of slots says. Two masters without other slots can pass one back and forth by their
    /// handshakes alone, and no request ever gets a MOVED.
    pub(super) fn move_listed_slots(
        &mut self,
        cx: &mut Context<'_>,
        from: LinkId,
        to: LinkId,
        slots: &[HashSlot],
        is_intact: bool,
    ) {
        if !is_intact || slots.len() > REDIRECTED_SLOTS_MAX || !self.masters[from].machine.is_connecting() {
            return self.move_slots(cx, from, to, slots, is_intact, None);
        }
        let said = format!("that {} has it", self.masters[to].address);
        slots
            .iter()
            .for_each(|&slot| self.follow(cx, from, Target { master: to, unknown_server: None }, slot, None, &said));
    }

    /// Gives a redirected slot to its next master, or lets it wait if it has been redirected too often.
    fn follow(
        &mut self,
        cx: &mut Context<'_>,
        from: LinkId,
        target: Target,
        slot: HashSlot,
        reply: Option<&Reply>,
        said: &str,
    ) {
        let decision = self.backoffs.redirected(cx.now, self.parked.machine.timeouts(), slot, &target);
        if decision == Decision::Follow {
            return self.try_target(cx, from, target, slot, reply);
        }
        // A call may also end while its slot waits, for example because of the restart guard.
        self.parked.address = self.masters[from].address.clone();
        let address = &self.parked.address;
        let text = format!("the masters redirect slot {slot} in a circle, or none has it; {address} says {said}");
        let fault = Fault::new(FaultKind::Refused, text);
        self.backoffs.abandon(slot, from, self.masters[from].machine.attempts_in_flight(slot));
        self.parked.machine.hold_requests(fault.clone());
        self.move_slots(cx, from, PARKED, &[slot], true, reply);
        if decision == Decision::Fail && self.backoffs.waits_alone(slot) {
            // New calls fail at once too, and a close stops waiting.
            self.pass(cx, PARKED, Input::Down { node: 0, fault });
        } else if decision != Decision::Pause {
            self.parked.machine.fail_requests(cx, slot, decision == Decision::FailLate);
        }
    }

    /// The new handshake for an unknown server comes after any pause, because it can move only the slots that its master
    /// has at that moment.
    fn try_target(
        &mut self,
        cx: &mut Context<'_>,
        from: LinkId,
        target: Target,
        slot: HashSlot,
        reply: Option<&Reply>,
    ) {
        if let Some(why) = target.unknown_server {
            self.machine(target.master).seek_master(cx, why);
        }
        self.move_slots(cx, from, target.master, &[slot], true, reply);
    }

    /// Tries the slots again that have waited long enough.
    pub(super) fn end_pauses(&mut self, cx: &mut Context<'_>) {
        while let Some((slot, target)) = self.backoffs.end_pause(cx.now) {
            self.try_target(cx, PARKED, target, slot, None);
            if self.backoffs.next_deadline().is_none() {
                self.parked.machine.forget_server();
            }
        }
    }

    /// Makes `to` the master of `slots`, which are in ascending order, and gives it all that `from` has in them.
    fn move_slots(
        &mut self,
        cx: &mut Context<'_>,
        from: LinkId,
        to: LinkId,
        slots: &[HashSlot],
        is_intact: bool,
        redirection: Option<&Reply>,
    ) {
        slots.iter().for_each(|&slot| self.owners[usize::from(slot)] = to as u8);
        if let Some(master) = self.masters.get_mut(to) {
            master.is_refresh_stale = true;
        }
        let slot_move = SlotMove { is_intact, redirection, ..self.slot_move(from, slots) };
        self.hand_over(cx, from, to, slot_move);
    }

    /// Gives the master `to` the releases that `from` has in slots which already belong to `to`.
    fn forward(&mut self, cx: &mut Context<'_>, from: LinkId, to: LinkId, slots: &[HashSlot], reply: Option<&Reply>) {
        let slot_move = SlotMove { is_forwarding: true, redirection: reply, ..self.slot_move(from, slots) };
        self.hand_over(cx, from, to, slot_move);
    }

    /// Describes an ordinary move of these slots.
    fn slot_move<'a>(&mut self, from: LinkId, slots: &'a [HashSlot]) -> SlotMove<'a> {
        self.collect_outputs();
        let (ops, leases) = (self.calls.in_slots(from, slots), self.leases.in_slots(from, slots));
        SlotMove { slots, ops, leases, is_intact: true, is_forwarding: false, redirection: None }
    }

    fn hand_over(&mut self, cx: &mut Context<'_>, from: LinkId, to: LinkId, slot_move: SlotMove<'_>) {
        let paused = slot_move.slots.first().copied().filter(|_| from == PARKED);
        let state = self.machine(from).take(cx, slot_move);
        if let Some(slot) = paused.filter(|_| !state.has_work()) {
            self.backoffs.note_no_request(slot);
        }
        let renamed = self.machine(to).adopt(cx, state);
        self.calls.rename(from, to, renamed.ops);
        self.leases.rename(from, to, renamed.leases);
    }

    /// Forgets the server of a master without slots, whose link the host has closed. The number can then be used for
    /// another master.
    pub(super) fn retire(&mut self, cx: &mut Context<'_>, retired: LinkId) {
        if self.masters[retired].machine.is_connected(0) {
            let fault = Fault::new(FaultKind::Unreachable, "has no slots any more");
            self.pass(cx, retired, Input::Down { node: 0, fault });
        }
        if !self.masters[retired].machine.is_idle() {
            // Releases may have arisen after their slots had left.
            for to in (0..self.masters.len()).chain([PARKED]).filter(|&to| to != retired) {
                let slots: Vec<HashSlot> = (0..HASH_SLOTS).filter(|&slot| self.owner(slot) == to).collect();
                if !slots.is_empty() {
                    self.forward(cx, retired, to, &slots, None);
                }
            }
        }
        self.collect_outputs();
        self.former_reconnects += self.masters[retired].machine.stats().nodes[0].reconnects;
        self.machine(retired).forget_server();
    }
}
