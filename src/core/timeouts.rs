//! Every timeout of a handle, computed once from its options.
//!
//! A timeout that the program has set is *exact*. A default one has a second, longer value for a node that is *needed*,
//! which means that there is no quorum without it. `machine/patience.rs` decides when that is so.

use super::config::{Config, PATIENT_CONNECT_MS, PATIENT_REPLY_MS, Patience, REPLICA_ALLOWANCE_MS};
use super::time::NS_PER_MS;

/// The timeouts of a handle, in milliseconds. Not a stable interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Timeouts {
    /// Which timeouts are the defaults.
    pub patience: Patience,
    /// The node timeout as the options or the URLs give it.
    pub node_ms: u64,
    /// How long a call waits for a reply: the node timeout, plus an allowance if replicas must confirm grants.
    pub reply_ms: u64,
    /// The same for a needed node.
    pub needed_reply_ms: u64,
    /// How long a request may stay unanswered before its connection is abandoned.
    pub stall_ms: u64,
    /// The timeout of a `WAIT` while the replicas are known to be missing.
    pub brief_replicas_ms: u64,
    /// The timeout of a `WAIT` otherwise. It gets half of the time that is added for a needed reply, because a request
    /// may have to sit through two.
    pub replicas_ms: u64,
    /// How long it may take to connect to one server: the connect timeout as the options or the URLs give it.
    pub dial_ms: u64,
    /// The same for a needed node.
    pub needed_dial_ms: u64,
    /// How many servers the client may have to ask, one after another, to reach a node: its Sentinels or the other
    /// members of its cluster, and then the master.
    pub hops: u64,
    /// How long a call waits for a node's connection.
    pub connection_ms: u64,
    /// The same for a needed node. Only the last hop gets more time, but it gets it on top of the usual time.
    pub needed_connection_ms: u64,
    /// A TLS connection outlives an attempt that times out, because the program has not chosen the connect timeout.
    pub(crate) keeps_handshakes: bool,
}

impl Timeouts {
    /// Returns the timeouts for a host that makes each connection within the connect timeout.
    #[must_use]
    pub fn new(config: &Config, patience: Patience) -> Timeouts {
        let Config { node_timeout_ms: reply_ms, connect_timeout_ms: dial_ms, stall_timeout_ms: stall_ms, .. } = *config;
        let patient_reply_ms = if patience == Patience::None { 0 } else { PATIENT_REPLY_MS };
        let patient_dial_ms = if patience == Patience::Full { PATIENT_CONNECT_MS } else { 0 };
        let needed_reply_ms = reply_ms.max(patient_reply_ms.min(stall_ms));
        let has_replicas = config.min_replicas.iter().any(|&replicas| replicas > 0);
        Timeouts {
            patience,
            node_ms: reply_ms.saturating_sub(if has_replicas { REPLICA_ALLOWANCE_MS } else { 0 }),
            reply_ms,
            needed_reply_ms,
            stall_ms,
            brief_replicas_ms: config.replica_timeout_ms,
            replicas_ms: config.replica_timeout_ms + (needed_reply_ms - reply_ms) / 2,
            dial_ms,
            needed_dial_ms: dial_ms.max(patient_dial_ms),
            hops: 1,
            connection_ms: dial_ms,
            needed_connection_ms: dial_ms.saturating_add(patient_dial_ms),
            keeps_handshakes: false,
        }
    }

    /// Allows for the engine's way of connecting. Each of the `hops` may take a whole connect timeout, after a wait of
    /// `credentials_ms` for the credential provider. A quarter is added, in which the dialer tests after a timeout
    /// whether the port speaks a different protocol than the URL says, so that the calls can report that as the cause.
    pub(crate) fn with_route(self, hops: u64, credentials_ms: u64) -> Timeouts {
        let route_ms = self.dial_ms * hops + credentials_ms;
        let connection_ms = route_ms + route_ms.div_ceil(4);
        let needed_connection_ms = connection_ms + (self.needed_connection_ms - self.connection_ms);
        Timeouts { hops, connection_ms, needed_connection_ms, ..self }
    }

    /// Whether the program has set the node timeout. No timeout is ever exceeded then.
    #[must_use]
    pub fn is_exact(&self) -> bool {
        self.patience == Patience::None
    }

    /// How long a query on a connection of its own may take, such as those of the CLI. No replicas are involved.
    #[must_use]
    pub fn query_ms(&self) -> u64 {
        if self.is_exact() { self.node_ms } else { PATIENT_REPLY_MS }
    }

    /// How long a caller that has been cancelled should wait for its release. `None` if the timeouts are exact, because
    /// the release then ends in time by itself.
    #[must_use]
    pub fn release_grace_ms(&self) -> Option<u64> {
        (!self.is_exact()).then_some(self.reply_ms)
    }

    pub(crate) fn reply_ns(&self) -> u64 {
        self.reply_ms.saturating_mul(NS_PER_MS)
    }

    pub(crate) fn needed_reply_ns(&self) -> u64 {
        self.needed_reply_ms.saturating_mul(NS_PER_MS)
    }

    pub(crate) fn stall_ns(&self) -> u64 {
        self.stall_ms.saturating_mul(NS_PER_MS)
    }

    pub(crate) fn dial_ns(&self) -> u64 {
        self.dial_ms.saturating_mul(NS_PER_MS)
    }

    pub(crate) fn needed_dial_ns(&self) -> u64 {
        self.needed_dial_ms.saturating_mul(NS_PER_MS)
    }

    pub(crate) fn connection_ns(&self) -> u64 {
        self.connection_ms.saturating_mul(NS_PER_MS)
    }

    pub(crate) fn needed_connection_ns(&self) -> u64 {
        self.needed_connection_ms.saturating_mul(NS_PER_MS)
    }
}
