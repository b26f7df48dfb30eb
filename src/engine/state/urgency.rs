//! Decides when a holder's locks matter more than the load on its server.
//!
//! A client spares a server TLS handshakes by continuing a connection that has timed out, and by staying with a server
//! that is loading. But such a connection may lead nowhere while a new one would work, and that must not cost a lock.

use crate::core::machine::Machine;
use crate::core::operation::Operation;
use crate::core::request::NodeId;
use crate::core::time::Now;

/// For how long the client opens new connections after the program has asked for an extension. The library cannot tell
/// how long that program will keep trying, nor when a lock expires that is extended by token. The compatibility layers
/// try for this long.
const EXTENSION_URGENT_MS: u64 = 5_000;

/// What the program's calls say about its locks, beyond the leases that the state machine knows.
#[derive(Default)]
pub(super) struct Urgency {
    /// Until when the program may be trying to extend a lock, on the wait clock.
    extends_until_mono_ns: u64,
}

impl Urgency {
    /// Records an operation that the program has started.
    #[inline]
    pub(super) fn note(&mut self, now: Now, operation: &Operation) {
        if matches!(operation, Operation::Extend { .. } | Operation::ExtendToken { .. }) {
            self.extends_until_mono_ns = now.mono_after_ms(EXTENSION_URGENT_MS);
        }
    }

    /// Whether a lock cannot wait for a connection to `node` that has already timed out.
    pub(super) fn needs_new_connection(&self, now: Now, machine: &Machine, node: NodeId) -> bool {
        now.mono_ns < self.extends_until_mono_ns || machine.has_lease_running_short(now, node)
    }

    /// Whether the client holds a lease, or is extending a lock by token.
    #[cold]
    pub(super) fn is_holder(&self, now: Now, machine: &Machine) -> bool {
        now.mono_ns < self.extends_until_mono_ns || machine.held_leases(now).next().is_some()
    }
}
