//! The server process of a node: its age and its settings, which determine whether it may vote.

use crate::core::request::ServerInfo;
use crate::core::time::{NS_PER_MS, Now};

/// A process may be younger than its `uptime_in_seconds` by up to this many seconds. The uptime is the difference of
/// two readings of a clock, truncated to seconds, and the restart guard trusts a clock that is wrong by up to 500 ms.
const UPTIME_ERROR_S: u64 = 2;

/// How long a replaced master with `min-replicas-to-write` may go on taking writes: `min-replicas-max-lag` of 10 s,
/// which the server counts in whole seconds, once a second. Without that setting there is no limit.
const LAG_NS: u64 = 12_000 * NS_PER_MS;

/// What a handle knows of earlier processes at the address of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Hash)]
pub enum Past {
    /// This process answered the first connection attempt, so that it was there before the handle.
    #[default]
    Found,
    /// The first connection attempt failed, at this time on the wait clock. Another process may have been running then,
    /// out of reach, and may have ended since.
    Awaited { since_mono_ns: u64 },
    /// Another process was connected, and certainly running at this time on the wait clock.
    Replaced { alive_mono_ns: u64 },
}

/// The server process behind a node.
#[derive(Debug, Clone, Default, Hash)]
pub struct Process {
    /// When this handle first connected to the process, on the wait clock.
    pub met_mono_ns: u64,
    /// The minimum age that the process reported at the first connection. It is valid only if the server's clock is
    /// credible.
    claimed_age_ns: u64,
    /// What is known of earlier server processes at this node's address.
    pub past: Past,
    /// The replication id from the last promotion of the process to a master; empty if there was none.
    promotion: String,
    /// For how long after the promotion of this process its old master may have gone on granting leases.
    pub lag_ns: u64,
    /// The previous master of this node may still be granting leases, because nothing says that it has handed the keys
    /// over.
    pub may_have_rival: bool,
    /// The process has answered with MOVED: another server of its cluster has the keys.
    pub has_handed_over: bool,
    /// The server's id in its cluster; empty if it is in none.
    member_id: String,
    /// Why the server's `run_id` is unknown, for messages. Its restarts then cannot be detected.
    pub nameless: Option<&'static str>,
    /// The policy by which the server evicts keys when its memory is full; empty if it does not, or if this is unknown.
    pub eviction: String,
}

impl Process {
    /// Creates the state of a process that answered now.
    #[must_use]
    pub fn met(now: Now, info: &ServerInfo, past: Past) -> Process {
        // A replica that took over may lack the last changes of its master, however old it is.
        let has_taken_over = !info.promotion.is_empty();
        let as_master_s = if !has_taken_over { u64::MAX } else { info.master_for_s };
        let claimed_s = info.uptime_s.min(as_master_s).saturating_sub(UPTIME_ERROR_S);
        let claimed_ns = claimed_s.saturating_mul(1_000 * NS_PER_MS);
        let possible_ns = match past {
            Past::Found | Past::Awaited { .. } => u64::MAX,
            Past::Replaced { alive_mono_ns } => now.mono_ns.saturating_sub(alive_mono_ns),
        };
        let is_possible = claimed_ns <= possible_ns;
        Process {
            met_mono_ns: now.mono_ns,
            // If the reported uptime reaches back to when the previous process was still running, the server's clock
            // was stepped, and the uptime is ignored.
            claimed_age_ns: if is_possible { claimed_ns } else { 0 },
            past,
            promotion: info.promotion.clone(),
            lag_ns: if has_taken_over && info.needs_replicas { LAG_NS } else { 0 },
            may_have_rival: false,
            has_handed_over: false,
            member_id: info.member_id.clone(),
            nameless: why_nameless(info),
            eviction: if is_evicting(&info.maxmemory_policy) { info.maxmemory_policy.clone() } else { String::new() },
        }
    }

    /// Whether this process grants nothing any more, because its hash slot has moved to `successor`. False for a master
    /// that was replaced in a failover, because its successor does not list it among the masters with slots.
    #[must_use]
    pub fn has_given_way_to(&self, successor: &ServerInfo) -> bool {
        self.has_handed_over || successor.other_masters.contains(&self.member_id)
    }

    /// Whether `info` shows a new promotion. The process has then been a replica in the meantime, and may have lost
    /// everything that it confirmed before.
    #[must_use]
    pub fn was_replica_since(&self, info: &ServerInfo) -> bool {
        !info.promotion.is_empty() && info.promotion != self.promotion
    }

    /// The time for which the process has certainly been running, or has been a master if it was promoted.
    #[must_use]
    pub fn age_ns(&self, now: Now, is_claim_believed: bool) -> u64 {
        let known_ns = now.mono_ns.saturating_sub(self.met_mono_ns);
        known_ns.saturating_add(if is_claim_believed { self.claimed_age_ns } else { 0 })
    }
}

/// Returns why the `run_id` of a server is unknown, if it is.
#[must_use]
pub fn why_nameless(info: &ServerInfo) -> Option<&'static str> {
    match (info.run_id.is_empty(), info.has_no_run_id) {
        (false, _) => None,
        (true, false) => Some("does not permit INFO (+info)"),
        (true, true) => Some("has no run_id in INFO"),
    }
}

/// Whether this policy makes a server evict keys when its memory is full.
#[must_use]
pub fn is_evicting(policy: &str) -> bool {
    !matches!(policy, "" | "noeviction")
}
