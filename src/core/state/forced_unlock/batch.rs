//! The requests of one step of a forced unlock, and how far each node has got with them.

use crate::core::quorum::NodeSet;
use crate::core::request::{NodeId, Request};

/// How many of the requests are in flight to one node at most. A lock can have hundreds of readers, and the last
/// requests would time out if all were sent at once.
const IN_FLIGHT_MAX: usize = 16;

/// Numbered requests. No number is used twice, so that a late reply is never taken for one of a later step.
#[derive(Debug, Clone, Default, Hash)]
pub struct Batch {
    first_number: usize,
    entries: Vec<Entry>,
}

#[derive(Debug, Clone, Hash)]
struct Entry {
    request: Request,
    unsent: NodeSet,
    in_flight: NodeSet,
    /// The nodes that have answered with a deletion.
    deleted: NodeSet,
    /// The nodes on which the user lacks a permission for the request.
    forbidden: NodeSet,
}

impl Batch {
    /// Removes all requests.
    pub fn clear(&mut self) {
        self.first_number += self.entries.len();
        self.entries.clear();
    }

    /// Adds a request for these nodes.
    pub fn push(&mut self, request: Request, nodes: NodeSet) {
        let none = NodeSet::EMPTY;
        self.entries.push(Entry { request, unsent: nodes, in_flight: none, deleted: none, forbidden: none });
    }

    /// Returns the node's next request and its number, and marks it as sent. `None` if there is none, or no room.
    pub fn take_next(&mut self, node: NodeId) -> Option<(usize, Request)> {
        if self.entries.iter().filter(|entry| entry.in_flight.contains(node)).count() >= IN_FLIGHT_MAX {
            return None;
        }

        let index = self.entries.iter().position(|entry| entry.unsent.contains(node))?;
        let entry = &mut self.entries[index];
        entry.unsent.remove(node);
        entry.in_flight.insert(node);
        Some((self.first_number + index, entry.request.clone()))
    }

    /// The request with this number, unless it belongs to an earlier step.
    pub fn request(&self, number: usize) -> Option<&Request> {
        Some(&self.entry(number)?.request)
    }

    fn entry(&self, number: usize) -> Option<&Entry> {
        self.entries.get(number.checked_sub(self.first_number)?)
    }

    fn entry_mut(&mut self, number: usize) -> Option<&mut Entry> {
        self.entries.get_mut(number.checked_sub(self.first_number)?)
    }

    /// Records that the user lacks a permission for a request on this node.
    pub fn mark_forbidden(&mut self, number: usize, node: NodeId) {
        if let Some(entry) = self.entry_mut(number) {
            entry.forbidden.insert(node);
        }
    }

    /// Whether the user lacks a permission for a request on this node.
    pub fn is_forbidden(&self, number: usize, node: NodeId) -> bool {
        self.entry(number).is_some_and(|entry| entry.forbidden.contains(node))
    }

    /// Marks a request as answered by the node, and returns it. `None` if it belongs to an earlier step.
    pub fn mark_answered(&mut self, number: usize, node: NodeId, has_deleted: bool) -> Option<Request> {
        let entry = self.entry_mut(number)?;
        entry.in_flight.remove(node);
        if has_deleted {
            entry.deleted.insert(node);
        }
        Some(entry.request.clone())
    }

    /// Marks the requests in flight as unsent, because their hash slot has moved.
    pub fn mark_in_flight_as_unsent(&mut self) {
        for entry in &mut self.entries {
            entry.unsent.insert_all(entry.in_flight);
            entry.in_flight = NodeSet::EMPTY;
        }
    }

    /// Whether the node has answered all of its requests.
    pub fn is_answered_by(&self, node: NodeId) -> bool {
        !self.entries.iter().any(|entry| entry.unsent.contains(node) || entry.in_flight.contains(node))
    }

    /// How many requests have deleted a key on at least `quorum` nodes.
    pub fn deletion_count(&self, quorum: usize) -> usize {
        self.entries.iter().filter(|entry| entry.deleted.len() >= quorum).count()
    }
}
