//! A failover can bring back a key that a client has released. That key must not cost the same client a later lease.

use redlock::core::config::Limits;
use redlock::core::operation::LeaseState;
use redlock::core::request::{GrantMode, Reply, Request};

use crate::node::{Key, about};
use crate::rng::TokenId;
use crate::trace::named;
use crate::world::World;

/// The client repeats its release before it restores the later lease's key.
const SUCCESSION: &str = "no lease ends on a key that its client has released";

impl World {
    /// Records that a server has refused to restore a lease's key only because of a key that the same client has
    /// released.
    pub fn note_released_key(&mut self, server: usize, request: &Request, reply: &Reply) {
        let (Request::Grant { how: GrantMode::Renew, claim, .. }, Reply::Not) = (request, reply) else { return };
        let Some((resource, token)) = about(request).filter(|_| claim.plain().is_some()) else { return };
        if self.clients[token.client].fate(token).doubted & (1 << server) == 0 {
            return;
        }

        let is_in_the_way = |key: &Key| key.resource == resource && key.token.client == token.client;
        let earlier = self.nodes[server].keys().find(is_in_the_way).map(|key| key.token);
        if let Some(earlier) = earlier.filter(|&earlier| self.is_release_remembered(earlier)) {
            self.clients[token.client].fate(token).blocked_by_released = Some(earlier);
        }
    }

    /// Whether the owner of this token has released its lease, and must repeat that release on a new master.
    fn is_release_remembered(&self, token: TokenId) -> bool {
        let of = &self.clients[token.client];
        let fate = &of.fates[token.count];
        // A client with a short list of releases may have had to drop some.
        let remembers = (self.knobs.confirms || self.knobs.announces) && of.knobs.config.limits == Limits::default();
        let is_repeatable = !(fate.is_chosen || fate.is_ambiguous || fate.is_released_by_token);
        let is_released = of.claims.iter().any(|claim| claim.token == token && claim.state == LeaseState::Released);
        remembers && is_repeatable && is_released
    }

    /// A lease was lost before its deadline.
    pub fn check_released_keys(&mut self, lost: TokenId) {
        if let Some(earlier) = self.clients[lost.client].fate(lost).blocked_by_released {
            self.fail(SUCCESSION, format!("{} was lost to the key of {}", named(lost), named(earlier)));
        }
    }
}
