//! Decides when a client looks for the successor of a master that has lost its replicas. It either sends a scout or
//! connects again, as `state/known_replicas.rs` explains. Both happen at [`NodeTimer::Search`].

use super::Replication;
use crate::core::entropy::Entropy;
use crate::core::request::NodeId;
use crate::core::state::node_timers::NodeTimer;
use crate::core::state::search::SEARCH_INTERVAL_NS;
use crate::core::time::NS_PER_MS;

/// The longest time by which a client with TLS puts a reconnection off, so that the handshakes of many clients do not
/// stall the master.
const TLS_SPREAD_MAX_MS: u64 = 4_000;

/// The range of the time between two scouts, once they no longer go out every second.
const RARE_SCOUT_MIN_NS: u64 = 6 * SEARCH_INTERVAL_NS;
const RARE_SCOUT_MAX_NS: u64 = 10 * SEARCH_INTERVAL_NS;

impl Replication<'_> {
    /// Schedules the next reconnection of a client without scouts. Only the first one of a search is due at once.
    pub(super) fn schedule_reconnection(&mut self, at: NodeId, is_first: bool, entropy: &mut dyn Entropy) {
        let node = &mut self.nodes[at];
        let mut pause_ns = if is_first { 0 } else { SEARCH_INTERVAL_NS };
        if node.process.replicas.has_tls() {
            // A holder must reach a new master before its key expires there.
            let spread_ms = node.shortest_ttl_ms.map_or(0, |ttl_ms| ttl_ms / 4).min(TLS_SPREAD_MAX_MS);
            pause_ns += entropy.up_to(spread_ms * NS_PER_MS);
        }
        node.timers[NodeTimer::Search].within(self.now, pause_ns);
    }

    /// Makes sure that another scout follows while the master is deserted.
    pub(super) fn keep_scouting(&mut self, at: NodeId) {
        if self.nodes[at].process.replicas.is_scouting() {
            self.schedule_scout(at, RARE_SCOUT_MAX_NS);
        }
    }

    /// Puts the master in doubt, so that the host sends a scout and new locks wait for it.
    pub fn request_scout(&mut self, at: NodeId, entropy: &mut dyn Entropy) {
        let node = &mut self.nodes[at];
        node.process.replicas.renew_suspicion();
        node.connection.is_in_doubt = true;
        self.schedule_scout(at, RARE_SCOUT_MAX_NS - entropy.up_to(RARE_SCOUT_MAX_NS - RARE_SCOUT_MIN_NS));
    }

    /// Call this before a lock call begins, because nobody handles the timers of an idle client.
    #[inline]
    pub fn request_overdue_scouts(&mut self, entropy: &mut dyn Entropy) {
        for at in 0..self.nodes.len() {
            let node = &mut self.nodes[at];
            if node.process.replicas.is_scouting() && node.timers[NodeTimer::Search].take(self.now) {
                self.request_scout(at, entropy);
            }
        }
    }

    /// At first, all clients look when the server's clock begins a second, so that they move together. Later they look
    /// after `rare_pause_ns`.
    fn schedule_scout(&mut self, at: NodeId, rare_pause_ns: u64) {
        let node = &mut self.nodes[at];
        let pause_ns = if node.process.replicas.is_scouting_eagerly(self.now) {
            let time_ns = node.time.estimate_us(self.now).unwrap_or(0).saturating_mul(1_000);
            SEARCH_INTERVAL_NS - time_ns % SEARCH_INTERVAL_NS
        } else {
            rare_pause_ns
        };
        node.timers[NodeTimer::Search].within(self.now, pause_ns);
    }
}
