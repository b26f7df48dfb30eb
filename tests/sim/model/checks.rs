//! The conditions that must hold in every state.

use std::fmt;
use std::rc::Rc;

use redlock::core::machine::census::Census;
use redlock::core::time::NS_PER_MS;

use super::client::{Claim, at};
use super::node::Node;
use super::scenario::{Act, Trouble};
use super::world::{CLIENTS, NODES, Wire, World};
use crate::recovery::CLOSURE;
use crate::rng::TokenId;
use crate::trace::named;

/// At no moment in true time may two clients use the same lock.
pub const EXCLUSION: &str = "at most one holder";
/// Nobody gets a lock before the minimum of the last holder has passed.
pub const MINIMUM: &str = "a minimum lasts";
/// A quorum of nodes has the key of a valid lease until its end.
pub const BACKING: &str = "a valid lease is backed by a quorum";
/// A lease that was lost, released or expired never becomes valid again.
pub const FINALITY: &str = "an ended lease stays ended";
/// Fencing tokens grow from holder to holder.
pub const FENCING: &str = "fencing tokens grow";
/// Each reply belongs to the request that it answers.
pub const ORDER: &str = "replies match their requests";
/// Requests are sent only to connected nodes.
pub const ASKING: &str = "asks connected nodes only";
/// At rest, every operation has ended exactly once.
pub const ENDING: &str = "every operation ends once";
/// A successful unlock requires a quorum of deletions.
pub const RELEASE: &str = "a release deletes a quorum of keys";
/// A successful extension requires a quorum of nodes that had the key.
pub const EXTENSION: &str = "an extension reaches a quorum of keys";
/// A client that has nothing left to do or send has left no keys except those of its lease.
pub const CLEANLINESS: &str = "no key outlives its release";
/// No state is kept forever.
pub const OBLIVION: &str = "no state is kept forever";
/// No queue grows without limit.
pub const BOUNDS: &str = "queues are bounded";
/// The library neither fails an assertion nor overflows.
pub const PANIC: &str = "nothing panics";

/// Maximum number of messages in flight on one connection, and of pending releases.
const QUEUE_MAX: usize = 16;

#[derive(Debug, Clone)]
pub struct Violation {
    pub check: &'static str,
    pub detail: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "'{}' is violated: {}", self.check, self.detail)
    }
}

/// The correct quorum, independent of the library's calculation.
const QUORUM: usize = NODES / 2 + 1;

impl World {
    pub fn check(&mut self) {
        self.check_exclusion();
        for client in 0..CLIENTS {
            self.check_backing(client);
            self.check_bounds(client);
            self.check_cleanliness(client);
            if self.is_at_rest() {
                self.check_rest(client);
            }
        }
    }

    fn claim(&self, client: usize) -> Option<&Claim> {
        self.clients[client].claim.as_ref()
    }

    fn check_exclusion(&mut self) {
        let is_holder = |&client: &usize| self.claim(client).is_some_and(|claim| claim.is_valid(self.now_ns));
        if (0..CLIENTS).filter(is_holder).count() > 1 {
            self.fail(EXCLUSION, "both clients hold the lock".to_owned());
        }
    }

    fn check_backing(&mut self, client: usize) {
        let Some(claim) = self.claim(client).filter(|claim| claim.is_valid(self.now_ns)) else { return };
        let has = |node: &&Node, resource| node.holds_until(resource, claim.token) >= claim.valid_until_ns;
        let backs = |node: &&Node| self.scenario.wanted[client].resources().all(|resource| has(node, resource));
        let backing = self.nodes.iter().filter(backs).count();
        if backing < QUORUM && !self.robbed.contains(&claim.token) {
            let left_ms = (claim.valid_until_ns - self.now_ns) as f64 / 1e6;
            self.fail(BACKING, format!("c{client} may use its lock for {left_ms} ms, kept by {backing} nodes"));
        }
    }

    pub fn check_grant(&mut self, client: usize, fence: Option<u64>) {
        if self.now_ns < self.rests_until_ns {
            let left_ms = (self.rests_until_ns - self.now_ns) as f64 / 1e6;
            self.fail(MINIMUM, format!("c{client} got the lock {left_ms} ms before the end"));
        }
        self.rests_until_ns = self.now_ns + self.scenario.wanted[client].min_hold_ms * NS_PER_MS;
        let Some(fence) = fence else { return };
        if fence <= self.highest_fence {
            self.fail(FENCING, format!("c{client} got {fence} after {}", self.highest_fence));
        }
        self.highest_fence = self.highest_fence.max(fence);
    }

    pub fn check_success(&mut self, check: &'static str, client: usize, confirmations: usize, has_succeeded: bool) {
        if has_succeeded && confirmations < QUORUM {
            self.fail(check, format!("c{client}'s call has succeeded with {confirmations} confirmations"));
        }
    }

    /// Without faults, an unlock leaves neither an extension in progress nor anything that a close would warn of.
    pub fn check_unlock_is_final(&mut self, client: usize) {
        let (of, scenario) = (&self.clients[client], &self.scenario);
        let is_undisturbed = scenario.replicated > 0 && scenario.trouble == Trouble::Nothing && scenario.jumps == 0;
        let is_extending = of.asides.iter().any(|aside| aside.1 == Act::ExtendAside);
        if is_undisturbed && (is_extending || of.machine.locks_left(at(self.now_ns)) > 0) {
            self.fail(CLOSURE, format!("c{client} has unlocked, but is not done with its lease"));
        }
    }

    fn check_bounds(&mut self, client: usize) {
        let longest = |wire: &Rc<Wire>| wire.to_node.len().max(wire.to_client.len()).max(wire.unaccounted.len());
        let longest = self.wires[client].iter().map(longest).max().unwrap_or_default();
        let census = self.clients[client].machine.census();
        let most = longest.max(census.pending_releases / NODES).max(census.parked / NODES);
        if most > QUEUE_MAX {
            self.fail(BOUNDS, format!("c{client} has {most} entries in one queue"));
        }
    }

    fn check_cleanliness(&mut self, client: usize) {
        let of = &self.clients[client];
        let census = of.machine.census();
        let is_settled = of.pending.is_none()
            && census.in_flight + census.parked + census.pending_releases == 0
            && self.wires[client].iter().all(|wire| wire.is_empty());
        if !is_settled {
            return;
        }
        let is_left =
            |token: TokenId| token.client == client && of.claim.as_ref().is_none_or(|claim| claim.token != token);
        let left = self.nodes.iter().enumerate().find_map(|(at, node)| {
            let key = node.keys().find(|key| is_left(key.token) && self.scenario.wanted[client].has(key.resource))?;
            Some(format!("{} is left on n{at}, and c{client} knows nothing of it", named(key.token)))
        });
        if let Some(detail) = left {
            self.fail(CLEANLINESS, detail);
        }
    }

    fn check_rest(&mut self, client: usize) {
        let of = &self.clients[client];
        if of.pending.is_some() || !of.asides.is_empty() {
            return self.fail(ENDING, format!("c{client} waits for ever"));
        }
        let census = of.machine.census();
        let leases = usize::from(of.claim.is_some());
        let resources = census.resources.min(leases * self.scenario.wanted[client].resources().count());
        if census != (Census { leases, resources, ..Census::default() }) {
            self.fail(OBLIVION, format!("c{client} still has {census:?}"));
        }
    }
}
