//! Moves hash slots from one master's machine to another's.
//!
//! A wrong belief about a slot's master costs only time, because a server executes requests only for its own slots. But a
//! slot may be taken from a machine only when its master will execute none of the slot's requests in flight. So the host
//! believes a connected master alone about the slots that it has been given, and in the order of its replies.

use super::calls::LinkId;
use super::chases::{Lead, Pursuit};
use super::cluster::{Cluster, Master, ROOM};
use super::links::MASTERS_MAX;
use crate::core::machine::Context;
use crate::core::machine::parcel::Departure;
use crate::core::operation::Input;
use crate::core::request::{Cause, Fault, FaultKind, Reply};
use crate::core::slot::{HASH_SLOTS, HashSlot};

/// A handshake that moves at most this many slots counts as a redirection of each.
const CHASED_SLOTS_MAX: usize = 64;

impl Cluster {
    /// Adds a master without slots, and returns its number. `None` if there are [`MASTERS_MAX`] already.
    pub(super) fn add_master(&mut self) -> Option<LinkId> {
        (self.masters.len() < MASTERS_MAX).then(|| {
            self.masters.push(Master::new(self.room.machine.sibling()));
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
                && let Some(token) = self.chases.abandoned(slot, from, attempt)
            {
                // The attempt has set no key. Otherwise every round of a circle would add a release to all later rounds.
                self.room.machine.forget_release(token);
            }
            // The slot was handed over before. This collects what has arisen since, such as a repeated release.
            self.forward(cx, from, self.owner(slot), &[slot], Some(&reply));
        } else if self.masters[from].machine.awaited_slot() == Some(slot) {
            // If nothing depends on the answer, it may be an old one, from before the slot returned to this master.
            let stranger = to.is_none().then(|| Fault::new(FaultKind::Refused, fault.text.clone()));
            self.follow(cx, from, Lead { master: to.unwrap_or(from), stranger }, slot, Some(&reply), &fault.text);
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
        if !is_intact || slots.len() > CHASED_SLOTS_MAX || !self.masters[from].machine.is_connecting() {
            return self.move_slots(cx, from, to, slots, is_intact, None);
        }
        let said = format!("that {} has it", self.masters[to].address);
        slots.iter().for_each(|&slot| self.follow(cx, from, Lead { master: to, stranger: None }, slot, None, &said));
    }

    /// Gives a redirected slot to its next master, or lets it wait if it has been redirected too often.
    fn follow(
        &mut self,
        cx: &mut Context<'_>,
        from: LinkId,
        lead: Lead,
        slot: HashSlot,
        reply: Option<&Reply>,
        said: &str,
    ) {
        let pursuit = self.chases.redirected(cx.now, self.room.machine.timeouts(), slot, &lead);
        if pursuit == Pursuit::Follow {
            return self.try_lead(cx, from, lead, slot, reply);
        }
        // A call may also end while its slot waits, for example because of the restart guard.
        self.room.address = self.masters[from].address.clone();
        let address = &self.room.address;
        let text = format!("the masters redirect slot {slot} in a circle, or none has it; {address} says {said}");
        let fault = Fault::new(FaultKind::Refused, text);
        self.chases.abandon(slot, from, self.masters[from].machine.attempts_in_flight(slot));
        self.room.machine.hold_requests(fault.clone());
        self.move_slots(cx, from, ROOM, &[slot], true, reply);
        if pursuit == Pursuit::Fail && self.chases.waits_alone(slot) {
            // New calls fail at once too, and a close stops waiting.
            self.pass(cx, ROOM, Input::Down { node: 0, fault });
        } else if pursuit != Pursuit::Pause {
            self.room.machine.fail_requests(cx, slot, pursuit == Pursuit::FailLate);
        }
    }

    /// The new handshake for an unknown server comes after any pause, because it can move only the slots that its master
    /// has at that moment.
    fn try_lead(&mut self, cx: &mut Context<'_>, from: LinkId, lead: Lead, slot: HashSlot, reply: Option<&Reply>) {
        if let Some(why) = lead.stranger {
            self.machine(lead.master).seek_master(cx, why);
        }
        self.move_slots(cx, from, lead.master, &[slot], true, reply);
    }

    /// Tries the slots again that have waited long enough.
    pub(super) fn end_pauses(&mut self, cx: &mut Context<'_>) {
        while let Some((slot, lead)) = self.chases.end_pause(cx.now) {
            self.try_lead(cx, ROOM, lead, slot, None);
            if self.chases.next_deadline().is_none() {
                self.room.machine.forget_server();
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
        let departure = Departure { is_intact, redirection, ..self.departure(from, slots) };
        self.hand_over(cx, from, to, departure);
    }

    /// Gives the master `to` the releases that `from` has in slots which already belong to `to`.
    fn forward(&mut self, cx: &mut Context<'_>, from: LinkId, to: LinkId, slots: &[HashSlot], reply: Option<&Reply>) {
        let departure = Departure { are_foreign: true, redirection: reply, ..self.departure(from, slots) };
        self.hand_over(cx, from, to, departure);
    }

    /// Describes an ordinary move of these slots.
    fn departure<'a>(&mut self, from: LinkId, slots: &'a [HashSlot]) -> Departure<'a> {
        self.collect_outputs();
        let (ops, leases) = (self.calls.in_slots(from, slots), self.leases.in_slots(from, slots));
        Departure { slots, ops, leases, is_intact: true, are_foreign: false, redirection: None }
    }

    fn hand_over(&mut self, cx: &mut Context<'_>, from: LinkId, to: LinkId, departure: Departure<'_>) {
        let paused = departure.slots.first().copied().filter(|_| from == ROOM);
        let parcel = self.machine(from).take(cx, departure);
        if let Some(slot) = paused.filter(|_| !parcel.has_work()) {
            self.chases.idles(slot);
        }
        let renamed = self.machine(to).adopt(cx, parcel);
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
            for to in (0..self.masters.len()).chain([ROOM]).filter(|&to| to != retired) {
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
