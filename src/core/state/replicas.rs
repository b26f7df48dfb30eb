//! The messages of a node that are held back until its replicas have confirmed a grant. `machine/replicas.rs` has the
//! rules.

use std::collections::VecDeque;

use crate::core::request::{Fault, Push, Reply};

/// A message from a node.
#[derive(Debug, Clone, Hash)]
pub enum Heard {
    /// The answer to a request.
    Reply(Reply),
    /// The node refused the command used for a request, such as `EVALSHA`, so the request can be sent again as another
    /// command.
    Retry(Fault),
    /// A watched key has changed.
    Push(Push),
}

/// The state of the replicas' confirmations (`WAIT`) on one connection.
#[derive(Debug, Clone, Default, Hash)]
pub struct Confirmations {
    /// A `WAIT` is in flight.
    pub is_asked: bool,
    /// Grants were sent after the `WAIT` in flight, so they need another one.
    pub is_needed_again: bool,
    /// The oldest grant that is not confirmed yet, and everything that the node has said since.
    held: VecDeque<Heard>,
    /// How many of the held messages are answers to requests, as opposed to pushes.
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
