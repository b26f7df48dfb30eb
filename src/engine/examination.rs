//! What the CLI needs to know about a handle in order to examine its servers. This is not part of the stable API.

use super::connection::Contacts;
use super::error::Error;
use super::handle::Redlock;

#[doc(hidden)]
impl Redlock {
    /// Returns where the connections to each node have led.
    pub fn contacts(&self) -> Result<Vec<Contacts>, Error> {
        self.shared.contacts()
    }

    /// Whether the handle still has work to finish, such as a release that the nodes or their replicas have not confirmed.
    pub fn has_unfinished_work(&self) -> Result<bool, Error> {
        self.shared.has_unfinished_work()
    }
}
