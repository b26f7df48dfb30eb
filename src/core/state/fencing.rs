//! The votes of an attempt with a fencing token. `machine/fence.rs` explains why tokens grow.

use crate::core::quorum::NodeSet;
use crate::core::request::{MAX_NODES, NodeId};

/// The fencing state of an attempt, and of the lease that it becomes.
#[derive(Debug, Clone, Hash)]
pub struct Fencing {
    pub proposal: u64,
    /// The highest fencing counter that is credible in a vote of this attempt.
    pub limit: u64,
    /// Whether the nodes shall report their time with their votes.
    pub with_time: bool,
    /// The fencing token: the largest counter that the voters have reported, or 0 until a quorum has voted. Does not
    /// change after the lock is acquired.
    pub token: u64,
    /// The minimum value of each node's counter, while the node has our key; 0: unknown.
    pub counters: [u64; MAX_NODES],
    /// The value to which each node was last asked to set or raise its counter.
    pub wanted: [u64; MAX_NODES],
    /// Nodes whose counters are credible.
    pub credible: NodeSet,
}

impl Fencing {
    /// Creates the state for an attempt that starts now.
    #[must_use]
    pub fn new(proposal: u64, limit: u64, with_time: bool) -> Box<Fencing> {
        Box::new(Fencing {
            proposal,
            // The handle's own proposal is always credible.
            limit: limit.max(proposal),
            with_time,
            token: 0,
            counters: [0; MAX_NODES],
            wanted: [proposal; MAX_NODES],
            credible: NodeSet::default(),
        })
    }

    /// The node granted the key and reported its counter.
    pub fn granted(&mut self, node: NodeId, counter: u64) {
        self.counters[node] = counter;
        self.credible.remove(node);
    }

    /// Whether the node has ever granted the key.
    pub fn has_granted(&self, node: NodeId) -> bool {
        self.counters[node] > 0
    }

    /// Records that the node has our key and has raised its counter to the value last requested. The fencing token may
    /// already be higher.
    pub fn raised(&mut self, node: NodeId) {
        self.counters[node] = self.counters[node].max(self.wanted[node]);
    }
}
