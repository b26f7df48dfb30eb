//! Keeps a handle open for as long as the program has a clone of the handle or one of its leases. The driver thread's
//! reference does not keep the handle open, or the handle would never be closed and the driver would never exit.

use std::ops::Deref;
use std::sync::Arc;

use super::shared::Shared;

/// Keeps a handle open. The handle's clones and leases share one `Owner`, which closes the handle when the last of them
/// is dropped. The driver thread refers only to [`Shared`], so it does not keep the handle open.
pub(crate) struct Owner(Arc<Shared>);

impl Owner {
    pub(crate) fn new(shared: Shared) -> Owner {
        Owner(Arc::new(shared))
    }
}

impl Deref for Owner {
    type Target = Arc<Shared>;

    fn deref(&self) -> &Arc<Shared> {
        &self.0
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.0.close_without_waiting();
    }
}
