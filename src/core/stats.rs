//! The statistics of a handle and its nodes. Each counter is updated where its event occurs, and readers get a copy.

use std::hash::{Hash, Hasher};

use super::request::MAX_NODES;

/// The counters of a handle since its creation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stats {
    /// Attempts to acquire a lock, including retries. An attempt counts once, however many nodes it is sent to.
    pub attempts: u64,
    /// Locks acquired.
    pub acquired: u64,
    /// Attempts that failed because another client held the lock.
    pub contended: u64,
    /// Operations that failed because too few nodes answered.
    pub no_quorum: u64,
    /// Leases whose keys a quorum of nodes deleted on release.
    pub released: u64,
    /// Successful extensions.
    pub extended: u64,
    /// Leases that ended before they were released.
    pub lost: u64,
    /// The time from the start of a lock call until it had the lock, in nanoseconds, summed over all acquired locks.
    pub acquire_ns_sum: u64,
    /// The counters of each node, in order. Entries beyond the number of nodes stay zero.
    pub nodes: [NodeStats; MAX_NODES],
}

/// The counters of one node. They do not affect the machine's behaviour, so they are left out of the hash of its state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NodeStats {
    /// Requests sent.
    pub requests: u64,
    /// Replies received, including errors.
    pub replies: u64,
    /// Requests that were not answered within the node timeout.
    pub timeouts: u64,
    /// Error replies.
    pub errors: u64,
    /// Connections made after the first one.
    pub reconnects: u64,
    /// Total time from request to reply in nanoseconds, over all replies.
    pub latency_ns_sum: u64,
    /// Releases that have not been confirmed yet, and are sent again after a reconnect.
    pub pending_releases: u64,
    /// 1 while the node is connected and answers in time, else 0.
    pub is_up: u64,
}

impl Stats {
    /// Adds the counters of one cluster master to this total. A whole cluster is reported as node 0.
    pub(crate) fn add(&mut self, more: &Stats) {
        let Stats { attempts, acquired, contended, no_quorum, released, extended, lost, acquire_ns_sum, nodes } = more;
        self.attempts += attempts;
        self.acquired += acquired;
        self.contended += contended;
        self.no_quorum += no_quorum;
        self.released += released;
        self.extended += extended;
        self.lost += lost;
        self.acquire_ns_sum += acquire_ns_sum;

        let NodeStats { requests, replies, timeouts, errors, reconnects, latency_ns_sum, pending_releases, is_up: _ } =
            nodes[0];
        let sum = &mut self.nodes[0];
        sum.requests += requests;
        sum.replies += replies;
        sum.timeouts += timeouts;
        sum.errors += errors;
        sum.reconnects += reconnects;
        sum.latency_ns_sum += latency_ns_sum;
        sum.pending_releases += pending_releases;
    }
}

impl Hash for NodeStats {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}
