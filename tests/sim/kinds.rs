//! The kinds of locks: several names at once, shared, at most K holders, once per interval.

use std::fmt;

use redlock::core::claim::{Claim, ClaimSpec};
use redlock::core::config::Config;

use crate::node::{RESOURCES_MAX, key_of};
use crate::rng::Rng;

/// The locks of a schedule, besides plain ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kinds {
    Plain,
    Several,
    /// Of one or several names.
    Shared,
    /// One name, which the first client wants alone, and all others share, or sometimes want alone.
    Crowded {
        has_rivals: bool,
    },
    /// At most so many holders.
    Limited(u16),
    /// One semaphore, and no plain locks. The first client has one or three threads for each permit, which ask again at
    /// once.
    Permits(u8),
    /// Nobody else gets the lock for a while, even if it is released. Of one or several names.
    Minimum,
}

/// What a thread locks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Wanted {
    /// Resources, as bits.
    pub names: u8,
    pub is_shared: bool,
    /// The number of holders that it admits.
    pub limit: u16,
    pub min_hold_ms: u64,
}

impl Wanted {
    /// The first resource, as a plain lock.
    pub const PLAIN: Wanted = Wanted { names: 1, is_shared: false, limit: 1, min_hold_ms: 0 };

    /// Chooses a lock of `first` or later resources.
    pub fn choose(kinds: Kinds, first: u8, resources: u8, config: &Config, ttl_ms: u64, rng: &mut Rng) -> Wanted {
        let one = 1 << rng.between(u64::from(first), u64::from(resources) - 1);
        let plain = Wanted { names: one, ..Wanted::PLAIN };
        if let Kinds::Permits(limit) = kinds {
            return Wanted { limit: limit.into(), ..plain };
        }
        if kinds == Kinds::Plain || rng.one_in(4) {
            return plain;
        }
        let all = (u8::MAX << first) & !(u8::MAX << resources);
        let names = if rng.one_in(2) { one } else { one | rng.bits() as u8 & all };
        match kinds {
            Kinds::Plain | Kinds::Crowded { .. } | Kinds::Permits(_) => plain,
            Kinds::Several => Wanted { names, ..plain },
            Kinds::Shared => Wanted { names, is_shared: !rng.one_in(3), ..plain },
            Kinds::Limited(limit) => Wanted { limit, ..plain },
            Kinds::Minimum => {
                let min_hold_ms = rng.between(1, ttl_ms);
                // The library refuses minimums that the guard does not cover.
                let is_covered = config.least_ttl_ms(min_hold_ms) <= config.max_ttl_ms.unwrap_or(u64::MAX);
                Wanted { names, min_hold_ms: if is_covered { min_hold_ms } else { 0 }, ..plain }
            }
        }
    }

    pub fn claim(self, is_fenced: bool) -> Claim {
        let (is_shared, limit) = (self.is_shared, Some(u64::from(self.limit)));
        let names = self.resources().map(key_of).collect();
        let spec = ClaimSpec {
            names,
            prefix_bytes: 2,
            min_hold_ms: self.min_hold_ms,
            is_shared,
            is_nested: false,
            run: None,
            limit,
            is_fenced,
        };
        spec.claim().expect("a lock that can exist")
    }

    pub fn resources(self) -> impl Iterator<Item = u8> {
        (0..RESOURCES_MAX as u8).filter(move |resource| self.has(*resource))
    }

    pub fn has(self, resource: u8) -> bool {
        self.names & 1 << resource != 0
    }

    /// The resource by which the lock is known.
    pub fn first(self) -> u8 {
        self.names.trailing_zeros() as u8
    }

    /// The first resource that its holder may lock inside, so that nobody waits in a circle.
    pub fn next(self) -> u8 {
        (u8::BITS - self.names.leading_zeros()) as u8
    }

    /// Whether nobody else can have it at the same time. Only then a fencing token can be requested, and the caller can use a
    /// token again: the holders of the others are told apart by their tokens.
    pub fn is_exclusive(self) -> bool {
        !self.is_shared && self.limit == 1
    }

    pub fn overlaps(self, other: Wanted) -> bool {
        self.names & other.names != 0
    }

    /// Whether two clients may hold them at one time, if they have a name in common. For limits, the holders are counted.
    pub fn admits(self, other: Wanted) -> bool {
        self.is_shared && other.is_shared || self.limit.max(other.limit) > 1
    }
}

impl fmt::Display for Wanted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<String> = self.resources().map(|resource| char::from(b'a' + resource).to_string()).collect();
        write!(f, "{}", names.join("+"))?;
        if self.is_shared {
            f.write_str(" shared")?;
        }
        if self.limit > 1 {
            write!(f, " limit {}", self.limit)?;
        }
        if self.min_hold_ms > 0 { write!(f, " for at least {} ms", self.min_hold_ms) } else { Ok(()) }
    }
}
