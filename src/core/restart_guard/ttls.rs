//! The TTLs that a handle has used. The restart guard infers from them how long a lease may last that a restarted node
//! has forgotten.
//!
//! Unless `max_ttl_ms` is configured, the handle assumes that other clients use the same TTLs as it does. It assumes
//! that a TTL of up to a minute may be used for any lock name. It assumes a longer TTL only for the names for which it
//! has used that TTL itself. Otherwise one daily job would block every lock for a day after a restart.

use std::collections::BTreeMap;
use std::hash::BuildHasher;

use foldhash::quality::FixedState;

use crate::core::claim::Claim;
use crate::core::config::Config;

/// A TTL, extension or minimum hold time above this limit counts as long. After a node restarts, the restart guard
/// applies such a duration only to the lock names that were used with it, and not to all locks.
pub const ORDINARY_MAX_MS: u64 = 60_000;

/// Maximum number of names for which a TTL above [`ORDINARY_MAX_MS`] is remembered. Beyond this number, the names with
/// the shortest TTLs are forgotten, and among equal TTLs the least recently used. Even for a forgotten name, the
/// restart guard still applies the TTL that the current request asks for.
const NAMES_MAX: usize = 4_096;

/// The longest TTL that was used for one lock name. It is recorded only if it exceeds `ordinary_max_ms`, the limit
/// above which the restart guard applies a TTL to single names instead of all locks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct LongTtl {
    ttl_ms: u64,
    /// The value of the counter [`Ttls::uses`] when the name was last used with a long TTL. It orders the names by how
    /// recently they were used.
    last_use: u64,
}

/// The TTLs that a handle has used.
#[derive(Debug, Clone, Hash)]
pub struct Ttls {
    /// The longest TTL that counts as ordinary, which means that the restart guard applies it to all lock names. The
    /// guard applies a longer TTL only to the names with which it was used.
    ordinary_max_ms: u64,
    /// The longest TTL that the restart guard applies to all names.
    pub of_all_ms: u64,
    /// The TTLs above `ordinary_max_ms`, by a hash of the lock name, because a name can be megabytes long. A hash
    /// collision merely makes the restart guard apply the TTL to another name too.
    of_names: BTreeMap<u64, LongTtl>,
    /// How many times a name has been recorded with a TTL above `ordinary_max_ms`. It serves as a logical clock for
    /// finding the least recently used names.
    uses: u64,
}

impl Ttls {
    /// Creates an empty record of TTLs. It stores TTLs above `ordinary_max_ms` separately for each lock name. If the
    /// restart guard is not in use or `max_ttl_ms` is configured, TTLs per name are not needed, and none are stored.
    #[must_use]
    pub fn new(config: &Config, ordinary_max_ms: u64) -> Ttls {
        let is_guarded = config.guards_votes();
        let ordinary_max_ms = if is_guarded && config.max_ttl_ms.is_none() { ordinary_max_ms } else { u64::MAX };
        Ttls { ordinary_max_ms, of_all_ms: 0, of_names: BTreeMap::new(), uses: 0 }
    }

    /// Records for the restart guard that the keys of `claim` get the TTL `ttl_ms`. `asked_ms` is the TTL or minimum
    /// hold time that the caller asked for. If `asked_ms` exceeds `ordinary_max_ms`, the TTL is recorded only for the
    /// names of the claim. Otherwise it is recorded for all lock names.
    pub fn record(&mut self, claim: &Claim, asked_ms: u64, ttl_ms: u64) {
        if asked_ms <= self.ordinary_max_ms {
            self.of_all_ms = self.of_all_ms.max(ttl_ms);
            return;
        }

        for name in claim.names() {
            self.uses += 1;
            let long = self.of_names.entry(hash_name(name)).or_default();
            *long = LongTtl { ttl_ms: long.ttl_ms.max(ttl_ms), last_use: self.uses };
        }

        if self.of_names.len() > NAMES_MAX {
            self.evict_shortest();
        }
    }

    /// Merges in the per-name TTLs that were recorded for another cluster master, when hash slots move here from it.
    pub fn append(&mut self, arrived: Ttls) {
        for (name, arrived) in arrived.of_names {
            let long = self.of_names.entry(name).or_insert(LongTtl { ttl_ms: 0, last_use: self.uses });
            long.ttl_ms = long.ttl_ms.max(arrived.ttl_ms);
        }
        if self.of_names.len() > NAMES_MAX {
            self.evict_shortest();
        }
    }

    /// Forgets the quarter of the recorded names that have the shortest TTLs. Finding them takes a pass over all names,
    /// so many are forgotten at once to make that pass rare.
    fn evict_shortest(&mut self) {
        let mut all: Vec<LongTtl> = self.of_names.values().copied().collect();
        let (_, &mut least_kept, _) = all.select_nth_unstable(NAMES_MAX / 4);
        self.of_names.retain(|_, long| *long >= least_kept);
    }

    /// Whether any name has been used with a TTL so long that the restart guard applies it only to that name.
    #[must_use]
    pub fn has_long_ttls(&self) -> bool {
        !self.of_names.is_empty()
    }

    /// The longest TTL that the restart guard applies only to some names, or 0 if there is none.
    #[must_use]
    pub fn longest_ms(&self) -> u64 {
        self.of_names.values().map(|long| long.ttl_ms).max().unwrap_or(0)
    }

    /// The longest TTL that has been used for any name of `claim`, including the current request's `ttl_ms`, or 0 if
    /// none exceeds `ordinary_max_ms`. The restart guard applies such a long TTL only to these names, not to all locks.
    #[must_use]
    pub fn long_ttl_ms(&self, claim: &Claim, ttl_ms: u64) -> u64 {
        if !self.has_long_ttls() {
            return 0;
        }
        let own_ms = if ttl_ms > self.ordinary_max_ms { ttl_ms } else { 0 };
        let of_names = claim.names().filter_map(|name| self.of_names.get(&hash_name(name)));
        of_names.map(|long| long.ttl_ms).fold(own_ms, u64::max)
    }
}

fn hash_name(name: &[u8]) -> u64 {
    FixedState::default().hash_one(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::config::RestartGuard;

    const DAY_MS: u64 = 86_400_000;

    fn claim(number: usize) -> Claim {
        number.to_string().as_bytes().into()
    }

    #[test]
    fn of_too_many_names_the_longest_and_the_latest_are_remembered() {
        let mut ttls = Ttls::new(&Config::new(3), ORDINARY_MAX_MS);
        let last = 3 * NAMES_MAX;
        ttls.record(&claim(0), DAY_MS, DAY_MS);
        for number in 1..=last {
            ttls.record(&claim(number), 300_000, 300_000);
            assert!(ttls.of_names.len() <= NAMES_MAX);
        }
        assert_eq!([0, 1, last].map(|number| ttls.long_ttl_ms(&claim(number), 1)), [DAY_MS, 0, 300_000]);
        assert_eq!((ttls.long_ttl_ms(&claim(1), 300_000), ttls.of_all_ms), (300_000, 0));
    }

    #[test]
    fn no_names_are_stored_where_the_guard_has_no_use_for_them() {
        let off = Config { restart_guard: RestartGuard::Off, ..Config::new(3) };
        for config in [off, Config::new(1), Config { max_ttl_ms: Some(DAY_MS), ..Config::new(3) }] {
            let mut ttls = Ttls::new(&config, ORDINARY_MAX_MS);
            ttls.record(&claim(0), DAY_MS, DAY_MS);
            assert!(!ttls.has_long_ttls(), "{config:?}");
        }
    }
}
