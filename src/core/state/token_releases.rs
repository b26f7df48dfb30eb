//! The releases by token whose callers have not had a definite result yet, and the nodes' answers to them.

use std::collections::VecDeque;

use super::releases::PendingRelease;
use crate::core::claim::Claim;
use crate::core::quorum::NodeSet;
use crate::core::request::Bytes;
use crate::core::time::Now;

/// How many releases are remembered. The oldest is forgotten first.
const COUNT_MAX: usize = 256;
/// For how long after its last call a release is remembered. A much later call may mean another use of the token.
const LIFE_MS: u64 = 120_000;

/// The release of one lock, across all calls for it and the library's own repetitions.
#[derive(Debug, Clone, Hash)]
pub struct TokenRelease {
    claim: Claim,
    token: Bytes,
    /// When the first call began.
    since_mono_ns: u64,
    until_mono_ns: u64,
    /// A call has ended without a definite result.
    pub has_failed: bool,
    /// The nodes that have deleted the key.
    pub deleted: NodeSet,
    /// The nodes that may have deleted the key, because their answer was lost or unclear.
    pub unanswered: NodeSet,
}

/// The remembered releases, oldest first.
#[derive(Debug, Clone, Default, Hash)]
pub struct TokenReleases(VecDeque<TokenRelease>);

impl TokenReleases {
    /// Records that a call sends this release. It continues the record of an earlier call, if there is one.
    pub fn record_call(&mut self, now: Now, claim: &Claim, token: &Bytes) {
        self.0.retain(|release| now.mono_ns < release.until_mono_ns);

        let until_mono_ns = now.mono_after_ms(LIFE_MS);
        if let Some(earlier) = self.find_mut(claim, token) {
            earlier.until_mono_ns = until_mono_ns;
            // The caller may try again with any name of a multi-lock.
            if claim.plain().is_none() {
                earlier.claim = claim.clone();
            }
            return;
        }

        self.push(TokenRelease {
            claim: claim.clone(),
            token: token.clone(),
            since_mono_ns: now.mono_ns,
            until_mono_ns,
            has_failed: false,
            deleted: NodeSet::EMPTY,
            unanswered: NodeSet::EMPTY,
        });
    }

    /// Returns the record of this release if a call for it has failed.
    pub fn find_failed(&self, claim: &Claim, token: &Bytes) -> Option<&TokenRelease> {
        self.0.get(self.position(claim, token)?).filter(|release| release.has_failed)
    }

    pub fn find_mut(&mut self, claim: &Claim, token: &Bytes) -> Option<&mut TokenRelease> {
        self.0.get_mut(self.position(claim, token)?)
    }

    /// Returns the record to which the answer to `request` belongs. A request from before the first call has none.
    pub fn find_for_request(&mut self, request: &PendingRelease) -> Option<&mut TokenRelease> {
        self.find_mut(&request.claim, &request.token).filter(|release| release.since_mono_ns <= request.since_mono_ns)
    }

    pub fn remove(&mut self, claim: &Claim, token: &Bytes) {
        if let Some(position) = self.position(claim, token) {
            self.0.remove(position);
        }
    }

    /// Removes and returns the releases of the keys for which `has_moved` is true.
    pub fn split_off(&mut self, has_moved: impl Fn(&Bytes) -> bool) -> TokenReleases {
        let (moved, kept) = self.0.drain(..).partition(|release| has_moved(release.claim.key()));
        self.0 = kept;
        TokenReleases(moved)
    }

    pub fn append(&mut self, others: TokenReleases) {
        for release in others.0 {
            self.push(release);
        }
    }

    fn push(&mut self, release: TokenRelease) {
        if self.0.len() == COUNT_MAX {
            self.0.pop_front();
        }
        self.0.push_back(release);
    }

    fn position(&self, claim: &Claim, token: &Bytes) -> Option<usize> {
        self.0.iter().position(|release| release.token == *token && release.claim.overlaps(claim))
    }
}
