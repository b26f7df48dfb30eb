//! The steps of the two clients, and the faults that may occur.

use std::fmt;

use redlock::core::config::{Config, RestartGuard};

use super::world::NODES;
use crate::kinds::Wanted;

/// The TTL of every lease in milliseconds.
pub const TTL_MS: u64 = 300;

/// How long a client waits for a lock, in milliseconds: longer than the key of a crashed holder lasts.
pub const WAIT_MS: u64 = 500;

const SHARED: Wanted = Wanted { is_shared: true, ..Wanted::PLAIN };
const SEVERAL: Wanted = Wanted { names: 0b11, ..Wanted::PLAIN };
const SECOND: Wanted = Wanted { names: 0b10, ..Wanted::PLAIN };
const LIMITED: Wanted = Wanted { limit: 2, ..Wanted::PLAIN };
const RESTING: Wanted = Wanted { min_hold_ms: 100, ..Wanted::PLAIN };

/// The next step of a client. After a failed lock, only a retry is possible.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Act {
    /// One attempt.
    Lock,
    /// Another attempt, if the previous one failed.
    Retry,
    /// Wait for the holder with at most two attempts.
    Wait,
    Extend,
    Unlock,
    /// Find out who holds the lock.
    Inspect,
    /// Another thread begins to lock a name that nobody else wants, and leaves it to expire.
    LockAside,
    /// Another thread begins to extend the lease.
    ExtendAside,
}

/// The single fault of a run, which may occur at any moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trouble {
    Nothing,
    /// A connection is reset. All, some or none of the requests in flight are executed, and replies are lost.
    Reset,
    /// A node restarts without its data.
    Restart,
}

#[derive(Debug, Clone, Copy)]
pub struct Scenario {
    pub scripts: [&'static [Act]; 2],
    /// What each client locks.
    pub wanted: [Wanted; 2],
    pub trouble: Trouble,
    /// How often time passes although other events are possible.
    pub jumps: u8,
    pub fence: bool,
    pub guard: RestartGuard,
    /// The nodes announce changes to waiting clients.
    pub pushes: bool,
    /// Waiting clients queue for the lock.
    pub queue: bool,
    /// The first client already holds the lock on all nodes.
    pub held: bool,
    /// The second client is not connected yet.
    pub newcomer: bool,
    /// Somebody else has the lock on the first two nodes for the whole run.
    pub has_third: bool,
    /// On this many nodes, clients wait for a replica, which always confirms.
    pub replicated: usize,
}

impl Scenario {
    pub const fn new(first: &'static [Act], second: &'static [Act]) -> Scenario {
        Scenario {
            scripts: [first, second],
            wanted: [Wanted::PLAIN; 2],
            trouble: Trouble::Nothing,
            jumps: 0,
            fence: false,
            guard: RestartGuard::Seen,
            pushes: false,
            queue: false,
            held: false,
            newcomer: false,
            has_third: false,
            replicated: 0,
        }
    }

    /// Creates a scenario in which the first client holds the lock at the start.
    pub const fn held(first: &'static [Act], second: &'static [Act]) -> Scenario {
        Scenario { held: true, ..Scenario::new(first, second) }
    }

    const fn jumps(self, jumps: u8) -> Scenario {
        Scenario { jumps, ..self }
    }

    const fn of(self, first: Wanted, second: Wanted) -> Scenario {
        Scenario { wanted: [first, second], ..self }
    }

    /// The clients want the only slot that a third one has left them.
    const fn beside_third(self) -> Scenario {
        Scenario { has_third: true, ..self.of(LIMITED, LIMITED) }
    }

    pub const fn fenced(self) -> Scenario {
        Scenario { fence: true, ..self }
    }

    const fn replicated(self, replicated: usize) -> Scenario {
        Scenario { replicated, ..self }
    }

    const fn pushed(self) -> Scenario {
        Scenario { pushes: true, ..self }
    }

    /// With a queue, which requires pushes.
    const fn queued(self) -> Scenario {
        Scenario { pushes: true, queue: true, ..self }
    }

    pub const fn with(self, trouble: Trouble) -> Scenario {
        Scenario { trouble, ..self }
    }

    pub const fn newcomer(self, guard: RestartGuard) -> Scenario {
        Scenario { newcomer: true, guard, ..self }
    }

    /// The nodes on which the fault may occur. While all nodes are equivalent, the first one represents them all.
    pub fn troubled(&self) -> &'static [usize] {
        match self.trouble {
            Trouble::Nothing => &[],
            _ if self.are_nodes_alike() => &[0],
            _ => &[0, 1, 2],
        }
    }

    /// Whether the nodes are equivalent. They are not if a client waits, because it asks one of them first.
    pub fn are_nodes_alike(&self) -> bool {
        !self.has_third
            && matches!(self.replicated, 0 | NODES)
            && !self.scripts.iter().any(|script| script.contains(&Act::Wait))
    }

    pub fn config(&self) -> Config {
        Config { restart_guard: self.guard, max_ttl_ms: Some(TTL_MS), queue: self.queue, ..Config::new(NODES) }
            .with_min_replicas(&[1; NODES][..self.replicated])
    }
}

/// Both of them.
const TROUBLES: [Trouble; 2] = [Trouble::Reset, Trouble::Restart];

/// Scenarios that take a few seconds, even in an unoptimised build.
pub fn small() -> Vec<Scenario> {
    use Act::{Extend, Lock, Unlock, Wait};
    vec![
        Scenario::new(&[Lock], &[Lock]),
        Scenario::new(&[Lock], &[Lock]).with(Trouble::Reset),
        Scenario::new(&[Lock, Unlock], &[Lock]),
        Scenario::new(&[Lock, Extend], &[Lock]),
        Scenario::new(&[Lock, Unlock], &[Lock]).fenced(),
        Scenario::new(&[Lock, Unlock], &[Wait]),
        Scenario::held(&[], &[Lock, Unlock]).jumps(1).with(Trouble::Reset),
        Scenario::held(&[], &[Lock]).jumps(2),
        Scenario::held(&[Extend], &[]).jumps(2),
        Scenario::held(&[], &[Wait]).jumps(1),
        Scenario::new(&[Lock], &[Lock]).of(SHARED, Wanted::PLAIN),
        Scenario::held(&[Unlock], &[Lock]).of(SHARED, Wanted::PLAIN),
        Scenario::new(&[Lock], &[Lock]).of(SEVERAL, SECOND),
        Scenario::new(&[Lock], &[Lock]).beside_third(),
        Scenario::held(&[Unlock], &[Lock]).of(RESTING, Wanted::PLAIN),
    ]
}

/// Scenarios that take longer.
pub fn large() -> Vec<Scenario> {
    use Act::{Extend, ExtendAside, Lock, LockAside, Retry, Unlock, Wait};
    let mut large = vec![
        Scenario::new(&[Lock, Unlock], &[Lock, Unlock]),
        Scenario::new(&[Lock], &[Lock]).with(Trouble::Restart),
        Scenario::new(&[Lock], &[Lock]).newcomer(RestartGuard::Strict).with(Trouble::Restart),
        Scenario::held(&[Unlock], &[Wait]).pushed(),
        Scenario::held(&[], &[Wait]).pushed().jumps(1),
        Scenario::held(&[Unlock], &[Wait]).queued(),
        Scenario::held(&[], &[Lock, Unlock]).jumps(1).with(Trouble::Restart),
        Scenario::held(&[Unlock], &[Lock]).jumps(1),
        Scenario::held(&[Unlock], &[Lock]).fenced().jumps(1),
        Scenario::new(&[Lock, Unlock], &[Lock, Retry]).fenced(),
        Scenario::held(&[Extend], &[Lock]).jumps(1),
        Scenario::held(&[Extend, Unlock], &[]).jumps(2),
        Scenario::new(&[], &[Lock, Extend]).jumps(2),
        Scenario::held(&[], &[Lock]).jumps(2).with(Trouble::Reset),
        Scenario::held(&[], &[Wait]).jumps(1).with(Trouble::Reset),
        Scenario::held(&[], &[Wait]).with(Trouble::Restart),
        Scenario::held(&[Extend], &[Wait]).of(SHARED, Wanted::PLAIN).jumps(1),
        Scenario::held(&[Unlock], &[Wait]).of(SEVERAL, SECOND),
        Scenario::held(&[Unlock], &[Lock]).of(RESTING, Wanted::PLAIN).jumps(1),
        Scenario::held(&[LockAside, LockAside, Unlock], &[]).replicated(2),
        Scenario::held(&[LockAside, ExtendAside, Unlock], &[]).replicated(2),
        Scenario::held(&[LockAside, LockAside, Unlock], &[]).replicated(1).with(Trouble::Reset),
        Scenario::held(&[LockAside, LockAside, Unlock], &[Lock]).replicated(1),
    ];
    for trouble in TROUBLES {
        large.extend([
            Scenario::new(&[Lock, Unlock], &[Lock]).with(trouble),
            Scenario::new(&[Lock, Extend], &[Lock]).with(trouble),
            Scenario::new(&[Lock, Unlock], &[Lock]).fenced().with(trouble),
            Scenario::held(&[], &[Lock]).fenced().jumps(1).with(trouble),
            Scenario::held(&[Extend], &[]).jumps(2).with(trouble),
            Scenario::held(&[Unlock], &[Wait]).with(trouble),
            Scenario::held(&[], &[Wait]).pushed().with(trouble),
        ]);
    }
    // The largest one is last, because one of the threads starts there.
    large.push(Scenario::new(&[Lock], &[Lock]).jumps(1));
    large
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let acts = |script: &[Act]| match script {
            [] => "nothing".to_owned(),
            acts => acts.iter().map(|act| format!("{act:?}").to_lowercase()).collect::<Vec<_>>().join(", "),
        };
        let holder = if self.held { "holder: " } else { "" };
        write!(f, "{holder}{} | {}", acts(self.scripts[0]), acts(self.scripts[1]))?;
        if self.wanted != [Wanted::PLAIN; 2] {
            write!(f, "; {} | {}", self.wanted[0], self.wanted[1])?;
        }
        match self.trouble {
            Trouble::Nothing => {}
            Trouble::Reset => f.write_str("; a reset")?,
            Trouble::Restart => f.write_str("; a restart")?,
        }
        match self.jumps {
            0 => {}
            1 => f.write_str("; time passes once")?,
            times => write!(f, "; time passes {times} times")?,
        }
        for (is, what) in [
            (self.fence, "fenced"),
            (self.pushes && !self.queue, "pushes"),
            (self.queue, "queue"),
            (self.newcomer, "newcomer"),
            (self.replicated > 0, "replicas"),
        ] {
            if is {
                write!(f, "; {what}")?;
            }
        }
        if self.guard == RestartGuard::Seen { Ok(()) } else { write!(f, "; guard {:?}", self.guard) }
    }
}
