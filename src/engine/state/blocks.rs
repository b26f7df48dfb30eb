//! The leases under which a block of work runs, such as the scope of a C++ mutex. A close refuses new calls and ends
//! waits, but it spares these leases: the connections stay open, and the driver extends them until they are released.

use crate::core::router::{Call, RoutedLeaseId};

use super::State;

/// Whether a closed handle goes on working for the blocks that its close has spared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sparing {
    /// The handle is open, or its close has spared no block.
    No,
    /// A thread is still inside the close.
    DuringClose,
    /// The close has returned. The next close, or the end of the handle, closes the connections.
    AfterClose,
}

impl State {
    /// Whether the handle is closed, and extends no lease any more.
    pub(crate) fn has_ended(&self) -> bool {
        self.is_closed && self.sparing == Sparing::No
    }

    /// Records that a block runs under a lease. Returns false if a close came first.
    pub(crate) fn begin_block(&mut self, lease: RoutedLeaseId) -> bool {
        let is_accepted = self.cells.get(lease).is_some_and(|cell| cell.accept());
        if is_accepted {
            self.blocks.insert(lease, ());
        }
        is_accepted
    }

    /// Whether a close must leave this lease to its block.
    pub(crate) fn is_block(&self, lease: RoutedLeaseId) -> bool {
        self.blocks.contains_key(lease)
    }

    /// Forgets the blocks whose leases have ended, and returns whether any others are left.
    pub(crate) fn retain_running_blocks(&mut self) -> bool {
        self.blocks.retain(|lease, ()| self.cells.get(lease).is_some_and(|cell| cell.deadline().is_some()));
        !self.blocks.is_empty()
    }

    /// Treats the leases of all blocks like any other.
    pub(crate) fn forget_blocks(&mut self) {
        self.blocks.clear();
    }

    /// Ends a block if `operation` releases its lease, and returns whether it does. A closed handle admits that call.
    pub(crate) fn end_block(&mut self, operation: &Call) -> bool {
        let Call::Unlock { lease } = *operation else { return false };
        let was_block = self.blocks.remove(lease).is_some();
        if was_block {
            self.forget_term(lease);
        }
        was_block
    }
}
