//! What the machine knows about the application's event loop. `machine/leases/program_loop.rs` acts on it.

use crate::core::operation::{LeaseId, OpId};

/// Whether the application's event loop is running, and the work that depends on it.
#[derive(Debug, Clone, Default, Hash)]
pub struct ProgramLoop {
    /// The wait-clock time of the earliest automatic extension among newly acquired leases, or the end of one with a
    /// fixed TTL. The engine takes this value to schedule the driver thread, which leaves `None` until the next lease.
    pub first_extension_mono_ns: Option<u64>,
    /// The lock operations that are suspended because the event loop is blocked. `None`: the loop runs.
    pub waiting: Option<Vec<OpId>>,
    pub has_ended: bool,
    /// The wait-clock time until which suspended operations keep their places in the queues.
    pub places_kept_until_mono_ns: u64,
    /// Whether the thread that runs the machine at the moment must not extend the loop's leases.
    pub are_extensions_reserved: bool,
    /// The leases whose extensions have become due on such a thread, and wait for the loop.
    pub due_extensions: Vec<LeaseId>,
}

impl ProgramLoop {
    /// Copies whether the event loop is running, for the machine of a new cluster master. Suspended operations and
    /// scheduled extensions are not copied.
    pub fn clone_without_work(&self) -> ProgramLoop {
        let waiting = self.waiting.as_ref().map(|_| Vec::new());
        ProgramLoop { first_extension_mono_ns: None, waiting, due_extensions: Vec::new(), ..*self }
    }
}
