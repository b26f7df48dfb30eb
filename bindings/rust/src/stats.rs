//! The counters of a client.

use std::fmt;
use std::time::Duration;

use crate::core::stats;
use crate::engine::{self, Redlock};

/// Defines a method for each counter of the library, and one that lists them all for `Debug`.
macro_rules! counters {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        $($(#[$doc])*
        #[must_use]
        pub fn $name(&self) -> u64 {
            self.counters.$name
        })*

        fn debug_counters(&self, fields: &mut fmt::DebugStruct<'_, '_>) {
            $(fields.field(stringify!($name), &self.$name());)*
        }
    };
}

/// The counters of a client since its creation: see [`Client::stats`](crate::Client::stats).
#[derive(Clone, PartialEq, Eq)]
pub struct Stats {
    counters: Box<stats::Stats>,
    nodes: Vec<NodeStats>,
}

/// The counters and the health of one node.
#[derive(Clone, PartialEq, Eq)]
pub struct NodeStats {
    counters: stats::NodeStats,
    url: String,
    note: Box<str>,
}

impl Stats {
    pub(crate) fn from_handle(handle: &Redlock, node_count: usize) -> Result<Stats, engine::Error> {
        let counters = Box::new(handle.stats()?);
        let node = |(at, note)| {
            let url = handle.node_url(at).unwrap_or_default().to_owned();
            NodeStats { counters: counters.nodes[at], url, note }
        };
        let nodes = handle.node_notes()?.into_iter().take(node_count).enumerate().map(node).collect();
        Ok(Stats { counters, nodes })
    }

    counters! {
        /// Attempts to acquire a lock, including retries.
        attempts,
        /// Locks acquired.
        acquired,
        /// Attempts that failed because another client held the lock.
        contended,
        /// Calls that failed because too few nodes answered.
        no_quorum,
        /// Releases that a quorum of nodes confirmed.
        released,
        /// Successful extensions.
        extended,
        /// Locks that were lost before their release.
        lost,
    }

    /// The time from request to acquisition, summed over all acquired locks.
    #[must_use]
    pub fn acquire_time(&self) -> Duration {
        Duration::from_nanos(self.counters.acquire_ns_sum)
    }

    /// The nodes, in the order of the URLs.
    #[must_use]
    pub fn nodes(&self) -> &[NodeStats] {
        &self.nodes
    }
}

impl NodeStats {
    /// The URL of the node, without user name and password.
    #[must_use]
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Whether the node is connected and answers in time.
    #[must_use]
    pub fn is_up(&self) -> bool {
        self.counters.is_up != 0
    }

    /// What an operator should know: why the node does not count toward the quorum, or which of its settings endangers
    /// locks. A healthy node has no note.
    #[must_use]
    pub fn note(&self) -> Option<&str> {
        if self.note.is_empty() { None } else { Some(&self.note) }
    }

    counters! {
        /// Requests sent.
        requests,
        /// Replies received, including errors.
        replies,
        /// Requests that were not answered within the node timeout.
        timeouts,
        /// Error replies.
        errors,
        /// Connections made after the first one.
        reconnects,
        /// Releases that the node has not confirmed yet.
        pending_releases,
    }

    /// The time from request to reply, summed over all replies.
    #[must_use]
    pub fn latency(&self) -> Duration {
        Duration::from_nanos(self.counters.latency_ns_sum)
    }
}

impl fmt::Debug for Stats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("Stats");
        self.debug_counters(&mut fields);
        fields.field("acquire_time", &self.acquire_time()).field("nodes", &self.nodes).finish()
    }
}

impl fmt::Debug for NodeStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("NodeStats");
        fields.field("url", &self.url).field("is_up", &self.is_up()).field("note", &self.note());
        self.debug_counters(&mut fields);
        fields.field("latency", &self.latency()).finish()
    }
}
