//! Treats a token like a lease while this handle's own last grant or extension of it is valid.
//!
//! A caller that has only a token cannot know whether its lock is still held, so a restarted node does not count for
//! its extension. But while the lock is certainly held, no other client can have a lease that the node has forgotten.

use std::collections::BTreeMap;

use super::RestartGuardState;
use super::old_master::old_master_time_left_ns;
use crate::core::claim::Claim;
use crate::core::request::{Bytes, NodeId};
use crate::core::state::node::Node;
use crate::core::time::Now;

/// Maximum number of names whose tokens are remembered. Further tokens stay subject to the guard.
const NAMES_MAX: usize = 65_536;

/// Expired entries are removed after this many new ones, or after as many as the last removal has left.
const PURGE_INTERVAL_MIN: usize = 64;

/// The locks that this handle has detached from their leases, or has extended by token.
#[derive(Debug, Clone, Default, Hash)]
pub(super) struct OwnTokens {
    /// Until when each name is certainly held with its token, on the lease clock.
    valid_until_ns: BTreeMap<(Bytes, Bytes), u64>,
    records_until_purge: usize,
}

impl OwnTokens {
    fn record(&mut self, now: Now, name: &Bytes, token: &Bytes, valid_until_ns: u64) {
        if self.records_until_purge == 0 {
            self.valid_until_ns.retain(|_, until_ns| now.lease_ns < *until_ns);
            self.records_until_purge = self.valid_until_ns.len().max(PURGE_INTERVAL_MIN);
        }
        self.records_until_purge -= 1;

        let key = (name.clone(), token.clone());
        if self.valid_until_ns.len() < NAMES_MAX || self.valid_until_ns.contains_key(&key) {
            let known_ns = self.valid_until_ns.entry(key).or_default();
            *known_ns = valid_until_ns.max(*known_ns);
        }
    }

    /// Until when the token certainly holds all names of `claim`, on the lease clock. 0 if that is unknown.
    fn valid_until_ns(&self, claim: &Claim, token: &Bytes) -> u64 {
        let of_name = |name: &Bytes| self.valid_until_ns.get(&(name.clone(), token.clone())).copied().unwrap_or(0);
        claim.names().map(of_name).min().unwrap_or(0)
    }

    /// Forgets the tokens of the names for which `is_meant` is true.
    pub(super) fn forget_names(&mut self, is_meant: impl Fn(&Bytes) -> bool) {
        self.valid_until_ns.retain(|(name, _), _| !is_meant(name));
    }
}

impl RestartGuardState {
    /// Records that a quorum keeps the keys of `claim` with `token` until this time on the lease clock.
    pub fn record_own_token(&mut self, now: Now, claim: &Claim, token: &Bytes, valid_until_ns: u64) {
        if self.config.guards_votes() {
            for name in claim.names() {
                self.own_tokens.record(now, name, token, valid_until_ns);
            }
        }
    }

    /// Forgets a token whose lock is being released, or has turned out to be lost.
    pub fn forget_own_token(&mut self, claim: &Claim, token: &Bytes) {
        for name in claim.names() {
            self.own_tokens.valid_until_ns.remove(&(name.clone(), token.clone()));
        }
    }

    /// Whether the node's confirmation of an extension by token counts although the node may have restarted.
    /// `lease_until_ns` is the deadline of this handle's held lease with that token, or 0 if there is none.
    ///
    /// As for a lease, the lock must outlast the time in which a replaced master may still grant it (`old_master.rs`).
    pub fn vouches_for_token(
        &self,
        now: Now,
        nodes: &[Node],
        node: NodeId,
        claim: &Claim,
        token: &Bytes,
        lease_until_ns: u64,
    ) -> bool {
        let rival_ns = old_master_time_left_ns(now, nodes, node).max(self.inherited_old_master_left_ns(now, claim));
        now.lease_ns.saturating_add(rival_ns) < self.own_tokens.valid_until_ns(claim, token).max(lease_until_ns)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expired_tokens_do_not_pile_up() {
        let mut tokens = OwnTokens::default();
        for number in 0..10_000_u64 {
            let name = Bytes::from(&number.to_be_bytes()[..]);
            tokens.record(Now { mono_ns: 0, lease_ns: number }, &name, &name, number + 100);
            assert!(tokens.valid_until_ns.len() <= 200);
        }
    }
}
