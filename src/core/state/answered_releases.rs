//! The releases that a master has answered, but that its successor may lack. `machine/replicated_releases.rs` has the
//! rules.

use std::collections::VecDeque;
use std::sync::Arc;

use super::releases::PendingRelease;
use crate::core::time::{Due, NS_PER_MS, Now};

/// Maximum number of releases that are remembered after the replicas have confirmed them. A new master answers that
/// many within some tens of milliseconds.
const COVERED_MAX: usize = 4_096;

/// A release that the replicas have confirmed is forgotten once they confirm one that began this much later. The age is
/// not measured from the present, because a failover may come a minute after the last release on a dead master.
const COVERED_NS: u64 = 10_000 * NS_PER_MS;

/// The answered releases of one node. Each list begins with the oldest. A release is *covered* once a `WAIT` has shown
/// that enough replicas have it.
#[derive(Debug, Clone, Default, Hash)]
pub struct AnsweredReleases {
    /// The latest releases that enough replicas have confirmed. They are kept because a replica that has not confirmed
    /// them may be promoted.
    covered: VecDeque<Arc<PendingRelease>>,
    uncovered: VecDeque<Arc<PendingRelease>>,
    /// How many of the oldest entries of `uncovered` were executed no later than the last write of the current
    /// connection. `WAIT` can confirm only these entries.
    coverable: usize,
    /// The releases of an earlier master that are yet to be sent to the current one.
    to_repeat: VecDeque<Arc<PendingRelease>>,
    /// When a separate `WAIT` is sent for the releases that the replicas have not confirmed.
    pub wait: Due,
}

impl AnsweredReleases {
    /// Records that the master has answered a release. If `most` releases already await confirmation by the replicas,
    /// the oldest is dropped.
    pub fn add(&mut self, release: Arc<PendingRelease>, most: usize) {
        if self.uncovered.len() >= most {
            self.uncovered.pop_front();
            self.coverable = self.coverable.saturating_sub(1);
        }
        self.uncovered.push_back(release);
    }

    /// The current connection has written to the master. Replicas receive writes in order, so those that confirm this
    /// write also have all earlier releases.
    pub fn written(&mut self) {
        self.coverable = self.uncovered.len();
    }

    /// The replicas have confirmed all writes of the current connection.
    pub fn confirmed(&mut self) {
        self.covered.extend(self.uncovered.drain(..std::mem::take(&mut self.coverable)));
        let newest_ns = self.covered.back().map_or(0, |newest| newest.since_mono_ns);
        let is_old = |release: &Arc<PendingRelease>| release.since_mono_ns.saturating_add(COVERED_NS) < newest_ns;
        while self.covered.len() > COVERED_MAX || self.covered.front().is_some_and(is_old) {
            self.covered.pop_front();
        }
        if self.uncovered.is_empty() {
            self.wait = Due::default();
        }
    }

    /// The connection has ended.
    pub fn disconnected(&mut self) {
        self.coverable = 0;
    }

    /// Schedules all remembered releases for repetition, because another server is the master now. Releases that the
    /// replicas have not confirmed come first, because the new master is most likely to lack them.
    pub fn repeat_all(&mut self) {
        let earlier = std::mem::take(&mut self.to_repeat);
        let AnsweredReleases { covered, uncovered, .. } = std::mem::take(self);
        self.to_repeat = uncovered.into_iter().chain(earlier).chain(covered.into_iter().rev()).collect();
    }

    /// Removes the next release to repeat whose key may still exist.
    pub fn next_to_repeat(&mut self, now: Now) -> Option<Arc<PendingRelease>> {
        std::iter::from_fn(|| self.to_repeat.pop_front()).find(|release| may_have_key(release, now))
    }

    /// Forgets the releases whose keys have expired by now, among those that await the replicas' confirmation or a
    /// repetition.
    pub fn forget_expired(&mut self, now: Now) {
        let coverable = self.uncovered.range(..self.coverable).filter(|release| may_have_key(release, now));
        self.coverable = coverable.count();
        self.uncovered.retain(|release| may_have_key(release, now));
        self.to_repeat.retain(|release| may_have_key(release, now));
    }

    /// The newest release that the replicas have not confirmed, if `WAIT` cannot confirm it until the connection writes
    /// something.
    #[must_use]
    pub fn needs_write(&self) -> Option<&PendingRelease> {
        self.uncovered.back().filter(|_| self.coverable < self.uncovered.len()).map(Arc::as_ref)
    }

    /// Whether any answered release still awaits confirmation by the replicas.
    #[must_use]
    pub fn has_uncovered(&self) -> bool {
        !self.uncovered.is_empty()
    }

    /// Whether any release is yet to be sent to the current master.
    #[must_use]
    pub fn has_more_to_repeat(&self) -> bool {
        !self.to_repeat.is_empty()
    }

    /// The number of releases that await confirmation by the replicas, or are yet to be repeated on a new master.
    #[must_use]
    pub fn unfinished(&self) -> usize {
        self.uncovered.len() + self.to_repeat.len()
    }
}

/// Whether the released key may still exist on a replica that missed the release. The key expires there when it would
/// have expired on the master.
fn may_have_key(release: &PendingRelease, now: Now) -> bool {
    now.mono_ns < release.expiry_mono_ns
}
