//! Decides whether the program has a lock to lose, which matters more than the load on its server.
//!
//! Other clients spare a server TLS handshakes by continuing a connection that has timed out, and by staying with a
//! server that is loading. But such a connection may lead nowhere while a new one would work. Even a holder with a long
//! TTL cannot wait for it: the server may have lost the key, and another client can take the lock until it is restored.

use crate::core::machine::Machine;
use crate::core::operation::Operation;
use crate::core::time::{NS_PER_MS, Now};

/// For how long a program counts as a holder after an inspection. The layer for redis-py begins each extension with
/// one, and keeps trying for this long.
const AFTER_INSPECTION_MS: u64 = 5_000;

/// An estimate of the locks that the program holds by token, which the state machine does not know.
#[derive(Default)]
pub(super) struct Holding {
    /// How many leases were freed while they were held, and have not been released by token since.
    detached: usize,
    /// When the last lock that is held by token expires, on the lease clock.
    until_lease_ns: u64,
}

impl Holding {
    /// Records an operation that the program has started.
    #[inline]
    pub(super) fn note(&mut self, now: Now, operation: &Operation) {
        let after = |ms: u64| now.lease_ns.saturating_add(ms.saturating_mul(NS_PER_MS));
        match operation {
            Operation::ExtendToken { ttl_ms, .. } => self.prolong(now, after(*ttl_ms)),
            Operation::Inspect { .. } => self.prolong(now, after(AFTER_INSPECTION_MS)),
            Operation::UnlockToken { .. } if self.detached > 1 => self.detached -= 1,
            Operation::UnlockToken { .. } => *self = Holding::default(),
            _ => {}
        }
    }

    /// Records that the program has freed a lease without releasing it.
    #[cold]
    pub(super) fn note_detached(&mut self, now: Now, until_lease_ns: u64) {
        self.prolong(now, until_lease_ns);
        self.detached = self.detached.saturating_add(1);
    }

    /// Whether the program holds a lease, or may hold a lock by token.
    #[cold]
    pub(super) fn is_holder(&self, now: Now, machine: &Machine) -> bool {
        now.lease_ns < self.until_lease_ns || machine.has_leases(now)
    }

    fn prolong(&mut self, now: Now, until_lease_ns: u64) {
        if self.until_lease_ns <= now.lease_ns {
            self.detached = 0;
        }
        self.until_lease_ns = self.until_lease_ns.max(until_lease_ns);
    }
}
