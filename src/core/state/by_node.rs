//! A small map from nodes to values.

use crate::core::request::NodeId;

/// A map from nodes to values, sorted by node. An empty map does not allocate. This saves memory in most operations,
/// which never store anything about individual nodes.
#[derive(Debug, Clone, Hash)]
pub struct ByNode<T>(Vec<(NodeId, T)>);

impl<T> Default for ByNode<T> {
    fn default() -> ByNode<T> {
        ByNode(Vec::new())
    }
}

impl<T> ByNode<T> {
    /// Sets or removes the value of a node.
    pub fn set(&mut self, node: NodeId, value: Option<T>) {
        match (self.0.binary_search_by_key(&node, |(known, _)| *known), value) {
            (Ok(place), Some(value)) => self.0[place].1 = value,
            (Ok(place), None) => drop(self.0.remove(place)),
            (Err(place), Some(value)) => self.0.insert(place, (node, value)),
            (Err(_), None) => {}
        }
    }

    /// Returns a mutable reference to the node's value. If the node has no value, the default is inserted first.
    pub fn get_or_insert_default(&mut self, node: NodeId) -> &mut T
    where
        T: Default,
    {
        let place = match self.0.binary_search_by_key(&node, |(known, _)| *known) {
            Ok(place) => place,
            Err(place) => {
                self.0.insert(place, (node, T::default()));
                place
            }
        };
        &mut self.0[place].1
    }

    /// The value of a node.
    #[must_use]
    pub fn get(&self, node: NodeId) -> Option<&T> {
        self.0.iter().find(|(known, _)| *known == node).map(|(_, value)| value)
    }

    /// The values that are set, in the order of their nodes.
    pub fn values(&self) -> impl Iterator<Item = &T> + '_ {
        self.0.iter().map(|(_, value)| value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_node_has_its_last_value() {
        let mut values = ByNode::default();
        for (node, value) in [(3, Some('a')), (1, Some('b')), (2, Some('c')), (3, Some('d')), (2, None), (0, None)] {
            values.set(node, value);
        }

        assert_eq!(values.0, [(1, 'b'), (3, 'd')]);
        *values.get_or_insert_default(3) = 'e';
        assert_eq!(*values.get_or_insert_default(2), char::default());
        assert_eq!((values.get(1), values.get(2), values.get(3)), (Some(&'b'), Some(&'\0'), Some(&'e')));
    }
}
