//! What a node has said that does not count until its replicas have confirmed it. `machine/replicas.rs` has the rules.

use std::collections::VecDeque;

use crate::core::request::{Fault, Push, Reply};

/// A message from a node.
#[derive(Debug, Clone, Hash)]
pub enum Heard {
    /// The answer to a request.
    Reply(Reply),
    /// The node refused the command of a request, but would accept another one.
    Retry(Fault),
    /// A watched key has changed.
    Push(Push),
}

/// The state of the confirmations on one connection.
#[derive(Debug, Clone, Default, Hash)]
pub struct Confirmations {
    /// A request for a confirmation is in flight.
    pub is_asked: bool,
    /// Grants were sent behind that request, so that they need another one.
    pub is_needed_again: bool,
    /// The oldest grant that is not confirmed yet, and everything that the node has said since.
    held: VecDeque<Heard>,
    /// How many of these messages answer a request.
    answers: usize,
}

impl Confirmations {
    /// Holds a message back, behind the earlier ones.
    pub fn hold(&mut self, heard: Heard) {
        self.answers += usize::from(!matches!(heard, Heard::Push(_)));
        self.held.push_back(heard);
    }

    /// Removes the oldest message that was held back.
    pub fn take(&mut self) -> Option<Heard> {
        let heard = self.held.pop_front()?;
        self.answers -= usize::from(!matches!(heard, Heard::Push(_)));
        Some(heard)
    }

    /// How many of the oldest requests in flight have an answer that is being held back.
    #[must_use]
    pub fn answers(&self) -> usize {
        self.answers
    }

    /// How many pushes are being held back.
    #[must_use]
    pub fn pushes(&self) -> usize {
        self.held.len() - self.answers
    }
}
