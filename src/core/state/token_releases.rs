//! The releases by token whose callers have not had a definite result yet, and the nodes' answers to them.

use std::collections::VecDeque;

use super::releases::PendingRelease;
use crate::core::claim::Claim;
use crate::core::quorum::NodeSet;
use crate::core::request::Bytes;
use crate::core::time::Now;

/// How many releases are remembered. The oldest is forgotten first.
const COUNT_MAX: usize = 256;
/// How long a release by token is remembered after the caller's last try. A much later call may concern a new lock with
/// the same token.
const LIFE_MS: u64 = 120_000;

/// The progress of one lock's release by token, accumulated over the caller's tries and the library's own retries.
#[derive(Debug, Clone, Hash)]
pub struct TokenRelease {
    claim: Claim,
    token: Bytes,
    /// When the caller first tried to release the lock, on the wait clock.
    since_mono_ns: u64,
    until_mono_ns: u64,
    /// Whether a call to release the lock has ended without a definite result.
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
    /// Records the start of a release by token. If the call is a retry, the record of the earlier call is reused.
    pub fn record_call(&mut self, now: Now, claim: &Claim, token: &Bytes) {
        self.0.retain(|release| now.mono_ns < release.until_mono_ns);

        let until_mono_ns = now.mono_after_ms(LIFE_MS);
        if let Some(earlier) = self.find_mut(claim, token) {
            earlier.until_mono_ns = until_mono_ns;
            // Store the claim with all its names, because the caller may retry with any name of a multi-lock.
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

    /// Returns the record of the release of `claim` by `token`, if an earlier call has ended without a definite result.
    pub fn find_failed(&self, claim: &Claim, token: &Bytes) -> Option<&TokenRelease> {
        self.0.get(self.position(claim, token)?).filter(|release| release.has_failed)
    }

    pub fn find_mut(&mut self, claim: &Claim, token: &Bytes) -> Option<&mut TokenRelease> {
        self.0.get_mut(self.position(claim, token)?)
    }

    /// Returns the record in which to store the answer to `request`. `None` if there is no such record, or if the
    /// request is older than the record's first call.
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
