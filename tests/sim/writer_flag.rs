//! A waiting writer keeps new readers out, although the readers that it has found outlast its flag several times.
//!
//! In each round, all clients take read locks. The first client then waits as a writer, and the others queue behind it.
//! The last client keeps trying to get in as a reader.

use redlock::core::operation::LockParams;
use redlock::core::time::NS_PER_MS;

use crate::client::{Asked, Pending};
use crate::kinds::{Kinds, Wanted};
use crate::knobs::Knobs;
use crate::workloads::Workload;
use crate::world::World;

const PRIORITY: &str = "a waiting writer keeps new readers out";

/// The threads act at this interval.
const TICK_NS: u64 = 100 * NS_PER_MS;
const ROUND_TICKS: u64 = 120;
/// The first round is left out, because a client that is still connecting cannot queue.
const ROUNDS: u64 = 3;
/// The tick of a round at which the first writer asks. The others follow from twice that on.
const WRITER_TICK: u64 = 10;
/// The tick at which the last readers release their locks, before the TTL is over.
const LAST_TICK: u64 = 85;
/// A writer has set its flag after this time.
const FLAGGING_NS: u64 = 200 * NS_PER_MS;

/// The first thread of each client writes, and the last one is a new reader. Those between are slow readers.
const WRITER: usize = 0;
const NEW_READER: usize = 3;

const READING: Wanted = Wanted { is_shared: true, ..Wanted::PLAIN };

impl Knobs {
    pub fn choose_slow_readers(&mut self) {
        (self.workload, self.kinds) = (Workload::SlowReaders, Kinds::Shared);
        self.stormy_ns = (ROUNDS + 1) * ROUND_TICKS * TICK_NS;
        self.clients.iter_mut().for_each(|client| client.workers = NEW_READER + 1);
    }
}

impl World {
    /// When a thread of this workload goes on.
    pub fn next_tick_ns(&mut self) -> u64 {
        (self.now / TICK_NS + 1) * TICK_NS + self.rng.below(5 * NS_PER_MS)
    }

    /// A thread of this workload performs its next step.
    pub fn read_or_write(&mut self, client: usize, worker: usize) {
        let (round, tick) = (self.now / TICK_NS / ROUND_TICKS, self.now / TICK_NS % ROUND_TICKS);
        let is_slow = !matches!(worker, WRITER | NEW_READER);
        let is_last_client = client + 1 == self.clients.len();

        match self.clients[client].workers[worker].claim {
            Some(claim) if self.clients[client].claims[claim].is_let_go => self.give_back(client, worker, claim),
            Some(claim) if !is_slow || tick >= LAST_TICK || self.rng.one_in(50) => {
                self.call(client, worker, Asked::Unlock { claim }, None)
            }
            None if round > ROUNDS => {}
            None if round == 0 => self.act_later(client, worker, 0, 0),
            None if is_slow && tick == 0 => self.ask_for(client, worker, READING, Some(0)),
            None if worker == NEW_READER && is_last_client && tick < LAST_TICK && self.rng.one_in(2) => {
                self.ask_for(client, worker, READING, Some(0))
            }
            None if worker == WRITER && client == 0 && tick == WRITER_TICK => {
                self.ask_for(client, worker, Wanted::PLAIN, None)
            }
            None if worker == WRITER && client > 0 && tick == 2 * WRITER_TICK + client as u64 => {
                let wanted = Wanted { min_hold_ms: self.rng.pick(&[0, 100]), ..Wanted::PLAIN };
                let wait_ms = self.rng.one_in(2).then(|| self.rng.between(1_000, 5_000));
                self.ask_for(client, worker, wanted, wait_ms);
            }
            _ => self.act_later(client, worker, 0, 0),
        }
    }

    fn ask_for(&mut self, client: usize, worker: usize, wanted: Wanted, wait_ms: Option<u64>) {
        let params = LockParams { claim: wanted.claim(false), wait_ms, ..self.job() };
        self.call(client, worker, Asked::Lock { wanted, own_token: false }, Some(params));
    }

    /// A call has got a read lock.
    pub fn check_new_reader(&mut self, client: usize, reader: &Pending) {
        if self.knobs.workload != Workload::SlowReaders {
            return;
        }
        let is_writer = |pending: &&Pending| pending.worker == WRITER && pending.wants(0);
        let Some(writer) = self.clients[0].pending.iter().find(is_writer) else { return };
        let waited_ns = reader.submitted_ns.saturating_sub(writer.submitted_ns);
        if waited_ns > FLAGGING_NS {
            self.fail(PRIORITY, format!("c{client} gets in although c0 has waited for {} ms", waited_ns / NS_PER_MS));
        }
    }
}
