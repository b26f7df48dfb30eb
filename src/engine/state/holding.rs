//! Decides whether the program has a lock to lose, which matters more than the load on its server.
//!
//! Other clients spare a server TLS handshakes by continuing a connection that has timed out, and by staying with a
//! server that is loading. But such a connection may lead nowhere while a new one would work. Even a holder with a long
//! TTL cannot wait for it: the server may have lost the key, and another client can take the lock until it is restored.

use std::hash::BuildHasher;

use foldhash::quality::FixedState;

use crate::core::machine::Machine;
use crate::core::operation::{LeaseId, Operation};
use crate::core::time::{NS_PER_MS, Now};

/// For how long a program counts as a holder after an inspection. The layer for redis-py begins each extension with
/// one, and keeps trying for this long.
const AFTER_INSPECTION_MS: u64 = 5_000;

/// For how long a program counts as a holder after a release that is still unconfirmed. It may be about to exit, which
/// would leave the lock taken. This is how long the CLI waits for a release in a failover. Without a limit, former
/// holders could keep a server overloaded for their whole TTL.
const AFTER_RELEASE_MS: u64 = 15_000;

/// The maximum number of locks whose release by token is noticed. Any further one counts until it expires.
const BY_TOKEN_MAX: usize = 64;

/// The locks that the program may hold by token, which the state machine does not know. Times are on the lease clock.
#[derive(Default)]
pub(super) struct Holding {
    /// For each lock, a hash of its key and token, and when it expires.
    by_token: Vec<(u64, u64)>,
    /// Until when the program may hold a lock that is not in that list.
    others_until_ns: u64,
}

impl Holding {
    /// Records an operation that the program has started. Returns true if it may have made the program a holder just
    /// now, because a token can come from another process.
    #[inline]
    pub(super) fn note(&mut self, now: Now, operation: &Operation) -> bool {
        let after = |ms: u64| now.lease_ns.saturating_add(ms.saturating_mul(NS_PER_MS));
        match operation {
            Operation::ExtendToken { key, token, ttl_ms } => self.set_expiry(now, key, token, after(*ttl_ms)),
            Operation::UnlockToken { key, token } => self.set_expiry(now, key, token, 0),
            Operation::Inspect { .. } => self.others_until_ns = self.others_until_ns.max(after(AFTER_INSPECTION_MS)),
            _ => return false,
        }
        true
    }

    /// Records that the program is freeing a lease without releasing it.
    #[cold]
    pub(super) fn note_detached(&mut self, now: Now, machine: &Machine, lease: LeaseId, until_ns: u64) {
        if let Some((key, token)) = machine.key_and_token(lease) {
            self.set_expiry(now, key, token, until_ns);
        }
    }

    /// Whether the program holds a lease, may hold a lock by token, or is still releasing a lock.
    #[cold]
    pub(super) fn is_holder(&self, now: Now, machine: &Machine) -> bool {
        let until_ns = self.by_token.iter().map(|&(_, until_ns)| until_ns).fold(self.others_until_ns, u64::max);
        now.lease_ns < until_ns || machine.has_leases(now) || machine.is_releasing(now, AFTER_RELEASE_MS * NS_PER_MS)
    }

    #[inline(never)]
    fn set_expiry(&mut self, now: Now, key: &[u8], token: &[u8], until_ns: u64) {
        let hash = FixedState::default().hash_one((key, token));
        self.by_token.retain(|&(other, other_until_ns)| other != hash && now.lease_ns < other_until_ns);
        if self.by_token.len() < BY_TOKEN_MAX {
            self.by_token.push((hash, until_ns));
        } else {
            self.others_until_ns = self.others_until_ns.max(until_ns);
        }
    }
}
