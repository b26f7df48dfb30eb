//! Checks that locks become free: a few seconds after the faults, no key that its running client has given up blocks a lock.
//!
//! Most schedules have leases of a second or less, whose keys expire before they could count as stuck. The check therefore needs
//! the schedules with `has_long_ttls`.

use redlock::core::operation::LeaseState;
use redlock::core::time::NS_PER_MS;

use crate::node::{Key, Node};
use crate::rng::TokenId;
use crate::trace::named;
use crate::world::World;

const LIVENESS: &str = "a lock that nobody holds is free";

/// How long a client may need to free a lock. It repeats a refused release, searches for the master and connects again, each at
/// intervals of a second.
const FREE_WITHIN_NS: u64 = 3_500 * NS_PER_MS;

/// When the check runs, counted from the end of the faults. It covers what was given up in the first half second.
pub const CHECKED_AFTER_NS: u64 = FREE_WITHIN_NS + 500 * NS_PER_MS;

impl World {
    /// Called once, [`CHECKED_AFTER_NS`] after the faults.
    pub fn check_liveness(&mut self) {
        let keys: Vec<Key> = self.nodes.iter().flat_map(Node::keys).collect();
        for Key { resource, token, .. } in keys {
            let keeps = |node: &&Node| node.holds_until(self.now, resource, token) > 0;
            let is_blocked = self.nodes.iter().filter(keeps).count() > self.nodes.len() - self.quorum();
            if is_blocked && self.was_given_up(token) && !self.may_block(token) {
                self.fail(LIVENESS, format!("{} still blocks {resource}", named(token)));
            }
        }
    }

    /// Whether the lease with this token was released, or its attempt has failed, long enough ago.
    fn was_given_up(&mut self, token: TokenId) -> bool {
        let of = &mut self.clients[token.client];
        let fate = *of.fate(token);
        let since_ns = match of.claims.iter().rfind(|claim| claim.token == token) {
            Some(claim) if claim.state == LeaseState::Released => fate.unlocked_ns,
            Some(_) => return false,
            None => fate.locked_ns,
        };
        of.is_alive && since_ns + FREE_WITHIN_NS <= self.now
    }

    /// The exceptions that `docs/failover.md` lists.
    pub fn may_block(&mut self, token: TokenId) -> bool {
        let fate = *self.clients[token.client].fate(token);
        // The caller has chosen the token, or has passed it on to somebody who has extended the lock by it.
        let is_shared_token = fate.is_chosen || fate.is_ambiguous;
        // Without `min_replicas`, a release is not repeated on a new master.
        let is_lost_in_failover = fate.is_revived && !self.knobs.confirms;
        // The server may execute a SET after its release, because the client could not close the connection of the SET.
        let may_be_overtaken = !self.knobs.can_kill || self.knobs.has_twins;
        is_shared_token || is_lost_in_failover || may_be_overtaken
    }
}
