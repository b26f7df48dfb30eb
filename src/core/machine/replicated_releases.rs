//! With `min_replicas`, a release is repeated on a new master that may have missed it. Otherwise the released key would
//! block the lock there for its whole TTL.
//!
//! No caller waits for the replicas to confirm a release, but the handle remembers the release until a later `WAIT` has
//! succeeded. Usually that is the `WAIT` of the next grant. If no grant follows, a `WAIT` is sent just for the release,
//! and is repeated every second while too few replicas confirm. Each such failure also starts a search for the current
//! master, so even an idle client notices a failover.
//!
//! Only releases with tokens that the library generated are repeated. A token that the caller chose may be in use again
//! by the time of the repetition, even in another process.

use super::Machine;
use crate::core::quorum::NodeSet;
use crate::core::request::{Bytes, FaultKind, How, NodeId, Reply, Request, RequestKind, ServerInfo};
use crate::core::slot;
use crate::core::state::connection::Connection;
use crate::core::state::node::Node;
use crate::core::state::node_timers::NodeTimer;
use crate::core::state::pending::{Pending, ReplyTo};
use crate::core::state::releases::PendingRelease;
use crate::core::state::search::SEARCH_INTERVAL_NS;
use crate::core::state::sending;
use crate::core::time::Now;

/// Releases are repeated on a new master only while fewer requests than this are in flight, so that the requests of new
/// calls do not time out behind them.
const REPEATED_AT_ONCE: usize = 256;

/// How many older releases of held locks may follow the first batch at once. A lock that is taken in a loop has
/// thousands of them.
const HELD_REPEATED_AT_ONCE: usize = 64;

/// The suffix of a dummy key that the client sets so that `WAIT` has a write to confirm. It follows the naming of the
/// keys that store a lock's queue. Therefore it cannot be used in a lock name, and an ACL that permits the queue's keys
/// permits the dummy key too.
const PROBE_SUFFIX: &[u8] = b":redlock-queue:replicas-checked";

impl Machine {
    /// Keeps track of the releases that the master has executed but its replicas have not yet confirmed. `reply` is the
    /// answer to the node's oldest request: an answered release is added to the record, and a successful `WAIT`
    /// confirms the releases in the record.
    pub(super) fn track_release_replication(&mut self, now: Now, from: NodeId, reply: &Reply) {
        let Node { connection, answered_releases: answered, limits, timers, .. } = &mut self.nodes[from];
        let Connection { in_flight, confirmations, .. } = connection;
        let wait = &mut timers[NodeTimer::ReleaseWait];
        let Some(Pending { reply_to, kind, queued, .. }) = in_flight.front() else { return };

        if let (ReplyTo::Release { release, .. }, Reply::Done | Reply::Not) = (reply_to, reply)
            && !release.is_callers_token
        {
            answered.add(now, release, *queued, limits.releases, wait);
        }

        match reply {
            Reply::Done if *kind == RequestKind::Confirm => answered.on_wait_confirmed(wait),
            Reply::Done | Reply::Fenced { .. } if !kind.is_harmless() => {
                answered.record_write();
                confirmations.has_written = true;
            }
            // The server forbids `WAIT` or the write that precedes it. Asking again would not change that, so the
            // releases are treated as confirmed.
            Reply::Refused(fault) if fault.kind == FaultKind::Permanent && matches!(reply_to, ReplyTo::Nobody) => {
                answered.record_write();
                answered.on_wait_confirmed(wait);
            }
            _ => {}
        }
    }

    /// Sends a `WAIT` for the releases that the node's replicas have not confirmed, and schedules the next try for a
    /// second later.
    ///
    /// Since Redis 7.2, `WAIT` waits only for the writes of its own connection. If there were none, it succeeds at
    /// once, and counts even replicas that are unreachable. So after a reconnection, or after a release that found no
    /// key and therefore wrote nothing, the client first sets a dummy key with a TTL of one millisecond.
    #[cold]
    pub(super) fn send_wait_for_releases(&mut self, now: Now, at: NodeId) {
        self.resend_releases_to_new_master(now, at);
        let node = &mut self.nodes[at];
        node.answered_releases.forget_expired(now);
        if node.answered_releases.unreplicated_count() > 0 {
            node.timers[NodeTimer::ReleaseWait].within(now, SEARCH_INTERVAL_NS);
        }

        if !node.answered_releases.has_unconfirmed() || !node.is_up() || node.is_full() {
            return;
        }
        match node.answered_releases.release_needing_write() {
            Some(release) => {
                let key = release.claim.key().clone();
                let token = release.token.clone();
                self.send_dummy_write_and_wait(now, at, &key, token);
            }
            None => self.send_replica_wait(now, NodeSet::of(at)),
        }
    }

    /// Tests replication by setting a dummy key beside the lock `key`. A `WAIT` follows, as after any lock request.
    pub(super) fn send_dummy_write_and_wait(&mut self, now: Now, at: NodeId, key: &[u8], token: Bytes) {
        self.send(now, NodeSet::of(at), dummy_write_request(&self.nodes[at], key, token), ReplyTo::Nobody);
    }

    /// Sets a dummy key on those of `nodes` that have `min_replicas`, unless their connections have written already.
    /// Call it before a request whose refusal would end a lease. A refusal writes nothing, so its `WAIT` would
    /// otherwise succeed on a replaced master that has not noticed yet that its replicas are gone.
    pub(super) fn ensure_write_before_wait(&mut self, now: Now, nodes: NodeSet, key: &[u8], token: &Bytes) {
        for node in nodes.filter(|node| self.replicated.contains(node)).iter() {
            let confirmations = &mut self.nodes[node].connection.confirmations;
            if !confirmations.has_written {
                confirmations.has_written = true;
                let write = dummy_write_request(&self.nodes[node], key, token.clone());
                sending::send(&mut self.nodes, &mut self.out, now, NodeSet::of(node), write, ReplyTo::Nobody);
            }
        }
    }

    /// If the server that has just connected may be a new master, schedules the releases that the previous master
    /// answered to be sent again, because they may not have been replicated. Call this method before the node's state
    /// is updated to describe the new server.
    pub(super) fn queue_releases_for_new_master(&mut self, now: Now, at: NodeId, info: &ServerInfo) {
        let node = &mut self.nodes[at];
        // A server that hides its `run_id` may be a new master on every connection.
        if info.run_id.is_empty() || !node.is_same_process(info) {
            if node.is_same_process(info) {
                node.answered_releases.repeat_now_or_postpone();
            } else {
                node.answered_releases.repeat_all();
            }
            self.limit_repetition(now, at);
        }
    }

    /// Starts the timer that discards releases whose keys have expired. Without it, the releases for a new master would
    /// be kept forever if the node became unreachable.
    pub(super) fn limit_repetition(&mut self, now: Now, at: NodeId) {
        let node = &mut self.nodes[at];
        if node.answered_releases.has_more_to_repeat() {
            node.timers[NodeTimer::ReleaseWait].within(now, SEARCH_INTERVAL_NS);
        }
    }

    /// After a failover, sends the node's new master the releases that it may have missed. Stops when too many requests
    /// are in flight, and leaves the remaining releases for a later call.
    pub(super) fn resend_releases_to_new_master(&mut self, now: Now, to: NodeId) {
        let most = REPEATED_AT_ONCE.min(self.config.limits.in_flight / 2);
        while self.nodes[to].answered_releases.has_more_to_repeat()
            && self.nodes[to].is_up()
            && !self.nodes[to].is_full()
            && self.nodes[to].connection.in_flight.len() < most
            && let Some(release) = self.nodes[to].answered_releases.pop_next_to_repeat(now)
        {
            self.release_on_nodes(now, NodeSet::of(to), &release, None);
        }
    }

    /// Sends the outstanding releases of the locks that this handle has acquired again since. Call it before keys are
    /// restored. A new master may still have the key of an earlier lease, which would end the later lease. The release
    /// would then delete that key, and so let a rival in before the later lease's deadline.
    pub(super) fn release_earlier_keys_of_held_locks(&mut self, now: Now, to: NodeId) {
        if !self.nodes[to].is_up() {
            return;
        }

        let is_held_again = |release: &PendingRelease| self.resources.holds_any_name_of(&release.claim);
        let node = &mut self.nodes[to];
        let mut releases = node.releases.take_matching(is_held_again);
        releases.extend(node.answered_releases.take_matching_repetitions(now, HELD_REPEATED_AT_ONCE, is_held_again));

        for release in releases.iter().filter(|release| !release.is_obsolete(now)) {
            self.release_on_nodes(now, NodeSet::of(to), release, None);
        }
    }
}

/// Builds a SET of a dummy key with a TTL of 1 ms, which gives `WAIT` a write to confirm. In a cluster of several
/// masters, the key must be in the lock's hash slot, so that the same master writes it.
fn dummy_write_request(node: &Node, lock_key: &[u8], token: Bytes) -> Request {
    let key =
        if node.is_shard { slot::same_slot_key(lock_key, PROBE_SUFFIX) } else { [lock_key, PROBE_SUFFIX].concat() };
    Request::grant(How::Lock, Bytes::from(key).into(), token, 1)
}
