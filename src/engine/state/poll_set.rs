//! The descriptors that a thread polls.

use crate::core::request::NodeId;
use crate::net::sys::PollFd;

/// Descriptors to poll, and the node of each.
#[derive(Debug, Default)]
pub(crate) struct PollSet {
    pub(crate) fds: Vec<PollFd>,
    pub(super) nodes: Vec<NodeId>,
    /// Increases whenever the set changes.
    pub(crate) generation: u64,
}

impl PollSet {
    /// Whether the wake-up descriptor, which follows those of the nodes, is readable.
    pub(crate) fn is_kicked(&self) -> bool {
        self.fds.get(self.nodes.len()).is_some_and(PollFd::is_readable)
    }
}
