//! The result of asking the nodes who holds a lock.

use std::fmt;
use std::time::Duration;

use crate::core::claim::RESTING;
use crate::core::label::label_of;
use crate::core::report::Quoted;
use crate::engine;
use crate::error::NodeReport;

/// The state of a lock when the nodes were asked: see [`Client::inspect`](crate::Client::inspect). The state may have
/// changed since, so use it only for display. To act on the protected resource, take the lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inspection {
    holder: Option<Holder>,
    holders: Vec<Holder>,
    nodes: Vec<NodeReport>,
}

/// A holder of a lock, as reported by at least one node.
#[derive(Clone, PartialEq, Eq)]
pub struct Holder(engine::Holder);

impl Inspection {
    pub(crate) fn new(found: engine::Inspection) -> Inspection {
        Inspection {
            holder: found.holder.filter(|holder| holder.is_quorum).map(Holder),
            holders: found.holders.into_iter().map(Holder).collect(),
            nodes: found.nodes.into_iter().map(|node| NodeReport { url: node.url, outcome: node.outcome }).collect(),
        }
    }

    /// Whether the lock is held, which means that a quorum of nodes reports the same holder.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.holder.is_some()
    }

    /// The holder, if the lock is held. For a read lock, the returned holder stands for all readers.
    #[must_use]
    pub fn holder(&self) -> Option<&Holder> {
        self.holder.as_ref()
    }

    /// Every holder that any node reports, including each reader and each holder of a permit. Holders that more nodes
    /// report come first.
    #[must_use]
    pub fn holders(&self) -> &[Holder] {
        &self.holders
    }

    /// Whether each node answered, in the order of the URLs.
    #[must_use]
    pub fn nodes(&self) -> &[NodeReport] {
        &self.nodes
    }
}

impl Holder {
    /// The owner token, with which [`Client::unlock_token`](crate::Client::unlock_token) releases the lock.
    #[must_use]
    pub fn token(&self) -> &[u8] {
        &self.0.token
    }

    /// The owner token as text, or `None` if it is not UTF-8.
    #[must_use]
    pub fn token_str(&self) -> Option<&str> {
        str::from_utf8(self.token()).ok()
    }

    /// The [label](crate::ClientBuilder::label) of the holder's client, if it has one.
    #[must_use]
    pub fn label(&self) -> Option<&str> {
        label_of(&self.0.token)
    }

    /// How long the holder keeps the lock without another extension. `None` means that the key never expires.
    #[must_use]
    pub fn remaining(&self) -> Option<Duration> {
        self.0.remaining_ms.map(Duration::from_millis)
    }

    /// The number of nodes that report this holder.
    #[must_use]
    pub fn node_count(&self) -> usize {
        self.0.node_count
    }

    /// Whether the holder is a guard of the client that made the inspection.
    #[must_use]
    pub fn is_own(&self) -> bool {
        self.0.is_own
    }

    /// Whether the lock was released, and this entry only stands for the remainder of its
    /// [minimum hold time](crate::Lock::min_hold).
    #[must_use]
    pub fn is_min_hold(&self) -> bool {
        *self.0.token == *RESTING
    }
}

impl fmt::Debug for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Holder")
            .field("token", &format_args!("{}", Quoted(self.token())))
            .field("remaining", &self.remaining())
            .field("node_count", &self.node_count())
            .field("is_own", &self.is_own())
            .finish()
    }
}
