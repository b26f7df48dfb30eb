//! The times of a search for the master of one node. `machine/failover.rs` has the rules.

use crate::core::time::{Due, NS_PER_MS, Now};

/// Minimum time between two searches that no call waits for.
pub const SEARCH_INTERVAL_NS: u64 = 1_000 * NS_PER_MS;

/// The state of the search for a node's master. All times are on the wait clock.
#[derive(Debug, Clone, Default, Hash)]
pub struct MasterSearch {
    /// When the next search may begin, unless a call waits for it.
    next_mono_ns: u64,
    /// Until this time, a failed connection attempt fails no waiting request.
    insists_until_mono_ns: u64,
    /// The same time, once a connection attempt has failed. The waiting requests fail then, without waiting for the next attempt.
    pub end: Due,
    /// When the last connection that was left in order ended, or is expected to end.
    left_mono_ns: u64,
}

impl MasterSearch {
    /// Whether a search may begin now. Returns true once per interval.
    pub fn take_turn(&mut self, now: Now) -> bool {
        let is_due = now.mono_ns >= self.next_mono_ns;
        if is_due {
            self.next_mono_ns = now.mono_ns.saturating_add(SEARCH_INTERVAL_NS);
        }
        is_due
    }

    /// The connection is being left, and ends within this time.
    pub fn leave(&mut self, now: Now, within_ns: u64) {
        self.left_mono_ns = now.mono_ns.saturating_add(within_ns);
    }

    /// The connection has ended.
    pub fn disconnected(&mut self, now: Now) {
        self.left_mono_ns = self.left_mono_ns.min(now.mono_ns);
    }

    /// The server is a replica, so there is another master: connections are tried for this long.
    pub fn insist(&mut self, now: Now, for_ns: u64) {
        self.insists_until_mono_ns = now.mono_ns.saturating_add(for_ns);
    }

    /// A connection attempt has failed. Returns whether another one is made before the waiting requests fail.
    pub fn insists(&mut self, now: Now) -> bool {
        let insists = now.mono_ns < self.insists_until_mono_ns;
        self.end = if insists { Due(self.insists_until_mono_ns) } else { Due::default() };
        insists
    }

    /// When the connect timeout begins for a request that has waited since this time. The time that it takes to leave the old
    /// connection does not count.
    #[must_use]
    pub fn waits_from_ns(&self, since: Now) -> u64 {
        since.mono_ns.max(self.left_mono_ns)
    }
}
