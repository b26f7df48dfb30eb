//! Programs with particular habits, on the network of an ordinary day (`harmless.rs`). `busy.rs` checks what they are told.

use redlock::core::config::{Patience, RestartGuard};
use redlock::core::operation::{Completion, LeaseId, LockParams, LossNotice, OpId, Operation};
use redlock::core::report::Failure;
use redlock::core::time::NS_PER_MS;

use crate::client::{Asked, Worker};
use crate::kinds::{Kinds, Wanted};
use crate::knobs::{Fault, Knobs, minority};
use crate::node::Remains;
use crate::rng::Rng;
use crate::world::{Event, World};

const SECOND_NS: u64 = 1_000 * NS_PER_MS;
/// A scheduled job starts at this interval.
const ROUND_S: u64 = 5;
const ROUNDS: u64 = 40;
/// Only one of this many rounds has a job if the program sleeps in between, which is for more than a minute.
const SLEEPY_ROUNDS: u64 = 14;
/// The TTL of the jobs that are granted too late.
const LATE_TTL_MS: u64 = 10;
/// More than a client remembers.
const INNER_LOCKS: u32 = 10;
/// The beginning of the names that only one thread ever wants. They are no resources, so the checks ignore them.
pub const INNER_PREFIX: &str = "inner/";

/// What the threads of a schedule do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Workload {
    /// A bit of everything (`work.rs`).
    Mixed,
    /// The same, with waits that are shorter than a slow moment.
    Hurried,
    /// All clients try a lock at the same moment, each from its own zone, and none waits.
    Cron,
    /// One client sleeps for more than a minute between its jobs, and then finds that servers have stalled.
    Sleepy,
    /// The same jobs as in `Cron`, on a single server that restarts without its data from time to time. A second
    /// thread of the holder's client is refused the lock.
    Restarts,
    /// The same jobs, but with a wait, on a single server that is loading or busy from time to time. The first
    /// client watches its leases.
    Refusals,
    /// One client runs the jobs of `Cron`, from so far away that every grant arrives after its TTL.
    Late,
    /// The first client takes one lock again and again, and many other locks inside.
    Nested,
    /// Writers wait for readers that take several seconds (`writer_flag.rs`).
    SlowReaders,
}

/// The lock that a thread takes inside another.
#[derive(Debug, Clone, Copy, Default)]
pub struct Inner {
    /// How many the thread has begun to take.
    count: u32,
    op: Option<OpId>,
    lease: Option<LeaseId>,
    is_released: bool,
}

impl Knobs {
    /// Gives the clients of a harmless schedule another workload.
    pub fn choose_workload(&mut self, rng: &mut Rng) {
        use Workload::*;
        self.workload = rng.pick(&[Hurried, Hurried, Cron, Cron, Sleepy, Nested]);
        if self.workload == Hurried {
            return self.waits_ms = [20, 400];
        }
        (self.kinds, self.resources) = (Kinds::Plain, 1);
        if self.workload != Cron || rng.one_in(2) {
            (self.tail_one_in, self.fault_count) = (0, 0);
        }
        for client in &mut self.clients {
            (client.workers, client.rounds, client.starts_ns, client.distance_ns) = (1, 3, 0, 0);
        }
        if self.workload == Nested && rng.one_in(3) {
            return self.choose_slow_readers();
        }
        if self.workload == Nested {
            self.clients.iter_mut().skip(1).for_each(|client| client.distance_ns = 5 * NS_PER_MS);
            let first = &mut self.clients[0];
            (first.workers, first.rounds, first.is_blocking) = (rng.pick(&[1, 2]), 40, false);
            return self.inner_hold_ns = rng.pick(&[0, 10 * NS_PER_MS]);
        }
        self.stormy_ns = (ROUNDS + 1) * ROUND_S * SECOND_NS;
        if self.node_count == 1 && !self.confirms && rng.one_in(2) {
            (self.workload, self.is_harmless) = (Restarts, false);
            self.clients.iter_mut().for_each(|client| client.workers = 2);
            self.clients[0].config.restart_guard = rng.pick(&[RestartGuard::Auto, RestartGuard::Seen]);
            return (self.faults, self.fault_count) = (vec![Fault::RestartEmpty], 10);
        }
        if self.workload == Sleepy && self.node_count == 1 && !self.confirms && rng.one_in(2) {
            (self.workload, self.is_harmless, self.fault_ns) = (Refusals, false, [SECOND_NS / 2, 2 * SECOND_NS]);
            self.clients[0].is_blocking = false;
            return (self.faults, self.fault_count) = (vec![Fault::Mood], 10);
        }
        if self.workload == Sleepy && !self.confirms && rng.one_in(4) {
            (self.workload, self.is_harmless) = (Late, false);
            self.clients[0].distance_ns = LATE_TTL_MS * NS_PER_MS;
            self.clients[0].patience = rng.pick(&[Patience::None, Patience::Full]);
            return self.clients.truncate(1);
        }
        if self.workload == Sleepy {
            // The stalls last longer than a call waits, but end before any connection would be abandoned.
            (self.is_harmless, self.fault_ns) = (false, [1_100 * NS_PER_MS, 1_800 * NS_PER_MS]);
            return self.clients.truncate(1);
        }
        self.zone_ns = rng.pick(&[1, 2, 10, 30]) * NS_PER_MS;
        let has_mutes = self.fault_count == 0 && rng.one_in(3);
        self.mutes = minority(rng, self.node_count, has_mutes);
    }

    /// How much longer than usual a message between this client and this node takes.
    pub fn distance_ns(&self, client: usize, node: usize) -> u64 {
        let zones = (node + self.node_count - client % self.node_count) % self.node_count;
        let between_ns = if zones == 0 { 0 } else { self.zone_ns * (9 + zones as u64) / 10 };
        self.clients[client].distance_ns + between_ns
    }
}

/// The round of a scheduled job to which this moment belongs, and the second within it.
pub fn round_of(now_ns: u64) -> (u64, u64) {
    (now_ns / SECOND_NS / ROUND_S, now_ns / SECOND_NS % ROUND_S)
}

impl World {
    /// When a thread goes on, if its workload has a timetable.
    pub fn next_step_ns(&mut self, client: usize, worker: usize) -> Option<u64> {
        match self.knobs.workload {
            Workload::Mixed | Workload::Hurried => None,
            Workload::Cron | Workload::Sleepy | Workload::Restarts | Workload::Refusals | Workload::Late => {
                Some((self.now / SECOND_NS + 1) * SECOND_NS)
            }
            Workload::SlowReaders => Some(self.next_tick_ns()),
            Workload::Nested if client == 0 || self.clients[client].workers[worker].claim.is_some() => Some(self.now),
            Workload::Nested => Some(self.now + self.rng.below(500 * NS_PER_MS)),
        }
    }

    /// A thread with a timetable performs its next step.
    pub fn act_by_timetable(&mut self, client: usize, worker: usize) {
        let Worker { claim, rounds_left, .. } = self.clients[client].workers[worker];
        let (is_nested, (round, second)) = (self.knobs.workload == Workload::Nested, round_of(self.now));
        if self.knobs.workload == Workload::Refusals && client == 0 {
            // A holder that has forgotten to repeat its read has no deadline at which that would show.
            self.check_repeated_reads(client);
        }
        match claim {
            // A client that is still connecting cannot queue.
            _ if is_nested && round == 0 => {
                self.at(self.now + ROUND_S * SECOND_NS, Event::Act(client as u8, worker as u8))
            }
            Some(at) if self.clients[client].claims[at].is_let_go => self.give_back(client, worker, at),
            Some(_) if is_nested && client == 0 && self.works_inside(worker) => {}
            Some(claim) if is_nested || second >= 3 => {
                // Some releases reach only the next server process, which still has the key.
                if self.knobs.workload == Workload::Restarts && self.rng.one_in(10) {
                    self.stop_node(0, Remains::All);
                }
                self.call(client, worker, Asked::Unlock { claim }, None);
            }
            None if is_nested && rounds_left > 0 => {
                self.clients[client].workers[worker].rounds_left -= 1;
                self.call(client, worker, LOCK, Some(LockParams { wait_ms: None, ..self.job() }));
            }
            None if is_nested || round > ROUNDS => {}
            None if worker > 0 && second == 2 && self.clients[client].workers[0].claim.is_some() => {
                self.call(client, worker, LOCK, Some(self.job()));
            }
            None if worker == 0 && round > 0 && self.starts_job(client, round, second) => {}
            _ => self.act_later(client, worker, 0, 0),
        }
    }

    pub fn job(&self) -> LockParams {
        LockParams {
            claim: Wanted::PLAIN.claim(false),
            ttl_ms: if self.knobs.workload == Workload::Late { LATE_TTL_MS } else { self.knobs.ttls_ms[1] },
            wait_ms: Some(0),
            retries: None,
            token: None,
            is_token_new: false,
            explain: false,
            auto_extend: false,
            max_hold_ms: None,
            notice: LossNotice::Never,
            fence: false,
        }
    }

    /// Calls for the lock of a scheduled job if it is time. In each round, one client also comes two seconds late.
    fn starts_job(&mut self, client: usize, round: u64, second: u64) -> bool {
        let (mut params, mut asked) = (LockParams { explain: self.rng.one_in(2), ..self.job() }, LOCK);
        if self.knobs.workload == Workload::Sleepy {
            if second > 0 || !round.is_multiple_of(SLEEPY_ROUNDS) {
                return false;
            }
            for node in 0..self.nodes.len() {
                if !self.rng.one_in(4) {
                    self.pause_node(node);
                }
            }
            params.wait_ms = Some(self.rng.pick(&[0, 500, 5_000]));
            if self.rng.one_in(2) {
                let token = self.clients[client].chance.fresh();
                self.clients[client].fate(token).is_chosen = true;
                (params.token, asked) = (Some(token.bytes()), Asked::Lock { wanted: Wanted::PLAIN, own_token: true });
            }
        } else if second == 0 && self.knobs.workload == Workload::Refusals {
            params.wait_ms = Some(2_500);
            params.notice = if client == 0 { LossNotice::AtOnce } else { LossNotice::Never };
        } else if second == 0 {
            params.retries = round.is_multiple_of(10).then_some(round / 10 % 2);
        } else if second != 2 || round as usize % self.clients.len() != client {
            return false;
        }
        self.call(client, 0, asked, Some(params));
        true
    }

    /// A thread of the first client takes or releases an inner lock. Returns false if it has had all of this turn.
    fn works_inside(&mut self, worker: usize) -> bool {
        let (job, of) = (self.job(), &mut self.clients[0]);
        let (now, turn) = (of.now(self.now), of.workers[worker].rounds_left);
        let inner = &mut of.workers[worker].inner;
        if let Some(lease) = inner.lease.take_if(|_| inner.is_released) {
            of.machine.free_lease(|| now, lease);
        }
        inner.is_released = inner.lease.is_some();
        let operation = match inner.lease {
            Some(lease) => Operation::Unlock { lease },
            None if inner.count == INNER_LOCKS => {
                *inner = Inner::default();
                return false;
            }
            None => {
                inner.count += 1;
                let name = format!("{INNER_PREFIX}{worker}/{turn}/{}", inner.count);
                Operation::Lock(LockParams { claim: name.as_bytes().into(), ..job })
            }
        };
        self.clients[0].workers[worker].inner.op = Some(self.submit(0, operation));
        self.settle(0);
        self.leave(0);
        true
    }

    /// An operation has ended. Returns whether it concerned an inner lock.
    pub fn ends_inside(&mut self, client: usize, op: OpId, result: &Result<Completion, Failure>) -> bool {
        let workers = &mut self.clients[client].workers;
        let Some(worker) = workers.iter().position(|worker| worker.inner.op == Some(op)) else { return false };
        let mut hold_ns = 0;
        if let Ok(Completion::Locked { lease, .. }) = result {
            (workers[worker].inner.lease, hold_ns) = (Some(*lease), self.knobs.inner_hold_ns);
        }
        self.at(self.now + hold_ns, Event::Act(client as u8, worker as u8));
        true
    }
}

const LOCK: Asked = Asked::Lock { wanted: Wanted::PLAIN, own_token: false };
