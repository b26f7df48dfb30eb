//! The descriptors that a thread polls.

use crate::core::router::LinkId;
use crate::net::sys::PollFd;

/// The descriptors for one call of `poll`, together with the node to which each socket belongs.
#[derive(Debug, Default)]
pub(crate) struct PollSet {
    pub(crate) fds: Vec<PollFd>,
    pub(super) nodes: Vec<LinkId>,
    /// The version number of the set, which increases whenever the descriptors to poll change.
    pub(crate) generation: u64,
}

impl PollSet {
    /// Whether the last poll found the wake-up descriptor readable. Other threads signal that descriptor to wake the
    /// polling thread. In `fds`, it comes after the sockets of the nodes.
    pub(crate) fn was_woken(&self) -> bool {
        self.fds.get(self.nodes.len()).is_some_and(PollFd::is_readable)
    }
}
