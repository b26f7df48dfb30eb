//! A second world: clients whose only node is a cluster of several masters. They run the library's [`Router`] while hash
//! slots move and masters fail.
//!
//! It shares the servers' commands and the runner with the first world. It leaves out what a single machine handles alone,
//! such as wrong clocks and refusals. `host.rs`, `dialer.rs` and `work.rs` implement the clients, `masters.rs` and `members.rs`
//! the servers, `changes.rs` the moves and faults, and `checks.rs` and `results.rs` the conditions that must hold.
//!
//! [`Router`]: redlock::core::router::Router

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use redlock::core::time::{NS_PER_MS, Now};

use self::changes::Change;
use self::checks::{Holder, TokenHistory};
use self::client::Client;
pub use self::knobs::Knobs;
use self::masters::{Conn, Master, Slot};
use crate::rng::{Rng, TokenId};
use crate::world::{Summary, Violation, tell};

mod changes;
mod checks;
mod client;
mod cost;
mod dialer;
mod host;
mod knobs;
mod masters;
mod members;
mod results;
mod work;

/// The seeds from this one on belong to this world.
pub const FIRST_SEED: u64 = 1_000_000_000;

/// What the clients' clocks show at the start.
const UPTIME_NS: u64 = 1_000_000 * NS_PER_MS;

/// Everything must have come to rest within this time after the last call has begun.
const REST_NS: u64 = 60_000 * NS_PER_MS;

const EVENTS_MAX: u64 = 200_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    /// The server may execute requests of this connection.
    Serve(usize),
    /// The client may read from this connection.
    Read(usize),
    /// A request that was answered with ASK reaches the importer.
    Import(usize),
    /// The client's next deadline has passed.
    Wake(usize),
    /// A thread of a client performs its next step.
    Act(usize, usize),
    /// The client cancels the call with this number, unless it has ended.
    Cancel(usize, u64),
    /// The client begins to close its handle, or looks whether it must go on waiting.
    Close(usize),
    Change(Change),
    Audit,
}

pub struct World {
    now: u64,
    rng: Rng,
    knobs: Knobs,
    masters: Vec<Master>,
    slots: Vec<Slot>,
    clients: Vec<Client>,
    conns: Vec<Conn>,
    holders: Vec<Holder>,
    /// By slot, client and count of the token.
    histories: BTreeMap<(usize, usize, usize), TokenHistory>,
    pub summary: Summary,
    pub violation: Option<Violation>,
    is_told: bool,
    heap: BinaryHeap<Reverse<(u64, u64, Event)>>,
    order: u64,
}

impl World {
    pub fn new(seed: u64, is_told: bool) -> World {
        let mut rng = Rng::new(seed);
        let knobs = Knobs::new(&mut rng);
        World {
            now: 0,
            masters: (0..knobs.masters).map(|_| Master::default()).collect(),
            slots: knobs.slots.iter().enumerate().map(|(at, its)| Slot::new(at, its)).collect(),
            clients: (0..knobs.clients).map(|client| Client::new(client, &knobs, Rng::new(rng.bits()))).collect(),
            conns: Vec::new(),
            holders: Vec::new(),
            histories: BTreeMap::new(),
            summary: Summary::default(),
            violation: None,
            is_told,
            heap: BinaryHeap::new(),
            order: 0,
            rng,
            knobs,
        }
    }

    /// Runs the schedule to its end.
    pub fn run(&mut self) {
        tell!(self, "{:#?}", self.knobs);
        self.plan_work();
        self.plan_changes();
        self.at(0, Event::Audit);
        while let Some(Reverse((at, _, event))) = self.heap.pop() {
            self.now = at;
            self.happen(event);
            self.summary.events += 1;
            if self.summary.events > EVENTS_MAX || self.now > self.knobs.busy_ns + REST_NS {
                self.fail("comes to rest", format!("{} events", self.summary.events));
            }
            if self.violation.is_some() {
                return;
            }
        }
        self.summary.virtual_ns = self.now;
        self.check_rest();
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Serve(conn) => self.serve(conn),
            Event::Read(conn) => self.read(conn),
            Event::Import(conn) => self.import(conn),
            Event::Wake(client) => self.wake(client),
            Event::Act(client, worker) => self.act(client, worker),
            Event::Cancel(client, number) => self.cancel(client, number),
            Event::Close(client) => self.close(client),
            Event::Change(change) => self.change(change),
            Event::Audit => self.audit(),
        }
    }

    fn at(&mut self, at: u64, event: Event) {
        self.order += 1;
        self.heap.push(Reverse((at.max(self.now), self.order, event)));
    }

    /// What the clients' clocks show.
    fn clocks(&self) -> Now {
        Now { mono_ns: UPTIME_NS + self.now, lease_ns: UPTIME_NS + self.now }
    }

    fn history(&mut self, slot: usize, token: TokenId) -> &mut TokenHistory {
        self.histories.entry((slot, token.client, token.count)).or_default()
    }

    fn note(&self, line: String) {
        println!("{:>12.3}  {line}", self.now as f64 / NS_PER_MS as f64);
    }

    fn fail(&mut self, invariant: &'static str, detail: String) {
        tell!(self, "VIOLATION of '{invariant}': {detail}");
        self.violation.get_or_insert(Violation { invariant, detail });
    }
}
