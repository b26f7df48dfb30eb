//! With `min_replicas`, a release is repeated on a new master that may have missed it. Otherwise the released key would
//! block the lock there for its whole TTL.
//!
//! No caller waits for the replicas to confirm a release, but it is unfinished until a `WAIT` has covered it. Usually
//! that is the `WAIT` of the next grant. If none follows, the release gets its own, and another one every second while
//! too few replicas confirm. Each `WAIT` that too few replicas confirm starts a search for the master, so even an idle
//! client finds the new one.
//!
//! Only releases with generated tokens are repeated. A caller's token may be in use again by then, also in another
//! process.

use std::sync::Arc;

use super::Machine;
use crate::core::quorum::NodeSet;
use crate::core::request::{Bytes, FaultKind, How, NodeId, Reply, Request, RequestKind, ServerInfo};
use crate::core::state::node::{Node, Pending, ReplyTo};
use crate::core::state::search::SEARCH_INTERVAL_NS;
use crate::core::time::{NS_PER_MS, Now};

/// How long a release waits to share the `WAIT` of a later request. A `WAIT` for the release alone would delay that
/// request.
const SHARING_NS: u64 = 20 * NS_PER_MS;

/// Releases are repeated only while fewer requests than this are in flight, so that calls do not time out behind them.
const REPEATED_AT_ONCE: usize = 256;

/// The suffix of the probe key, which is written so that `WAIT` has a write to confirm. The key looks like a place in
/// the queue of a lock, so that no caller can lock it, and an ACL that permits the queue permits the probe too.
const PROBE_SUFFIX: &[u8] = b":redlock-queue:replicas-checked";

impl Machine {
    /// Updates, from the answer to the node's oldest request, the record of which releases the master has answered and
    /// its replicas have confirmed.
    pub(super) fn track_releases(&mut self, now: Now, from: NodeId, reply: &Reply) {
        let Node { in_flight, answered_releases: answered, limits, .. } = &mut self.nodes[from];
        let Some(Pending { reply_to, kind, queued, .. }) = in_flight.front() else { return };
        if let (ReplyTo::Release { release, .. }, Reply::Done | Reply::Not) = (reply_to, reply)
            && !release.is_callers_token
        {
            if !answered.has_uncovered() {
                answered.wait.within(now, SHARING_NS);
            }
            // The server may have set the key only now, if it was stopped before it had read the SET and the release.
            let release = if release.is_open_ended { release.renewed(*queued, now) } else { Arc::clone(release) };
            answered.add(release, limits.releases);
        }
        match reply {
            Reply::Done if *kind == RequestKind::Confirm => answered.confirmed(),
            Reply::Done | Reply::Fenced { .. } if !kind.is_harmless() => answered.written(),
            // The server forbids `WAIT` or the write that precedes it. Asking again would not change that, so the
            // releases are treated as confirmed.
            Reply::Refused(fault) if fault.kind == FaultKind::Permanent && matches!(reply_to, ReplyTo::Nobody) => {
                answered.written();
                answered.confirmed();
            }
            _ => {}
        }
    }

    /// Sends a `WAIT` for the releases that the node's replicas have not confirmed, and schedules the next try for a
    /// second later.
    ///
    /// Since Redis 7.2, `WAIT` waits only for the writes of its own connection, and without any it counts even replicas
    /// that are cut off. So after a reconnection, or after a release that found no key, the client first sets a key for
    /// a millisecond.
    #[cold]
    pub(super) fn cover_releases(&mut self, now: Now, at: NodeId) {
        self.repeat_releases(now, at);
        let node = &mut self.nodes[at];
        node.answered_releases.forget_expired(now);
        if node.answered_releases.unfinished() > 0 {
            node.answered_releases.wait.within(now, SEARCH_INTERVAL_NS);
        }
        if !node.answered_releases.has_uncovered() || !node.is_up() || node.is_full() {
            return;
        }
        match node.answered_releases.needs_write() {
            Some(release) => {
                let key = Bytes::from([release.claim.key(), PROBE_SUFFIX].concat());
                let probe = Request::grant(How::Lock, key.into(), release.token.clone(), 1);
                // `send` adds the `WAIT`, as it does behind every grant.
                self.send(now, NodeSet::of(at), probe, ReplyTo::Nobody);
            }
            None => self.ask_replicas(now, NodeSet::of(at)),
        }
    }

    /// Schedules the node's answered releases for repetition if the server that has just connected may be a new master.
    /// Call this method before the node's state is updated to describe that server.
    pub(super) fn doubt_releases(&mut self, now: Now, at: NodeId, info: &ServerInfo) {
        let node = &mut self.nodes[at];
        // A server that hides its `run_id` may be a new master on every connection.
        if info.run_id.is_empty() || !node.is_same_process(info) {
            node.answered_releases.repeat_all();
            if node.answered_releases.has_more_to_repeat() {
                // The timer ensures that the releases are forgotten on expiry, even if the connection is lost for good.
                node.answered_releases.wait.within(now, SEARCH_INTERVAL_NS);
            }
        }
    }

    /// Repeats more releases of an earlier master, as far as the connection has room.
    pub(super) fn repeat_releases(&mut self, now: Now, to: NodeId) {
        let most = REPEATED_AT_ONCE.min(self.config.limits.in_flight / 2);
        while self.nodes[to].answered_releases.has_more_to_repeat()
            && self.nodes[to].is_up()
            && !self.nodes[to].is_full()
            && self.nodes[to].in_flight.len() < most
            && let Some(release) = self.nodes[to].answered_releases.next_to_repeat(now)
        {
            self.release_on(now, NodeSet::of(to), &release, None);
        }
    }
}
