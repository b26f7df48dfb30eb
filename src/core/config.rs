//! The parameters of the algorithm, validated once when a handle is created.

use super::request::MAX_NODES;
use super::time::NS_PER_MS;
use super::validity::ttl_until;

/// The options of the core. Times are in milliseconds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// Number of nodes, from 1 to [`MAX_NODES`].
    pub node_count: usize,
    /// A node that has not answered within this time is suspect, and operations stop waiting for it.
    pub node_timeout_ms: u64,
    /// How long connecting may take, including name resolution, TCP, TLS and handshake.
    pub connect_timeout_ms: u64,
    /// How long a reply may be overdue before the connection is abandoned.
    pub stall_timeout_ms: u64,
    /// How often a failed attempt is repeated while the caller waits; `None`: any number of times.
    pub retry_count: Option<u64>,
    /// Wait for a held lock by means of invalidation pushes on nodes that support them.
    pub wake: bool,
    /// The waiters of all processes form a queue on one node. Requires `wake`, and nodes that send invalidation pushes.
    pub queue: bool,
    /// Pause before an attempt is repeated, unless a push announces that the lock may be free.
    pub retry_delay_ms: u64,
    /// Maximum random time added to every pause.
    pub retry_jitter_ms: u64,
    /// Maximum difference between the rates of two machines' clocks, in parts per million.
    pub drift_ppm: u64,
    /// The longest TTL that any client of these nodes uses, if there is an agreed maximum.
    pub max_ttl_ms: Option<u64>,
    /// Which restarted nodes may vote.
    pub restart_guard: RestartGuard,
    /// For each node, how many replicas must confirm a grant or extension. Set by [`Config::with_min_replicas`].
    pub min_replicas: [u64; MAX_NODES],
    /// How long a node waits for the confirmations of its replicas.
    pub replica_timeout_ms: u64,
    /// Limits of the stored state.
    pub limits: Limits,
}

/// Limits of the state stored for one node. Callers cannot set them; tests use small ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Limits {
    /// Maximum number of unanswered requests on one connection, and of requests that wait for a connection to be made.
    /// The latter are all sent when the connection is ready.
    pub in_flight: usize,
    /// Maximum number of pending releases for one node, including those in flight. Room is reserved before a key is
    /// set, so that the key's release can always be remembered.
    pub releases: usize,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits { in_flight: 32_768, releases: 65_536 }
    }
}

/// The rule for how soon a node may vote after a restart, in which it may have forgotten leases. A guarded node must
/// first run for `max_ttl_ms`. If that option is not set, the node must run for the largest TTL requested from this
/// handle, which protects only leases up to that length. In that case, a TTL, extension or minimum hold time of more
/// than a minute applies only to the names that it was used for, and to requests that themselves ask for more than a
/// minute.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum RestartGuard {
    /// With several nodes, like [`RestartGuard::Seen`], which protects a majority from one node that forgets. After a
    /// restart of a single node, this handle waits only for the locks whose holders it has seen, for as long as their
    /// leases could still last.
    #[default]
    Auto,
    /// Every node votes at once.
    Off,
    /// A node that restarts during the lifetime of this handle does not count toward the quorum until it has been
    /// running for the longest TTL.
    Seen,
    /// A node votes only once it has certainly been running for `max_ttl_ms`, which must be set.
    Strict,
}

/// Default of [`Config::node_timeout_ms`].
pub const NODE_TIMEOUT_MS: u64 = 100;
/// Default of [`Config::stall_timeout_ms`].
pub const STALL_TIMEOUT_MS: u64 = 2_000;
/// Default of [`Config::connect_timeout_ms`].
pub const CONNECT_TIMEOUT_MS: u64 = 500;
/// Default of [`Config::retry_delay_ms`], as on the Redis "Distributed Locks" page and in other Redlock libraries.
pub const RETRY_DELAY_MS: u64 = 200;
/// Default of [`Config::retry_jitter_ms`].
pub const RETRY_JITTER_MS: u64 = 100;
/// Default of [`Config::drift_ppm`]: 1 %, as on the Redis "Distributed Locks" page.
pub const DRIFT_PPM: u64 = 10_000;

/// How much longer than the node timeout an answer may take if nodes wait for their replicas. A request may be queued
/// behind one `WAIT` and then need its own. Each `WAIT` lasts up to half of the node timeout, and an idle server
/// notices that timeout only at its next tick, up to 100 ms later (`hz 10`).
const REPLICA_ALLOWANCE_MS: u64 = 200;

/// Raises a stall timeout to the node timeout, because a connection must last as long as calls wait for its replies.
pub(crate) fn stall_timeout_for(node_timeout_ms: u64, stall_timeout_ms: u64) -> u64 {
    stall_timeout_ms.max(node_timeout_ms)
}

impl Config {
    /// Makes the grants of each node count only after its number of replicas in `min_replicas` have confirmed them.
    #[must_use]
    pub fn with_min_replicas(mut self, min_replicas: &[u64]) -> Config {
        if min_replicas.iter().any(|&replicas| replicas > 0) {
            self.min_replicas[..min_replicas.len()].copy_from_slice(min_replicas);
            self.replica_timeout_ms = self.node_timeout_ms.div_ceil(2);
            self.node_timeout_ms += REPLICA_ALLOWANCE_MS;
            self.stall_timeout_ms = stall_timeout_for(self.node_timeout_ms, self.stall_timeout_ms);
        }
        self
    }

    /// The TTL that keys need in order to last for `min_hold_ms` after the acquisition, which itself takes up to a node
    /// timeout; 0 if `min_hold_ms` is 0. `max_ttl_ms` must not be below this TTL.
    #[must_use]
    pub fn least_ttl_ms(&self, min_hold_ms: u64) -> u64 {
        let needed_ms = min_hold_ms.saturating_add(self.node_timeout_ms);
        if min_hold_ms == 0 { 0 } else { ttl_until(0, needed_ms.saturating_mul(NS_PER_MS), self.drift_ppm) }
    }

    /// Returns the defaults for `node_count` nodes.
    #[must_use]
    pub fn new(node_count: usize) -> Config {
        debug_assert!((1..=MAX_NODES).contains(&node_count));
        Config {
            node_count,
            node_timeout_ms: NODE_TIMEOUT_MS,
            connect_timeout_ms: CONNECT_TIMEOUT_MS,
            stall_timeout_ms: STALL_TIMEOUT_MS,
            retry_count: None,
            wake: true,
            queue: true,
            retry_delay_ms: RETRY_DELAY_MS,
            retry_jitter_ms: RETRY_JITTER_MS,
            drift_ppm: DRIFT_PPM,
            max_ttl_ms: None,
            restart_guard: RestartGuard::default(),
            min_replicas: [0; MAX_NODES],
            replica_timeout_ms: 0,
            limits: Limits::default(),
        }
    }
}
