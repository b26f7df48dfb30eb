//! The fencing counters that the nodes report in an attempt, from which the fencing token is chosen.
//! `machine/leases/fence.rs` explains why each holder gets a larger fencing token than the one before.

use crate::core::quorum::NodeSet;
use crate::core::request::{MAX_NODES, NodeId};

/// The fencing state of an attempt, and of the lease that it becomes.
#[derive(Debug, Clone, Hash)]
pub struct Fencing {
    pub proposal: u64,
    /// The highest plausible value of a node's fencing counter in this attempt, judging by the nodes' clocks. The limit
    /// is sent to the nodes, which let a higher counter expire.
    pub limit: u64,
    /// Whether the nodes are asked to include their current time in their votes.
    pub with_time: bool,
    /// The fencing token: the largest counter that the voters have reported, or 0 until a quorum has voted. Does not
    /// change after the lock is acquired.
    pub token: u64,
    /// For each node, a value that its fencing counter is known to have reached while the node had this lease's key. 0
    /// means unknown.
    pub counters: [u64; MAX_NODES],
    /// The value to which each node was last asked to set or raise its counter.
    pub wanted: [u64; MAX_NODES],
    /// The nodes whose reported fencing counters were checked and found plausible, which means not too far ahead of the
    /// nodes' clocks.
    pub credible: NodeSet,
}

impl Fencing {
    /// Creates the state for a new attempt that proposes `proposal` as its fencing token. `limit` is the highest
    /// plausible value of a node's fencing counter, and `with_time` asks the nodes to report their clocks.
    #[must_use]
    pub fn new(proposal: u64, limit: u64, with_time: bool) -> Box<Fencing> {
        Box::new(Fencing {
            proposal,
            // The fencing token that this handle proposes must never count as implausibly high.
            limit: limit.max(proposal),
            with_time,
            token: 0,
            counters: [0; MAX_NODES],
            wanted: [proposal; MAX_NODES],
            credible: NodeSet::default(),
        })
    }

    /// Records that the node has granted the lock and reported this value of its fencing counter.
    pub fn record_grant(&mut self, node: NodeId, counter: u64) {
        self.counters[node] = counter;
        self.credible.remove(node);
    }

    /// Whether the node has granted the lock to this attempt, even if it has lost the key since.
    pub fn has_granted(&self, node: NodeId) -> bool {
        self.counters[node] > 0
    }

    /// Records that the node has the lease's key and has raised its fencing counter as last requested. The counter may
    /// still be too low, because the attempt may have chosen a higher fencing token since that request.
    pub fn record_counter_raised(&mut self, node: NodeId) {
        self.counters[node] = self.counters[node].max(self.wanted[node]);
    }
}
