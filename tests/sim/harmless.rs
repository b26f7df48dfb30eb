//! An ordinary day: clients have the default settings, and servers and networks are slow at times, but nothing fails.
//!
//! Delays and pauses add up to at most 500 ms per request, a replica lags for at most 200 ms, and a first connection may
//! take more than a second. None of that may cost a call, a lease or a place in a queue.

use redlock::core::config::{Config, Patience};
use redlock::core::report::{Failure, Outcome, Status};
use redlock::core::request::{Reply, Request, RequestKind};
use redlock::core::time::NS_PER_MS;

use crate::client::{Asked, Claim, Pending};
use crate::knobs::{Guarding, Knobs};
use crate::last_word::is_silence;
use crate::node::key_of;
use crate::rng::Rng;
use crate::trace::named;
use crate::waiting::RENEWAL_MS;
use crate::world::World;

const CALLS: &str = "a slow moment fails no call";
const LEASES: &str = "a slow moment ends no lease";
const PLACES: &str = "a slow moment costs no place in a queue";

/// What distance, late packets and a pause may add to a request. The usual delay takes the rest of the 500 ms.
const DELAYS_NS: u64 = 496 * NS_PER_MS;
const LAG_MAX_NS: u64 = 200 * NS_PER_MS;
/// With the other delays, a first connection takes less than two seconds.
const FIRST_CONNECTION_MAX_NS: u64 = 1_400 * NS_PER_MS;
/// The time between two faults of one server, so that no request meets both.
const QUIET_NS: u64 = 1_500 * NS_PER_MS;
const TTL_MS: u64 = 10_000;
/// Long enough for a free lock. A shorter wait would be the caller's own reason to give up.
const WAIT_MIN_MS: u64 = 5_000;

impl Knobs {
    /// Keeps the numbers of nodes and clients and the kinds of locks, and replaces the settings and the faults.
    pub fn make_harmless(&mut self, rng: &mut Rng) {
        let distance_ns = rng.pick(&[0, 0, 75 * NS_PER_MS]);
        let tail_ns = rng.pick(&[1, 100, 170]) * NS_PER_MS;
        let pause_ns = DELAYS_NS - 2 * (distance_ns + tail_ns);
        *self = Knobs {
            is_harmless: true,
            guarding: Guarding::Partly,
            node_uptimes_s: vec![86_400; self.node_count],
            ttls_ms: [TTL_MS; 2],
            has_long_ttls: false,
            max_ttl_ms: TTL_MS,
            waits_ms: [WAIT_MIN_MS, 4 * WAIT_MIN_MS],
            own_token_one_in: 0,
            tail_one_in: rng.pick(&[50, 10]),
            tail_ns,
            stormy_ns: 2 * TTL_MS * NS_PER_MS,
            faults: Vec::new(),
            fault_count: 16 * self.node_count,
            fault_ns: [pause_ns / 2, pause_ns],
            planted_until_ns: None,
            has_twins: false,
            lives_on: false,
            hides_one_in: 0,
            forgets_one_in: 0,
            forgets_releases: false,
            can_kill: true,
            ..self.clone()
        };
        let config = Config::new(self.node_count).with_min_replicas(&vec![u64::from(self.confirms); self.node_count]);
        for client in &mut self.clients {
            (client.config, client.patience, client.distance_ns) = (config.clone(), Patience::Full, distance_ns);
            (client.busy_ns, client.stop_before_send, client.ordinary_ttl_max_ms) = (0, 0, u64::MAX);
        }
        let most_ppm = config.drift_ppm as i64 * 49 / 100;
        for clock in self.clients.iter_mut().map(|client| &mut client.clock).chain(&mut self.node_clocks) {
            clock.ppm = clock.ppm.clamp(-most_ppm, most_ppm);
        }
    }
}

impl World {
    /// A server or its replica pauses.
    pub fn slow_down(&mut self) {
        let node = self.rng.index(self.nodes.len());
        if self.now < self.quiet_until_ns[node] {
            return;
        }
        self.quiet_until_ns[node] = self.now + QUIET_NS;
        self.summary.faults += 1;
        if self.knobs.confirms && self.rng.one_in(2) {
            self.nodes[node].lags_until_ns = self.now + LAG_MAX_NS;
        } else {
            self.pause_node(node);
        }
    }

    /// How much longer than a request the client's next connection to this node takes.
    pub fn connection_delay_ns(&mut self, client: usize, node: usize) -> u64 {
        let is_first = || !self.conns.iter().any(|conn| (conn.client, conn.node) == (client, node));
        let is_slow = self.knobs.is_harmless && is_first() && self.rng.one_in(2);
        if is_slow { self.rng.below(FIRST_CONNECTION_MAX_NS) } else { 0 }
    }

    /// A call may fail only because of what clients have done with the lock.
    pub fn check_harmless_failure(&mut self, client: usize, pending: &Pending, failure: &Failure) {
        let has = |is_meant: fn(&Outcome) -> bool| failure.nodes.iter().any(|report| is_meant(&report.outcome));
        let wait_ms = pending.terms.wait_ms.filter(|&wait_ms| wait_ms > 0).unwrap_or(u64::MAX).min(WAIT_MIN_MS);
        let is_excused = match (pending.asked, failure.status) {
            (Asked::Ready, _) | (_, Status::Lost) => true,
            // An attempt's key is missing if another client has released it by its token.
            (_, Status::NotAcquired) if !(is_silence(failure) && failure.detail.is_some()) => {
                failure.nodes.is_empty() || has(|outcome| matches!(outcome, Outcome::Held(_) | Outcome::NotMine))
            }
            // The last attempt of a call that has waited for a busy lock is cut short. Its clock may run fast.
            (Asked::Lock { .. }, _) => (self.now - pending.submitted_ns) * 101 / 100 >= wait_ms * NS_PER_MS,
            (Asked::Extend { claim, .. }, _) => {
                let token = self.clients[client].claims[claim].token;
                self.clients[client].fate(token).is_robbed
            }
            // The lock has expired, or was released by its token, and a slow minority leaves that in doubt.
            _ => has(|outcome| *outcome == Outcome::NotMine),
        };
        if self.knobs.is_harmless && !is_excused {
            self.fail(CALLS, format!("{:?} failed with {failure}", pending.asked));
        }
    }

    /// A lease has ended. Unless it was released by its token, it must simply have expired.
    pub fn check_harmless_loss(&mut self, lost: Claim, is_early: bool) {
        let is_robbed = self.clients[lost.token.client].fate(lost.token).is_robbed;
        if self.knobs.is_harmless && (is_early || lost.extends_itself) && !is_robbed {
            self.fail(LEASES, format!("{} was lost", named(lost.token)));
        }
    }

    /// A client sends a request. It may leave a queue on a node that answers in order to join the clients that have
    /// formed one on another node. A waiter for several names leaves the later queues if it is not first in an earlier
    /// one. Otherwise a client leaves only when its call ends.
    pub fn note_departure(&mut self, client: usize, node: usize, request: &Request) {
        let (Request::Leave { key, .. }, true) = (request, self.knobs.is_harmless) else { return };
        let is_later_name = |pending: &Pending| match pending.asked {
            Asked::Lock { wanted, .. } => wanted.resources().skip(1).any(|resource| key_of(resource) == *key),
            _ => false,
        };
        let of = &mut self.clients[client];
        let may_join_others = self.nodes.len() > 1 && of.machine.stats().nodes[node].is_up == 1;
        // A node that has just connected may be the one that should keep the queue. The waiter can have decided to move
        // there just before the old node timed out, in the same tick.
        let is_new = |other: usize| other != node && self.now < of.history.connected_ns[other] + RENEWAL_MS * NS_PER_MS;
        let may_move = may_join_others || (0..self.nodes.len()).any(is_new);
        of.has_left_queue |= !may_move && !of.pending.iter().any(is_later_name);
    }

    /// Called when the client has nothing more to send.
    pub fn check_departures(&mut self, client: usize) {
        if self.clients[client].has_left_queue {
            self.fail(PLACES, format!("c{client} leaves a queue and goes on waiting"));
        }
    }

    /// A client reads a reply, which must not say that its place has expired.
    pub fn check_place(&mut self, client: usize, kind: RequestKind, reply: &Reply) {
        if self.knobs.is_harmless && kind == RequestKind::Turn && matches!(reply, Reply::Remaining(_)) {
            self.fail(PLACES, format!("a place of c{client} has expired"));
        }
    }
}
