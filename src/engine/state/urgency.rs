//! Decides when a holder's locks matter more than the load on its server.
//!
//! A client spares a server TLS handshakes by continuing a connection that has timed out, and by staying with a server
//! that is loading. But such a connection may lead nowhere while a new one would work, and that must not cost a lock.

use super::State;
use crate::core::operation::Operation;
use crate::core::request::NodeId;
use crate::core::time::Now;

/// For how long the client opens new connections after the program has asked for an extension. The library cannot tell
/// how long that program will keep trying, nor when a lock expires that is extended by token. The compatibility layers
/// try for this long.
const EXTENSION_URGENT_MS: u64 = 5_000;

impl State {
    /// Records an operation that the program has started.
    #[inline]
    pub(super) fn note_urgency(&mut self, now: Now, operation: &Operation) {
        if matches!(operation, Operation::Extend { .. } | Operation::ExtendToken { .. }) {
            self.extends_until_mono_ns = now.mono_after_ms(EXTENSION_URGENT_MS);
        }
    }

    /// Gives up the node's kept connections if an attempt is due, and a lock cannot wait for them. The leases are
    /// examined at most once for each attempt.
    #[cold]
    pub(super) fn dial_afresh_if_urgent(&mut self, now: Now, node: NodeId) {
        if self.links[node].may_resume(now)
            && (now.mono_ns < self.extends_until_mono_ns || self.machine.has_lease_running_short(now, node))
        {
            self.links[node].abandon_kept();
        }
    }
}
