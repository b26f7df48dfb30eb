//! Majorities, and sets of nodes.

use super::request::{MAX_NODES, NodeId};

/// Returns the size of a majority: N/2 + 1, also for even N. Any two majorities share a node.
#[must_use]
pub fn quorum(node_count: usize) -> usize {
    node_count / 2 + 1
}

/// A set of nodes.
// 16 bits would be enough, but processors can set or clear a bit of a `u32` in one instruction, unlike that of a `u16`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Hash)]
pub struct NodeSet(u32);

const _: () = assert!(MAX_NODES < u32::BITS as usize);

impl NodeSet {
    /// The set without nodes.
    pub const EMPTY: NodeSet = NodeSet(0);

    /// Returns the set of one node.
    #[must_use]
    pub fn of(node: NodeId) -> NodeSet {
        NodeSet(1 << node)
    }

    /// Returns the set of the first `count` nodes.
    #[must_use]
    pub fn first(count: usize) -> NodeSet {
        debug_assert!(count <= MAX_NODES);
        NodeSet((1 << count) - 1)
    }

    /// Adds a node.
    pub fn insert(&mut self, node: NodeId) {
        self.0 |= 1 << node;
    }

    /// Adds all nodes of another set.
    pub fn insert_all(&mut self, nodes: NodeSet) {
        self.0 |= nodes.0;
    }

    /// The nodes for which `is_kept` returns true.
    #[must_use]
    pub fn filter(self, is_kept: impl Fn(NodeId) -> bool) -> NodeSet {
        NodeSet(self.iter().filter(|&node| is_kept(node)).map(|node| 1 << node).sum())
    }

    /// The nodes that are not in the other set.
    #[must_use]
    pub fn without(self, others: NodeSet) -> NodeSet {
        NodeSet(self.0 & !others.0)
    }

    /// Removes a node.
    pub fn remove(&mut self, node: NodeId) {
        self.0 &= !(1 << node);
    }

    /// Whether the set contains the node.
    #[must_use]
    pub fn contains(self, node: NodeId) -> bool {
        self.0 & (1 << node) != 0
    }

    /// The number of nodes in the set.
    #[must_use]
    pub fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    /// Whether the set is empty.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// The members, in order.
    pub fn iter(self) -> impl Iterator<Item = NodeId> {
        let mut left = self.0;
        std::iter::from_fn(move || {
            let next = (left != 0).then(|| left.trailing_zeros() as NodeId);
            left &= left.wrapping_sub(1);
            next
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_quorums_always_share_a_node() {
        for node_count in 1..=MAX_NODES {
            assert!(2 * quorum(node_count) > node_count, "N = {node_count}");
            assert!(quorum(node_count) <= node_count, "N = {node_count}");
            assert!(2 * (quorum(node_count) - 1) <= node_count, "the smallest such number, N = {node_count}");
        }
    }

    #[test]
    fn a_node_set_remembers_its_members() {
        let mut set = NodeSet::default();
        assert!(set.is_empty());
        set.insert(0);
        set.insert(14);
        set.insert(14);
        assert_eq!(set.iter().collect::<Vec<_>>(), [0, 14]);

        set.remove(0);
        assert_eq!((set.len(), set.contains(0), set.contains(14)), (1, false, true));

        set.insert_all(NodeSet::first(3));
        assert_eq!(set.without(NodeSet::of(1)).iter().collect::<Vec<_>>(), [0, 2, 14]);
        assert_eq!(set.filter(|node| node < 2).iter().collect::<Vec<_>>(), [0, 1]);
        assert_eq!(NodeSet::first(MAX_NODES).len(), MAX_NODES);
    }
}
