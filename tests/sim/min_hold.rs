//! An attempt with a minimum hold time allows for a whole node timeout, but its release must not keep that allowance.

use redlock::core::config::PATIENT_REPLY_MS;
use redlock::core::request::Request;
use redlock::core::time::NS_PER_MS;

use crate::knobs::{ClientKnobs, Knobs};
use crate::rng::TokenId;
use crate::trace::named;
use crate::world::World;

const BOUND: &str = "a release keeps a lock for at most a second beyond its minimum";

/// Much more than the second that a release may add.
const LONG_NODE_TIMEOUT_MS: u64 = 1_600;

impl Knobs {
    pub fn lengthen_node_timeout(&mut self) {
        for ClientKnobs { config, .. } in &mut self.clients {
            config.node_timeout_ms = LONG_NODE_TIMEOUT_MS;
            config.stall_timeout_ms = 3 * LONG_NODE_TIMEOUT_MS;
            config.max_ttl_ms = config.max_ttl_ms.map(|max_ttl_ms| max_ttl_ms + 2 * LONG_NODE_TIMEOUT_MS);
        }
    }
}

impl World {
    /// A client sends a request. Without faults, it sends the release of a lease at once, and only once.
    pub fn check_min_hold_bound(&mut self, client: usize, request: &Request) {
        let (Request::Release { claim: released, token }, true) = (request, self.knobs.is_peaceful) else { return };
        let Some(token) = TokenId::parse(token).filter(|token| token.client == client) else { return };
        let of = &self.clients[client];
        let Some(claim) = of.claims.iter().rfind(|claim| claim.token == token) else { return };
        if released.min_hold_ms() == 0 || of.fates[token.count].is_chosen {
            return;
        }

        let kept_ms = (self.now - claim.since_ns) / NS_PER_MS + released.min_hold_ms();
        // The clocks of the simulator differ by a few percent, and the client allows for that.
        if kept_ms > (claim.wanted.min_hold_ms + PATIENT_REPLY_MS) * 115 / 100 {
            self.fail(BOUND, format!("{} stays taken for {kept_ms} ms", named(token)));
        }
    }
}
