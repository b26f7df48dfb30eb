//! What happens to the cluster: slots move, and masters fail.

use keyspace::{Keyspace, Value};
use redlock::core::request::Bytes;
use redlock::core::time::NS_PER_MS;

use super::knobs::{Kind, Scenario};
use super::members::{Former, Member};
use super::{Event, World};
use crate::world::tell;

/// No fault lasts longer.
pub const FAULT_MAX_NS: u64 = 1_500 * NS_PER_MS;

/// The longest time for which a new master does not know of its slot in an ordinary move.
const SHORT_CIRCLE_NS: u64 = 40 * NS_PER_MS;

/// How far a clock that was wrong for a moment has advanced a fencing counter.
const COUNTER_JUMP_US: u64 = 800_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Change {
    /// The slot goes to some other master.
    Move(usize),
    /// The slot's migration is completed or aborted.
    EndMigration(usize),
    /// The slot moves, and its new master does not learn of that for seconds.
    Circle(usize),
    /// A fault at the master of this slot.
    Fault(usize),
    /// The replica replaces this master.
    Failover(usize),
    /// Another cluster begins to answer at this former address of a master.
    ReuseAddress(Member),
}

impl World {
    pub(super) fn plan_changes(&mut self) {
        let faults = if self.knobs.scenario == Scenario::Faults { self.rng.between(1, 3) } else { 0 };
        let circles = u64::from(self.knobs.scenario == Scenario::Circle);
        let kinds: [fn(usize) -> Change; 3] = [Change::Move, Change::Fault, Change::Circle];
        for (count, change) in [self.knobs.moves, faults, circles].into_iter().zip(kinds) {
            for _ in 0..count {
                let (at, slot) = (self.rng.below(self.knobs.changes_until_ns), self.rng.index(self.slots.len()));
                self.at(at, Event::Change(change(slot)));
            }
        }
    }

    pub(super) fn change(&mut self, change: Change) {
        match change {
            Change::Move(slot) => self.begin_move(slot),
            Change::EndMigration(slot) => self.end_migration(slot),
            Change::Circle(slot) => self.begin_circle(slot),
            Change::Fault(slot) => self.begin_fault(slot),
            Change::Failover(master) => self.fail_over(master),
            Change::ReuseAddress(server) => self.reuse_address(server),
        }
    }

    fn other_healthy_master(&mut self, master: usize) -> Option<usize> {
        let others: Vec<_> =
            (0..self.masters.len()).filter(|&other| other != master && self.is_healthy(other)).collect();
        (!others.is_empty()).then(|| self.rng.pick(&others))
    }

    /// Chooses the next master of a slot, unless the slot cannot move now.
    fn destination(&mut self, slot: usize) -> Option<usize> {
        let its = &self.slots[slot];
        let is_settled = its.importer.is_none() && self.now >= its.circles_until_ns && self.is_healthy(its.master);
        self.other_healthy_master(its.master).filter(|_| is_settled)
    }

    fn begin_move(&mut self, slot: usize) {
        let Some(to) = self.destination(slot) else { return };
        self.take_keys_away(slot);
        if self.knobs.asks && self.rng.one_in(2) {
            tell!(self, "s{slot} begins to migrate to m{to}");
            self.masters[self.slots[slot].master].importers |= 1 << to;
            self.slots[slot].importer = Some(to);
            self.slots[slot].visited |= 1 << to;
            let at = self.now + self.rng.spread(NS_PER_MS, 200 * NS_PER_MS);
            return self.at(at, Event::Change(Change::EndMigration(slot)));
        }
        let circle_ns = if self.rng.one_in(3) { self.rng.spread(NS_PER_MS, SHORT_CIRCLE_NS) } else { 0 };
        self.assign(slot, to, circle_ns);
    }

    fn end_migration(&mut self, slot: usize) {
        let Some(to) = self.slots[slot].importer.take() else { return };
        if self.rng.one_in(4) {
            tell!(self, "the migration of s{slot} is aborted");
        } else {
            self.assign(slot, to, 0);
        }
    }

    fn begin_circle(&mut self, slot: usize) {
        let Some(to) = self.destination(slot) else { return };
        self.take_keys_away(slot);
        let circle_ns = self.rng.between(1_000, 6_000) * NS_PER_MS;
        self.assign(slot, to, circle_ns);
        self.slots[slot].long_circle_ns = Some(self.now);
    }

    fn take_keys_away(&mut self, slot: usize) {
        let keys: Vec<Bytes> = self.slots[slot].data.entries().map(|(key, _)| key.clone()).collect();
        if self.knobs.announces {
            self.announce(self.slots[slot].master, &keys);
            for of in self.clients.iter_mut().filter(|of| !of.router.routes_by_slot()) {
                of.pending.iter_mut().for_each(|call| call.may_mistake_turn |= call.slot == slot);
            }
        }
    }

    fn assign(&mut self, slot: usize, to: usize, circle_ns: u64) {
        tell!(self, "s{slot} moves to m{to}, which knows that after {} ms", circle_ns / NS_PER_MS);
        let outdated_ns = self.rng.below(100 * NS_PER_MS);
        let its = &mut self.slots[slot];
        (its.former, its.master, its.visited) = (its.master, to, its.visited | 1 << to);
        (its.circles_until_ns, its.outdated_until_ns) = (self.now + circle_ns, self.now + outdated_ns);
        its.moved_ns = self.now;
        self.summary.moves += 1;
    }

    fn slots_of(&self, master: usize) -> Vec<usize> {
        (0..self.slots.len()).filter(|&slot| self.slots[slot].master == master).collect()
    }

    /// Whether a master has no part in a migration. No master fails until all clients know of several.
    fn may_fail(&self, master: usize) -> bool {
        let migrates = |to: usize, from: usize| master == to || master == from;
        self.is_healthy(master)
            && !self.slots.iter().any(|slot| slot.importer.is_some_and(|to| migrates(to, slot.master)))
            && self.clients.iter().all(|client| client.router.routes_by_slot() || client.has_ended)
    }

    fn begin_fault(&mut self, slot: usize) {
        let master = self.slots[slot].master;
        if self.now > self.knobs.changes_until_ns || !self.may_fail(master) {
            return;
        }
        self.summary.faults += 1;
        let until_ns = self.now + self.rng.spread(NS_PER_MS, FAULT_MAX_NS / 2);
        if self.knobs.slots[slot].kind == Kind::Fenced && self.rng.one_in(2) {
            self.advance_counter(slot);
            let at = self.now + self.rng.below(self.knobs.pause_ns);
            return self.at(at, Event::Change(Change::Fault(slot)));
        }
        self.masters[master].has_failed = true;
        match self.rng.below(8) {
            0 => {
                tell!(self, "m{master} hangs");
                self.masters[master].hangs_until_ns = until_ns;
            }
            1 => {
                tell!(self, "m{master} loses its connections");
                self.drop_connections(master);
            }
            2..=4 => self.restart(master, until_ns),
            _ => {
                tell!(self, "the replica of m{master} lags");
                self.masters[master].lags_until_ns = until_ns;
                for slot in self.slots_of(master) {
                    self.slots[slot].replica = self.slots[slot].data.clone();
                }
                let at = self.rng.between(self.now, until_ns - 1);
                return self.at(at, Event::Change(Change::Failover(master)));
            }
        }
        self.plan_moves_from(master, until_ns);
    }

    /// Slots often leave a master right after a fault, before its clients have connected again.
    fn plan_moves_from(&mut self, master: usize, from_ns: u64) {
        for slot in self.slots_of(master) {
            if !self.rng.one_in(3) {
                let at = from_ns + self.rng.spread(NS_PER_MS / 10, 200 * NS_PER_MS);
                self.at(at, Event::Change(Change::Move(slot)));
            }
        }
    }

    fn advance_counter(&mut self, slot: usize) {
        tell!(self, "the fencing counter of s{slot} jumps ahead");
        let (key, time_us) = ([b"{", &*self.slots[slot].names[0], b"}:redlock-fence"].concat(), self.time_us());
        let data = &mut self.slots[slot].data;
        let counter = match data.get(&key).map(|entry| &entry.value) {
            Some(Value::Text(text)) => String::from_utf8_lossy(text).parse().expect("a counter"),
            _ => 0,
        };
        data.put(&key, (time_us + COUNTER_JUMP_US).max(counter).to_string().as_bytes(), u64::MAX);
    }

    fn drop_connections(&mut self, master: usize) {
        for conn in 0..self.conns.len() {
            if self.conns[conn].server == self.current(master) {
                self.drop_at_server(conn);
            }
        }
    }

    /// The master loses its keys. Sometimes an operator gives its slots to another one while it is down.
    fn restart(&mut self, master: usize, until_ns: u64) {
        tell!(self, "m{master} crashes, and restarts at {}", until_ns / NS_PER_MS);
        self.drop_connections(master);
        let its = &mut self.masters[master];
        (its.run, its.is_promoted, its.down_until_ns, its.started_ns) = (its.run + 1, false, until_ns, Some(until_ns));
        for slot in self.slots_of(master) {
            self.replace_data(slot, Keyspace::default(), true);
            if let Some(to) = self.other_healthy_master(master).filter(|_| self.rng.one_in(3)) {
                self.assign(slot, to, 0);
            }
        }
    }

    /// The old master dies, or becomes a replica and keeps its connections.
    fn fail_over(&mut self, master: usize) {
        let is_dead = !self.rng.one_in(3);
        let until_ns = self.now + if is_dead { self.rng.spread(NS_PER_MS, FAULT_MAX_NS / 2) } else { 0 };
        tell!(self, "the replica of m{master} takes over at {}", until_ns / NS_PER_MS);
        if is_dead {
            self.drop_connections(master);
        }
        if self.knobs.reuses_addresses {
            let at = self.now + self.rng.spread(NS_PER_MS / 10, FAULT_MAX_NS / 2);
            self.at(at, Event::Change(Change::ReuseAddress(self.current(master))));
        }
        let its = &mut self.masters[master];
        its.formers.push(if is_dead { Former::Dead } else { Former::Replica });
        (its.run, its.is_promoted, its.started_ns) = (its.run + 1, true, None);
        (its.down_until_ns, its.lags_until_ns) = (until_ns, 0);
        for slot in self.slots_of(master) {
            let data = std::mem::take(&mut self.slots[slot].replica);
            self.replace_data(slot, data, !self.knobs.confirms);
        }
        self.plan_moves_from(master, until_ns);
    }

    /// A replica joins the other cluster with its id and its connections. A dead server is replaced, or comes back there.
    fn reuse_address(&mut self, server @ (master, failovers): Member) {
        let has_old_id = match self.former(server) {
            Some(Former::Replica) => true,
            Some(Former::Dead) => self.rng.one_in(3),
            Some(Former::Foreign { .. }) | None => return,
        };
        tell!(self, "another cluster answers at {server:?}, with the old id: {has_old_id}");
        self.masters[master].formers[failovers] = Former::Foreign { has_old_id };
    }

    /// A server is about to answer a refresh. Chance alone would hardly ever let it change clusters between a MOVED and that.
    pub(super) fn maybe_reuse_address(&mut self, server: Member) {
        if self.knobs.reuses_addresses && self.former(server).is_some() && self.rng.one_in(2) {
            self.reuse_address(server);
        }
    }

    fn replace_data(&mut self, slot: usize, data: Keyspace, is_loss: bool) {
        self.slots[slot].data = data;
        self.note_new_process(slot, is_loss);
    }
}
