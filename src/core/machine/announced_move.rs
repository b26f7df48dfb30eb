//! Switches to a new master as soon as a Sentinel announces a failover, even if the old master still answers.
//!
//! The announcement comes about a second after the promotion, so the new master lacks the old master's writes of that
//! second. The client repeats its own writes: it resends its recent releases (`replicated_releases.rs`), and restores
//! the keys of its leases as after any failover (`renew.rs`).
//!
//! With `min_replicas`, the client does not subscribe to announcements, because `WAIT` fails on a replaced master.

use super::{Context, Machine};
use crate::core::causes::FaultWithCauses;
use crate::core::operation::LeaseId;
use crate::core::quorum::NodeSet;
use crate::core::request::{FaultKind, NodeId, Reply};
use crate::core::state::node::LinkState;
use crate::core::state::pending::ReplyTo;
use crate::core::time::{NS_PER_MS, Now};
use crate::core::validity::ttl_until;

/// The longest time that normally passes between a replica's promotion and the client's switch to it. The new master
/// may lack all releases that were sent during that time.
const ANNOUNCEMENT_DELAY_NS: u64 = 3_000 * NS_PER_MS;

impl Machine {
    /// Sets the nodes whose failovers Sentinels announce. The machine keeps the releases that these nodes have answered,
    /// to repeat them on a new master.
    #[doc(hidden)]
    #[must_use]
    pub fn with_announcements(mut self, nodes: NodeSet) -> Machine {
        for at in nodes.iter() {
            self.nodes[at].search.expects_announcements = true;
        }
        self
    }

    /// Begins to close the node's connection gracefully, because a Sentinel has announced another master.
    #[cold]
    pub(super) fn leave_replaced_master(&mut self, cx: &mut Context<'_>, at: NodeId) {
        let node = &mut self.nodes[at];
        if node.link_state() != LinkState::Up {
            return;
        }

        node.begin_graceful_close(cx.now, self.timeouts.needed_reply_timeout_ns());
        node.last_fault = Some(FaultWithCauses::new(FaultKind::Refused, "the Sentinels have replaced the master"));
        node.search.keep_retrying_for(cx.now, self.timeouts.connection_wait_ns());
        node.search.is_moving = true;

        // Schedule the remembered releases for the new master. They now count as unfinished work, so the driver and a
        // closing handle wait for them.
        node.answered_releases.repeat_all();
        node.answered_releases.forget_expired(cx.now);
        self.limit_repetition(cx.now, at);

        if self.nodes[at].connection.in_flight.is_empty() || self.nodes[at].is_suspect() {
            self.finish_graceful_close(cx, at);
        }
    }

    /// Repeats the latest releases on the new connection, before any other request. Otherwise a leftover key would make
    /// the lock seem busy, or make a later lease of that lock seem lost. Older releases follow when fewer requests are
    /// in flight.
    #[cold]
    pub(super) fn finish_announced_move(&mut self, now: Now, at: NodeId) {
        self.nodes[at].search.is_moving = false;
        self.resend_releases_to_new_master(now, at);

        while self.nodes[at].connection.in_flight.len() < self.config.limits.in_flight / 4
            && let Some(release) = self.nodes[at].answered_releases.pop_next_to_repeat(now)
        {
            self.release_on_nodes(now, NodeSet::of(at), &release, None);
            if release.since_mono_ns.saturating_add(ANNOUNCEMENT_DELAY_NS) < now.mono_ns {
                break;
            }
        }
    }

    /// Remembers a release that has deleted a key, so that it can be repeated on a new master, and sends the
    /// repetitions that are due. Called for the replies of a node whose failovers are announced by Sentinels.
    #[inline(never)]
    pub(super) fn remember_and_resend_releases(&mut self, now: Now, from: NodeId, reply_to: &ReplyTo, reply: &Reply) {
        if let (ReplyTo::Release { release, .. }, Reply::Done) = (reply_to, reply)
            && !release.is_callers_token
        {
            let node = &mut self.nodes[from];
            if node.search.is_moving {
                node.answered_releases.repeat_first(release);
                self.limit_repetition(now, from);
            } else {
                node.answered_releases.remember(release);
            }
        }

        self.resend_releases_to_new_master(now, from);
    }

    /// Restores a lease's key before the lease is released during a switch to a new master. That master may never have
    /// had the key, so the release would wrongly report a loss. After the renewal, the release fails only if another
    /// client has the lock.
    #[cold]
    pub(super) fn renew_before_release(&mut self, now: Now, lease_id: LeaseId) {
        let limit = self.fencing_counter_limit(self.median_time_us(now));
        for at in 0..self.nodes.len() {
            let Some(lease) = self.leases.get(lease_id) else { return };
            // Skip leases with a caller-chosen token, whose renewal would have to wait until earlier releases with that
            // token are confirmed (`reused_tokens.rs`).
            let is_renewable = lease.is_held(now) && lease.bounds.holds(at) && !lease.is_callers_token;
            // Both requests must fit into the queue of parked requests, or the release would overtake the renewal.
            let has_room = self.nodes[at].parked.len() + 2 <= self.nodes[at].limits.in_flight;

            if self.nodes[at].search.is_moving && is_renewable && has_room {
                let ttl_ms = ttl_until(now.lease_ns, lease.bounds.of(at), self.config.drift_ppm);
                let renewal = lease.extend_request(ttl_ms, limit, Some(now));
                self.send_or_park(now, at, renewal, ReplyTo::Nobody);
            }
        }
    }
}
