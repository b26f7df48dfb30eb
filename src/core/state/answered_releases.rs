//! Remembers the releases that a master has executed, so that they can be repeated after a failover: the new master may
//! not have received them. `replication/releases.rs` has the rules.

use std::collections::VecDeque;
use std::sync::Arc;

use super::releases::PendingRelease;
use crate::core::request::Bytes;
use crate::core::time::{Due, NS_PER_MS, Now};

/// Maximum number of releases that are remembered after the replicas have confirmed them. They are all sent again after
/// a failover, and the new master needs only some tens of milliseconds for this many.
const COVERED_MAX: usize = 4_096;

/// How long a release that the replicas have confirmed is kept, so that it can be repeated after a failover. It is
/// dropped once a confirmed release is this much newer. The current time is not used, because a failover may come a
/// minute after the master has died, and the master's last releases must still be known then.
const COVERED_NS: u64 = 10_000 * NS_PER_MS;

/// How long the handle delays the `WAIT` for a release, in the hope that a later request brings a `WAIT` that covers
/// both. A separate `WAIT` for the release would block the connection, and delay that later request.
const SHARING_NS: u64 = 20 * NS_PER_MS;

/// The releases that one node has answered, kept in case a failover loses them. A release is *covered* once a `WAIT`
/// has shown that enough replicas have received it. `covered` and `uncovered` begin with the oldest release.
#[derive(Debug, Clone, Default, Hash)]
pub struct AnsweredReleases {
    /// The latest releases that enough replicas have confirmed. They are still kept, because a failover may promote one
    /// of the other replicas, which may have missed them.
    covered: VecDeque<Arc<PendingRelease>>,
    uncovered: VecDeque<Arc<PendingRelease>>,
    /// How many of the releases that await the replicas' confirmation (`uncovered`) the next `WAIT` can confirm,
    /// counted from the oldest. `WAIT` confirms only the releases up to the last write on the current connection.
    coverable: usize,
    /// The releases that an earlier master has answered, and that have yet to be repeated on the current master.
    to_repeat: VecDeque<Arc<PendingRelease>>,
    repetition: Repetition,
}

/// Whether the remembered releases have been sent to a new master since a `WAIT` last succeeded.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
enum Repetition {
    #[default]
    NotYet,
    Begun,
    /// The releases have been repeated, and must be repeated once more when a `WAIT` succeeds.
    Postponed,
}

impl AnsweredReleases {
    /// Records that the master has answered a release that was sent at `queued`. If `most` releases already await
    /// confirmation by the replicas, the oldest is dropped. `wait` is the timer of the `WAIT` that will confirm it.
    pub fn add(&mut self, now: Now, release: &Arc<PendingRelease>, queued: Now, most: usize, wait: &mut Due) {
        if !self.has_unconfirmed() {
            wait.within(now, SHARING_NS);
        }

        // A release is remembered until its key would have expired. If the key's SET went unanswered
        // (`is_open_ended`), a paused server may only just have executed it, and the key would expire later on the
        // replicas. So the time that the server took to answer the release is added to the expiry.
        let release =
            if release.is_open_ended { release.with_postponed_expiry(queued, now) } else { Arc::clone(release) };

        if self.uncovered.len() >= most {
            self.uncovered.pop_front();
            self.coverable = self.coverable.saturating_sub(1);
        }
        self.uncovered.push_back(release);
    }

    /// Records that the master has executed a write from the current connection. The next `WAIT` can then confirm all
    /// releases so far: replication is in order, so a replica that has this write also has the earlier releases.
    pub fn record_write(&mut self) {
        self.coverable = self.uncovered.len();
    }

    /// Records that `WAIT` has succeeded: enough replicas have all writes of the current connection, and so also the
    /// releases that came before those writes. Stops the timer `wait` if no release is left to confirm.
    pub fn on_wait_confirmed(&mut self, wait: &mut Due) {
        if std::mem::take(&mut self.repetition) == Repetition::Postponed {
            return self.repeat_all();
        }

        let confirmed_count = std::mem::take(&mut self.coverable);
        self.covered.extend(self.uncovered.drain(..confirmed_count));
        self.trim_covered();
        if self.uncovered.is_empty() {
            *wait = Due::default();
        }
    }

    /// Records an answered release for which no `WAIT` will be sent. The release is kept for as long as if the replicas
    /// had confirmed it.
    pub fn remember(&mut self, release: &Arc<PendingRelease>) {
        self.covered.push_back(Arc::clone(release));
        self.trim_covered();
    }

    /// Queues a release to be repeated first on the new master. Used when a master that is known to have been replaced
    /// answers the release.
    pub fn repeat_first(&mut self, release: &Arc<PendingRelease>) {
        self.to_repeat.push_front(Arc::clone(release));
    }

    fn trim_covered(&mut self) {
        let newest_ns = self.covered.back().map_or(0, |newest| newest.since_mono_ns);
        let is_old = |release: &Arc<PendingRelease>| release.since_mono_ns.saturating_add(COVERED_NS) < newest_ns;
        while self.covered.len() > COVERED_MAX || self.covered.front().is_some_and(is_old) {
            self.covered.pop_front();
        }
    }

    /// Records that the connection has ended. A `WAIT` on the next connection confirms no release until that connection
    /// has written something.
    pub fn on_disconnected(&mut self) {
        self.coverable = 0;
    }

    /// Schedules all remembered releases for repetition, because another server is the master now. Releases that the
    /// replicas have not confirmed come first, because the new master is most likely to lack them.
    pub fn repeat_all(&mut self) {
        let earlier = std::mem::take(&mut self.to_repeat);
        let AnsweredReleases { covered, uncovered, .. } = std::mem::take(self);
        self.repetition = Repetition::Begun;
        self.to_repeat = uncovered.into_iter().chain(earlier).chain(covered.into_iter().rev()).collect();
    }

    /// Handles a connection to a server that may or may not be a new master. The releases are repeated at once only on
    /// the first such connection. The client may go on reaching the same demoted master, so a later server must first
    /// show by a successful `WAIT` that it can grant locks.
    pub fn repeat_now_or_postpone(&mut self) {
        if self.repetition == Repetition::NotYet || self.unreplicated_count() + self.covered.len() == 0 {
            self.repeat_all();
        } else {
            self.repetition = Repetition::Postponed;
        }
    }

    /// Removes and returns the next release to repeat on the new master. Releases whose keys have expired by now are
    /// discarded.
    pub fn pop_next_to_repeat(&mut self, now: Now) -> Option<Arc<PendingRelease>> {
        while let Some(release) = self.to_repeat.pop_front() {
            if may_key_still_exist(&release, now) {
                return Some(release);
            }
        }
        None
    }

    /// Removes and returns up to `most` of the next releases to repeat on the new master for which `is_meant` is true.
    /// Releases whose keys have expired by now stay queued, until their turn comes and they are dropped.
    pub fn take_matching_repetitions(
        &mut self,
        now: Now,
        most: usize,
        is_meant: impl Fn(&PendingRelease) -> bool,
    ) -> Vec<Arc<PendingRelease>> {
        let mut taken = Vec::new();
        self.to_repeat.retain(|release| {
            let is_taken = taken.len() < most && may_key_still_exist(release, now) && is_meant(release);
            taken.extend(is_taken.then(|| Arc::clone(release)));
            !is_taken
        });
        taken
    }

    /// Forgets the releases whose keys have expired by now. This applies to the releases that the replicas have not
    /// confirmed, and to those that have yet to be repeated on a new master.
    pub fn forget_expired(&mut self, now: Now) {
        self.retain_unreplicated(|release| may_key_still_exist(release, now));
    }

    /// Removes and returns the releases whose hash slots have moved to another master (`has_moved`). A `WAIT` on the
    /// new master cannot confirm writes of the old one, so the unconfirmed releases are scheduled for repetition.
    pub fn split_off(&mut self, has_moved: impl Fn(&PendingRelease) -> bool) -> AnsweredReleases {
        let unconfirmed = self.uncovered.iter().chain(&self.to_repeat).filter(|release| has_moved(release));
        let mut taken = AnsweredReleases { to_repeat: unconfirmed.cloned().collect(), ..AnsweredReleases::default() };
        self.retain_unreplicated(|release| !has_moved(release));
        (taken.covered, self.covered) = self.covered.drain(..).partition(|release| has_moved(release));
        taken
    }

    /// Adds the releases of hash slots that have moved here, which [`AnsweredReleases::split_off`] took from their old
    /// master.
    pub fn append(&mut self, arrived: AnsweredReleases) {
        let room = COVERED_MAX.saturating_sub(self.covered.len());
        for release in arrived.covered.into_iter().rev().take(room) {
            self.covered.push_front(release);
        }
        self.to_repeat.extend(arrived.to_repeat);
    }

    /// Forgets all releases with this token.
    pub fn forget_token(&mut self, token: &Bytes) {
        self.covered.retain(|release| release.token != *token);
        self.retain_unreplicated(|release| release.token != *token);
    }

    fn retain_unreplicated(&mut self, is_kept: impl Fn(&PendingRelease) -> bool) {
        self.coverable = self.uncovered.range(..self.coverable).filter(|release| is_kept(release)).count();
        self.uncovered.retain(|release| is_kept(release));
        self.to_repeat.retain(|release| is_kept(release));
    }

    /// Returns the newest release that `WAIT` cannot confirm until the client writes something, or `None` if there is
    /// none. `WAIT` confirms only the releases up to the last write on the current connection, and a release that found
    /// no key is not a write.
    #[must_use]
    pub fn release_needing_write(&self) -> Option<&PendingRelease> {
        if self.coverable < self.uncovered.len() { self.uncovered.back().map(Arc::as_ref) } else { None }
    }

    /// Whether any answered release still awaits confirmation by the replicas.
    #[must_use]
    pub fn has_unconfirmed(&self) -> bool {
        !self.uncovered.is_empty()
    }

    /// Whether any release that an earlier master answered has yet to be repeated on the current master.
    #[must_use]
    pub fn has_more_to_repeat(&self) -> bool {
        !self.to_repeat.is_empty()
    }

    /// The releases that await confirmation by the replicas, or are yet to be repeated on a new master.
    pub fn unreplicated(&self) -> impl Iterator<Item = &PendingRelease> {
        self.uncovered.iter().chain(&self.to_repeat).map(Arc::as_ref)
    }

    /// The number of releases that await confirmation by the replicas, or are yet to be repeated on a new master.
    #[must_use]
    pub fn unreplicated_count(&self) -> usize {
        self.uncovered.len() + self.to_repeat.len()
    }
}

/// Whether the released key may still exist on a replica that missed the release. The key expires there when it would
/// have expired on the master.
fn may_key_still_exist(release: &PendingRelease, now: Now) -> bool {
    now.mono_ns < release.expiry_mono_ns
}
