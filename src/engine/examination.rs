//! What the CLI needs to know about a handle in order to examine its servers, and to finish its releases. This is not part of the stable API.

use super::connection::{ClusterView, Contacts};
use super::error::Error;
use super::handle::Redlock;
use crate::core::machine::closing::Closing;
use crate::core::machine::leftovers::Leftovers;

#[doc(hidden)]
impl Redlock {
    /// Returns where the connections to each node have led.
    pub fn contacts(&self) -> Result<Vec<Contacts>, Error> {
        self.shared.contacts()
    }

    /// Interprets an answer to `CLUSTER NODES` from the cluster of the handle's first node. The contacts have that node's
    /// TLS settings and login. The handle's own routing does not change.
    pub fn cluster_view(&self, answer: &str) -> Result<ClusterView, Error> {
        self.shared.cluster_view(answer)
    }

    /// Whether the handle still has work to finish, such as a release that the nodes or their replicas have not confirmed.
    pub fn has_unfinished_work(&self) -> Result<bool, Error> {
        self.shared.has_unfinished_work()
    }

    /// Returns the locks that would stay taken if the process ended now. While granted ones are among them, the handle
    /// connects again without a long back-off. A process that waits for its last releases calls this every few milliseconds.
    pub fn pursue_releases(&self) -> Result<Leftovers, Error> {
        self.shared.pursue_releases()
    }

    /// Like [`Redlock::close`] without a release, but does not wait for a restart or a failover. For a caller that does
    /// so itself with [`Redlock::pursue_releases`].
    pub fn close_briefly(&self, timeout_ms: u64) -> Result<(), Error> {
        self.shared.close(false, Some(timeout_ms), Closing::new)
    }
}
