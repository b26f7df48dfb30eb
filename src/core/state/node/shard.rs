//! The state of a node that is one of several masters of a cluster, and loses hash slots to the others.

use std::sync::Arc;

use super::{LinkState, Node};
use crate::core::operation::OpId;
use crate::core::request::{Bytes, Fault, Reply};
use crate::core::state::answered_releases::AnsweredReleases;
use crate::core::state::connection::Connection;
use crate::core::state::pending::{Pending, ReplyTo};
use crate::core::state::releases::PendingRelease;
use crate::core::time::Now;

/// A release that its master has not executed, and the call that waits for its answer.
pub type Unexecuted = (Arc<PendingRelease>, Option<OpId>);

impl Node {
    /// Removes the releases of the keys for which `has_moved` is true, and the other requests for these keys that were not
    /// sent. Returns the releases that the server has not executed, oldest first, and those that its replicas may lack.
    ///
    /// `redirection` is the server's latest answer, if that has announced the move and is yet to be processed.
    pub fn take_releases(
        &mut self,
        has_moved: &dyn Fn(&Bytes) -> bool,
        redirection: Option<&Reply>,
    ) -> (Vec<Unexecuted>, AnsweredReleases) {
        // Every field is named, so that the author of a new one has to decide whether it moves with a slot.
        let Node {
            connection,
            parked,
            releases,
            answered_releases,
            // What these say about a slot travels as its `InheritedGuard`.
            process: _,
            importers: _,
            // These describe the server or the way to it, and stay.
            run_id: _,
            time: _,
            pauses: _,
            limits: _,
            is_shard: _,
            link: _,
            last_fault: _,
            alive_mono_ns: _,
            has_answered: _,
            dial_failed_mono_ns: _,
            backdated_mono_ns: _,
            missed_mono_ns: _,
            search: _,
            timers: _,
            connections: _,
            reply_ns: _,
            counters: _,
        } = self;
        let is_moving = |release: &PendingRelease| has_moved(release.claim.key());
        let mut taken: Vec<_> = releases.take_those(is_moving).into_iter().map(|release| (release, None)).collect();
        take_in_flight(connection, &is_moving, redirection, &mut taken);
        parked.retain(|parked| {
            let stays = !parked.request.key().is_some_and(has_moved);
            if let (ReplyTo::Release { op, release }, false) = (&parked.reply_to, stays) {
                taken.push((Arc::clone(release), *op));
            }
            stays
        });
        (taken, answered_releases.split_off(is_moving))
    }

    /// Begins to close the connection gracefully, because the server has sent the client to one that it does not know. The
    /// next handshake shows whether that is a new master, or has replaced this one. Requests wait for it for `search_ns`.
    pub fn leave_for_unknown_server(&mut self, now: Now, why: Fault, within_ns: u64, search_ns: u64) {
        if self.link == LinkState::Up {
            self.leave(now, within_ns);
        }
        self.search.insist(now, search_ns);
        (self.last_fault, self.process.has_handed_over) = (Some(why), true);
    }

    /// Lets requests wait although the node has no server. If they time out, they fail with `why`.
    pub fn hold_requests(&mut self, why: Fault) {
        (self.link, self.last_fault, self.dial_failed_mono_ns) = (LinkState::Connecting, Some(why), None);
    }
}

/// Takes the releases in flight. They stay in line without a recipient, because their answers are still to come.
fn take_in_flight(
    Connection { in_flight, confirmations, .. }: &mut Connection,
    is_moving: &dyn Fn(&PendingRelease) -> bool,
    redirection: Option<&Reply>,
    taken: &mut Vec<Unexecuted>,
) {
    // With `min_replicas`, the oldest requests may have answers that wait for the replicas.
    let mut answers = confirmations.replies().chain(redirection.map(Some));
    for Pending { reply_to, .. } in in_flight {
        let answer = answers.next().flatten();
        let is_executed = matches!(answer, Some(Reply::Done | Reply::Not));
        let has_set_key = matches!(answer, Some(Reply::Done | Reply::Fenced { .. } | Reply::Unclear(_)));
        match reply_to {
            ReplyTo::Release { op, release } if !is_executed && is_moving(release) => {
                taken.push((Arc::clone(release), *op));
            }
            ReplyTo::Abandoned(release) if has_set_key && is_moving(release) => taken.push((Arc::clone(release), None)),
            _ => continue,
        }
        *reply_to = ReplyTo::Nobody;
    }
}
