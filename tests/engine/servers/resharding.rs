//! Keeps moving the slots that clients use from one master of the cluster to another.
//!
//! Requests cause the moves, so an idle cluster costs no steps, and a test that hangs is still noticed. A migration ends
//! just before the cluster would refuse a request because of it, since a client may rightly fail then.

use std::collections::BTreeMap;
use std::virtual_time;

use super::{LATENCY_NS, Network, with};
use crate::core::slot::HashSlot;
use crate::net::sys::below;

/// One in this many requests for a slot that is at rest makes it move.
const MOVE_ONE_IN: u64 = 3;

/// The longest delays before a move and between two of its steps, as powers of two in nanoseconds: 1 s and 4 ms.
const DELAY_BITS: u64 = 30;
const STEP_BITS: u64 = 22;

/// After a master has answered MOVED, the slot does not come to it for a round trip. Otherwise it could execute a release
/// that the client is already repeating, and the call would report a lost lock. The simulator covers that known limit.
const DENIAL_NS: u64 = 2 * LATENCY_NS;

#[derive(Debug, Default)]
pub(super) struct Resharding {
    /// The moves that are planned or in progress.
    moves: BTreeMap<HashSlot, Move>,
    /// When each server last answered MOVED for a slot.
    denials_ns: BTreeMap<(usize, HashSlot), u64>,
}

#[derive(Debug, Clone, Copy)]
struct Move {
    to: usize,
    next: Step,
}

/// The steps of `redis-cli --cluster reshard`.
#[derive(Debug, Clone, Copy)]
enum Step {
    Begin,
    MigrateKey,
    TellSource,
    TellAll,
}

/// From now on, the slots that are in use move between all members, which must be masters.
pub fn begin() {
    with(|network| network.resharding = Some(Resharding::default()));
}

/// Takes the slot's next step after a delay, which is as likely to be short as long.
fn plan(slot: HashSlot, bits: u64) {
    let delay_ns = below(1 << (16 + below(bits - 15)));
    virtual_time::at(virtual_time::now_ns() + delay_ns, move || with(|network| network.continue_move(slot)));
}

impl Network {
    /// Records that a request for the slot has arrived.
    pub(super) fn note_use(&mut self, slot: HashSlot) {
        let Some(Resharding { moves, .. }) = &mut self.resharding else { return };
        if !moves.contains_key(&slot) && below(MOVE_ONE_IN) == 0 {
            let others: Vec<_> = self.cluster.members.keys().filter(|&&it| it != self.cluster.owner(slot)).collect();
            moves.insert(slot, Move { to: *others[below(others.len() as u64) as usize], next: Step::Begin });
            plan(slot, DELAY_BITS);
        }
    }

    /// Records that the server has answered MOVED for the slot.
    pub(super) fn note_denial(&mut self, server: usize, slot: HashSlot) {
        if let Some(resharding) = &mut self.resharding {
            resharding.denials_ns.insert((server, slot), virtual_time::now_ns());
        }
    }

    /// Completes the move of the slot at once. Returns false if there is none.
    pub(super) fn hasten_move(&mut self, slot: HashSlot) -> bool {
        let Some(planned) = self.resharding.as_mut().and_then(|it| it.moves.get_mut(&slot)) else { return false };
        planned.next = Step::TellAll;
        let to = planned.to;
        self.move_slot(slot, to);
        true
    }

    fn continue_move(&mut self, slot: HashSlot) {
        let Some(Move { to, next }) = self.resharding.as_mut().and_then(|it| it.moves.remove(&slot)) else { return };
        let from = self.cluster.owner(slot);
        let denial_ns = self.resharding.as_ref().and_then(|it| it.denials_ns.get(&(to, slot)).copied());
        let next = match next {
            _ if denial_ns.is_some_and(|denial_ns| virtual_time::now_ns() < denial_ns + DENIAL_NS) => next,
            Step::Begin if [from, to].iter().any(|&it| !self.nodes[it].is_up || self.nodes[it].is_paused) => return,
            Step::Begin if below(2) == 0 => return self.move_slot(slot, to),
            Step::Begin => {
                self.cluster.begin_migration(slot, to);
                Step::MigrateKey
            }
            Step::MigrateKey if self.migrate_key(slot, to) => Step::MigrateKey,
            Step::MigrateKey => {
                self.cluster.assign(to, slot, to);
                Step::TellSource
            }
            Step::TellSource => {
                self.cluster.assign(from, slot, to);
                Step::TellAll
            }
            Step::TellAll => return self.move_slot(slot, to),
        };
        self.resharding.get_or_insert_default().moves.insert(slot, Move { to, next });
        plan(slot, STEP_BITS);
    }
}
