//! What clients owe their callers around releases and replaced masters, beyond the safety of their leases.

use redlock::core::config::RestartGuard;
use redlock::core::operation::LeaseState;
use redlock::core::request::{Reply, Request, RequestKind};
use redlock::core::time::NS_PER_MS;

use crate::checks::PERSEVERANCE;
use crate::client::{Asked, Claim, Pending};
use crate::knobs::{Fault, Guarding, Knobs, minority};
use crate::net::ConnId;
use crate::rng::{Rng, TokenId};
use crate::trace::named;
use crate::workloads::Workload;
use crate::world::{Event, World};

/// After a successful unlock, no extension of its lease is in progress, and a close does not warn of the lock.
pub const CLOSURE: &str = "an unlock is the last word";
/// Only a `WAIT` can tell a waiter that its master has been replaced.
const VIGILANCE: &str = "a waiter checks its master";

/// A waiter sends a `WAIT` after the first answer that it gets in each period of two seconds.
const UNCHECKED_MAX_NS: u64 = 4_500 * NS_PER_MS;

impl Knobs {
    /// Makes rare coincidences likely. Clients with `min_replicas` get the recommended set-up, one node with the default
    /// restart guard, which fails over often. For other clients, a minority of the nodes is down from the start.
    pub fn strike_holders(&mut self, rng: &mut Rng) {
        self.strikes_holders = true;
        if !self.confirms {
            self.mutes = minority(rng, self.node_count, true);
            return self.faults.push(Fault::ServerPause);
        }
        (self.node_count, self.guarding, self.planted_until_ns) = (1, Guarding::Partly, None);
        (self.hides_one_in, self.can_kill, self.own_token_one_in) = (0, true, 4);
        self.faults = vec![Fault::Failover, Fault::Failover, Fault::Handover, Fault::ConnectionReset];
        for client in &mut self.clients {
            (client.config.node_count, client.config.restart_guard) = (1, RestartGuard::Auto);
            client.rounds += 3;
        }
    }
}

impl World {
    /// A client has just acquired a lock.
    pub fn strike_holder(&mut self, client: usize) {
        if self.knobs.workload == Workload::Refusals && client == 0 && !self.is_calm && self.rng.one_in(4) {
            self.upset(0);
        }
        if !self.knobs.strikes_holders || self.is_calm || self.rng.one_in(2) {
            return;
        }
        if self.nodes[0].former.is_some() {
            // Its next connection may lead to the replaced master.
            self.reset(client, 0);
        } else {
            self.at(self.now, Event::Fault);
        }
    }

    /// An unlock has succeeded. The program may pass the lease's token to its next lock call.
    pub fn note_unlock(&mut self, client: usize, at: usize) {
        let of = &mut self.clients[client];
        let Claim { token, wanted, .. } = of.claims[at];
        // Without `CLIENT KILL`, a server may execute an abandoned release at any time.
        if self.knobs.confirms && self.knobs.can_kill && wanted.is_exclusive() && !of.fate(token).is_chosen {
            of.own_tokens[usize::from(wanted.first())] = Some(token);
        }
        let extends = |pending: &Pending| matches!(pending.asked, Asked::Extend { claim, .. } if claim == at);
        // With several nodes, an extension may be waiting for one that the unlock does not need.
        if self.nodes.len() == 1 && of.pending.iter().any(extends) {
            self.fail(CLOSURE, format!("{} is unlocked, and still being extended", named(token)));
        }
    }

    /// The client is about to read a reply. If that is the only release of a lease, returns what [`World::check_warning`] needs.
    pub fn before_release(
        &mut self,
        client: usize,
        kind: RequestKind,
        reply: &Reply,
        token: TokenId,
    ) -> Option<(u64, usize)> {
        let fate = *self.clients[token.client].fate(token);
        let is_only = self.nodes.len() == 1 && self.knobs.has_long_ttls && !fate.is_chosen && !fate.is_exposed;
        (is_only && kind == RequestKind::Release && *reply == Reply::Done)
            .then(|| (self.summary.unlocked, self.locks_left(client)))
    }

    /// If the reply has completed an unlock, a close would warn of one lock fewer than before.
    pub fn check_warning(&mut self, client: usize, before: Option<(u64, usize)>) {
        let Some((unlocked, left)) = before else { return };
        // The reply may have made room for the repetition of another release.
        let has_sent_more = !self.clients[client].unsent.is_empty();
        if self.summary.unlocked > unlocked && !has_sent_more && self.locks_left(client) >= left.max(1) {
            self.fail(CLOSURE, format!("c{client} counts a successful release as unconfirmed"));
        }
    }

    fn locks_left(&self, client: usize) -> usize {
        self.clients[client].machine.locks_left(self.clients[client].now(self.now))
    }

    /// Checks that no thread stops reading while released keys and unreachable nodes together prevent a quorum.
    pub fn check_blocking_minority(&mut self, client: usize) {
        let of = &self.clients[client];
        if !self.knobs.has_long_ttls || self.is_calm || self.knobs.has_twins || !self.knobs.can_kill || of.is_attended()
        {
            return;
        }
        let is_blocking = |claim: &&Claim| {
            let fate = of.fates[claim.token.count];
            let keeps = |node: usize| self.nodes[node].holds_until(self.now, claim.wanted.first(), claim.token) > 0;
            let able = (0..self.nodes.len()).filter(|&node| of.machine.is_connected(node) && !keeps(node)).count();
            let is_released =
                claim.state == LeaseState::Released && !(fate.is_left || fate.is_ambiguous || fate.is_chosen);
            is_released && (0..self.nodes.len()).any(keeps) && able < self.quorum()
        };
        if let Some(claim) = of.claims.iter().find(is_blocking) {
            self.fail(PERSEVERANCE, format!("c{client} is idle, and {} prevents a quorum", named(claim.token)));
        }
    }

    /// A server executes a request, which may be a waiter's read of a key.
    pub fn check_vigilance(&mut self, conn: ConnId, request: &Request) {
        let (on, is_read) = (&self.conns[conn], request.kind() == RequestKind::Remaining);
        let of = &self.clients[on.client];
        let [Pending { asked: Asked::Lock { .. }, submitted_ns, .. }] = of.pending[..] else { return };
        let since_ns = submitted_ns.max(on.waited_ns).max(on.steady_ns).max(self.knobs.stormy_ns);
        let is_overdue = self.now.saturating_sub(since_ns) > UNCHECKED_MAX_NS;
        if self.knobs.confirms && self.nodes.len() == 1 && is_read && is_overdue && !of.is_host() {
            self.fail(VIGILANCE, format!("c{} waits without asking for the replicas", on.client));
        }
    }
}
