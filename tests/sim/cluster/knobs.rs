//! The parameters of one schedule, which its seed determines.

use redlock::core::config::{Config, Patience, RestartGuard};
use redlock::core::time::NS_PER_MS;

use crate::rng::Rng;

/// The restart guard applies a longer TTL only to the names with which it was used.
pub const ORDINARY_TTL_MAX_MS: u64 = 5_000;

/// Every lock is sometimes taken with this TTL instead of its own.
pub const SHORT_TTL_MS: u64 = 1_000;

/// What happens besides the moves of slots.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scenario {
    /// Nothing.
    Moves,
    /// All clients wait for one lock, without a limit.
    Queue,
    /// Masters restart, fail over, hang, or lose their connections.
    Faults,
    /// Two masters redirect a slot to each other for seconds.
    Circle,
}

/// How the names of a slot are locked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Plain,
    /// A plain lock whose name has a `}` but no hash tag, so that it has no queue.
    Odd,
    Fenced,
    ReadWrite,
    Semaphore,
    /// Two names, which are locked together or alone.
    Multi,
    MinHold,
}

#[derive(Debug, Clone)]
pub struct SlotKnobs {
    pub kind: Kind,
    pub ttl_ms: u64,
    /// Its master at the start.
    pub master: usize,
}

#[derive(Debug, Clone)]
pub struct Knobs {
    pub scenario: Scenario,
    /// Some may have no slots at first.
    pub masters: usize,
    /// For each master, whether it has a slot without locks, which never moves. The others can lose their last slot.
    pub has_fixed_slot: Vec<bool>,
    pub slots: Vec<SlotKnobs>,
    pub clients: usize,
    pub workers: usize,
    pub guard: RestartGuard,
    pub patience: Patience,
    /// The clients have `min_replicas`.
    pub confirms: bool,
    /// Some migrations take a while, and answer ASK meanwhile. The others are atomic.
    pub asks: bool,
    /// A master that gives keys away notifies those who track them.
    pub announces: bool,
    /// After a failover, another cluster answers at the former address.
    pub reuses_addresses: bool,
    /// The minimum time between two refreshes on one link, unless they are urgent.
    pub refresh_interval_ns: u64,
    /// Callers often choose their tokens.
    pub chooses: bool,
    pub closes: bool,
    /// Threads often hold a lock for longer than its TTL.
    pub holds_long: bool,
    /// The usual time of a message, and how many messages take much longer.
    pub delay_ns: u64,
    pub tail_one_in: u64,
    /// The longest time between two steps of a thread.
    pub pause_ns: u64,
    pub moves: u64,
    /// Moves and faults begin only until then.
    pub changes_until_ns: u64,
    /// Locks are requested only until then.
    pub busy_ns: u64,
}

impl Knobs {
    pub fn new(rng: &mut Rng) -> Knobs {
        use Kind::{Fenced, MinHold, Multi, Odd, Plain, ReadWrite, Semaphore};
        use Scenario::{Circle, Faults, Moves, Queue};
        let scenario = rng.pick(&[Moves, Moves, Moves, Queue, Faults, Faults, Faults, Circle]);
        let masters = 2 + rng.index(3);
        let kinds = [Plain, Fenced, Plain, Fenced, Odd, ReadWrite, Semaphore, Multi, MinHold];
        let (kinds, slots) = if scenario == Queue { (&kinds[..2], 1) } else { (&kinds[..], 1 + rng.index(4)) };
        let slot = |_| SlotKnobs {
            kind: rng.pick(kinds),
            ttl_ms: rng.pick(&[SHORT_TTL_MS, 2_500, 10_000]),
            master: rng.index(masters),
        };
        let slots: Vec<SlotKnobs> = (0..slots).map(slot).collect();
        // A client that knows of one master tries to queue for an odd name, and simulated servers have no CROSSSLOT.
        let fixed_at_least = if slots.iter().any(|slot| slot.kind == Kind::Odd) { 2 } else { 1 };
        let changes_until_ns = rng.between(300, 1_500) * NS_PER_MS;
        let after_ms = match scenario {
            Moves | Queue => 100,
            Faults => 2_500,
            Circle => 4_000,
        };
        Knobs {
            scenario,
            masters,
            has_fixed_slot: (0..masters).map(|master| master < fixed_at_least || rng.one_in(2)).collect(),
            slots,
            clients: if scenario == Queue { 3 + rng.index(3) } else { 1 + rng.index(3) },
            workers: if scenario == Queue { 1 } else { 1 + rng.index(3) },
            guard: rng.pick(&[RestartGuard::Auto, RestartGuard::Auto, RestartGuard::Seen, RestartGuard::Strict]),
            patience: rng.pick(&[Patience::Full, Patience::Full, Patience::None]),
            confirms: rng.one_in(3),
            asks: rng.one_in(2),
            announces: !rng.one_in(4),
            reuses_addresses: rng.one_in(2),
            refresh_interval_ns: rng.pick(&[0, 1_000]) * NS_PER_MS,
            chooses: rng.one_in(3),
            closes: rng.one_in(3),
            delay_ns: rng.spread(NS_PER_MS / 5, 3 * NS_PER_MS),
            tail_one_in: rng.pick(&[0, 10, 50]),
            pause_ns: rng.pick(&[20, 100, 600]) * NS_PER_MS,
            moves: rng.spread(2, 40),
            changes_until_ns,
            holds_long: scenario != Queue && rng.one_in(4),
            busy_ns: changes_until_ns + after_ms * NS_PER_MS,
        }
    }

    pub fn config(&self) -> Config {
        let longest_ms = self.slots.iter().map(|slot| slot.ttl_ms).max();
        let max_ttl_ms = longest_ms.filter(|_| self.guard == RestartGuard::Strict);
        Config { restart_guard: self.guard, max_ttl_ms, ..Config::new(1) }.with_min_replicas(&[self.confirms.into()])
    }
}
