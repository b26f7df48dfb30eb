//! The releases that a master has answered, but that its successor may lack. `machine/replicated_releases.rs` has the rules.

use std::collections::VecDeque;
use std::sync::Arc;

use super::releases::PendingRelease;
use crate::core::time::{Due, NS_PER_MS, Now};

/// Maximum number of covered releases that are remembered. A new master answers them all within some tens of milliseconds.
const COVERED_MAX: usize = 4_096;

/// A covered release is forgotten when one that began this much later is covered. The age does not count from the present: a
/// failover may follow the last release of a dead master by a minute.
const COVERED_NS: u64 = 10_000 * NS_PER_MS;

/// The answered releases of one node. Each list begins with the oldest. A release is *covered* once a `WAIT` has shown that enough
/// replicas have it.
#[derive(Debug, Clone, Default, Hash)]
pub struct AnsweredReleases {
    /// The latest covered releases. The replica that is promoted need not be one that has confirmed them.
    covered: VecDeque<Arc<PendingRelease>>,
    uncovered: VecDeque<Arc<PendingRelease>>,
    /// How many of the uncovered releases were executed no later than the last write of the current connection. `WAIT` says
    /// nothing about the others.
    coverable: usize,
    /// The releases of an earlier master that are yet to be sent to the current one.
    to_repeat: VecDeque<Arc<PendingRelease>>,
    /// When the uncovered releases get a `WAIT` of their own.
    pub wait: Due,
}

impl AnsweredReleases {
    /// The master has answered a release. Beyond `most` uncovered releases, the oldest is dropped.
    pub fn add(&mut self, release: Arc<PendingRelease>, most: usize) {
        if self.uncovered.len() >= most {
            self.uncovered.pop_front();
            self.coverable = self.coverable.saturating_sub(1);
        }
        self.uncovered.push_back(release);
    }

    /// The current connection has written to the master. Replicas receive writes in order, so those that confirm this write also
    /// have all earlier releases.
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

    /// Another server is the master now. The uncovered releases are repeated first, because it is most likely to lack them.
    pub fn repeat_all(&mut self) {
        let earlier = std::mem::take(&mut self.to_repeat);
        let AnsweredReleases { covered, uncovered, .. } = std::mem::take(self);
        self.to_repeat = uncovered.into_iter().chain(earlier).chain(covered.into_iter().rev()).collect();
    }

    /// Removes the next release to repeat whose key may still exist.
    pub fn next_to_repeat(&mut self, now: Now) -> Option<Arc<PendingRelease>> {
        std::iter::from_fn(|| self.to_repeat.pop_front()).find(|release| may_have_key(release, now))
    }

    /// Forgets the unfinished releases whose keys have expired by now.
    pub fn forget_expired(&mut self, now: Now) {
        let coverable = self.uncovered.range(..self.coverable).filter(|release| may_have_key(release, now));
        self.coverable = coverable.count();
        self.uncovered.retain(|release| may_have_key(release, now));
        self.to_repeat.retain(|release| may_have_key(release, now));
    }

    /// The newest uncovered release, if `WAIT` alone cannot cover it.
    #[must_use]
    pub fn needs_write(&self) -> Option<&PendingRelease> {
        self.uncovered.back().filter(|_| self.coverable < self.uncovered.len()).map(Arc::as_ref)
    }

    /// Whether any release is uncovered.
    #[must_use]
    pub fn has_uncovered(&self) -> bool {
        !self.uncovered.is_empty()
    }

    /// Whether any release is yet to be sent to the current master.
    #[must_use]
    pub fn has_more_to_repeat(&self) -> bool {
        !self.to_repeat.is_empty()
    }

    /// The number of releases that are uncovered or yet to be repeated.
    #[must_use]
    pub fn unfinished(&self) -> usize {
        self.uncovered.len() + self.to_repeat.len()
    }
}

/// A key that a replica has kept expires when it would have expired on the master.
fn may_have_key(release: &PendingRelease, now: Now) -> bool {
    now.mono_ns < release.expiry_mono_ns
}
