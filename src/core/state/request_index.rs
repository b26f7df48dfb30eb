//! Finds requests in flight without a pass over all of them, which would make a burst of calls take quadratic time.
//!
//! Sending and answering a request do not touch the index, so ordinary locks do not pay for it. Instead, each search
//! first brings it up to date. That works because requests are numbered consecutively, and are answered in that order.

use std::collections::{BTreeSet, VecDeque};
use std::hash::{BuildHasher, Hash, Hasher};

use foldhash::quality::FixedState;

use super::pending::{Pending, ReplyTo};
use crate::core::operation::{LeaseId, OpId};
use crate::core::request::Bytes;

/// A key by which requests in flight can be looked up in the index.
#[derive(Debug, Clone, Copy, Hash)]
pub enum Topic<'a> {
    /// A request for a node's vote in this lock attempt.
    Vote(LeaseId),
    /// A query of this operation.
    Question(OpId),
    /// A request for which [`ReplyTo::pending_release`] has this lock key and token.
    Release { key: &'a Bytes, token: &'a Bytes },
    /// A release with this token, which the library has generated.
    GeneratedRelease(&'a Bytes),
}

impl Topic<'_> {
    fn digest(self) -> u64 {
        FixedState::default().hash_one(self)
    }
}

/// An index of one connection's requests in flight. It only suggests candidates, so an outdated entry is harmless.
#[derive(Debug, Clone, Default)]
pub struct RequestIndex {
    /// Pairs of the hash of a lookup key ([`Topic`]) and the sequence number of a request that has this key.
    entries: BTreeSet<(u64, u64)>,
    /// The requests with the sequence numbers `start..end` have been indexed.
    start: u64,
    end: u64,
    /// The number of the oldest request in flight, as of the last update.
    oldest: u64,
}

impl RequestIndex {
    /// Indexes the new requests in `in_flight`, whose first request has the sequence number `oldest`. Up to
    /// `scanned_max` of the newest requests are left out, because scanning a few is cheaper than indexing them.
    pub fn update(&mut self, in_flight: &VecDeque<Pending>, oldest: u64, scanned_max: usize) {
        let count = in_flight.len() as u64;
        if oldest - self.start > count {
            // Most indexed requests have been answered, so the index is rebuilt. That takes amortised constant time.
            self.entries.clear();
            self.start = oldest;
            self.end = oldest;
        }

        self.oldest = oldest;
        self.end = self.end.max(oldest);
        let missing = self.position(self.end)..in_flight.len();
        if missing.len() > scanned_max {
            self.end = oldest + count;
            for at in missing {
                self.insert(at, &in_flight[at].reply_to);
            }
        }
    }

    /// Indexes the request that had position `at` among those in flight at the last [`RequestIndex::update`]. Call this
    /// again if the request's `reply_to` changes.
    pub fn insert(&mut self, at: usize, reply_to: &ReplyTo) {
        let number = self.oldest + at as u64;
        if number >= self.end {
            return;
        }

        let mut enter = |topic: Topic<'_>| {
            self.entries.insert((topic.digest(), number));
        };
        match reply_to {
            ReplyTo::Vote { lease, .. } => enter(Topic::Vote(*lease)),
            ReplyTo::Question(op) => enter(Topic::Question(*op)),
            ReplyTo::Release { release, .. } | ReplyTo::Abandoned(release) => {
                for key in release.claim.names() {
                    enter(Topic::Release { key, token: &release.token });
                }
                if !release.is_callers_token {
                    enter(Topic::GeneratedRelease(&release.token));
                }
            }
            _ => {}
        }
    }

    /// The positions of the requests in flight that may match one of the lookup keys in `topics`, newest first for each
    /// key. `count` is the number of requests in flight.
    pub fn candidate_positions<'a>(
        &self,
        count: usize,
        topics: impl Iterator<Item = Topic<'a>>,
    ) -> impl Iterator<Item = usize> {
        let with_digest = |digest| self.entries.range((digest, self.oldest)..(digest, self.end)).rev();
        let indexed = topics.map(Topic::digest).flat_map(with_digest).map(|&(_, number)| self.position(number));
        (self.position(self.end)..count).rev().chain(indexed)
    }

    fn position(&self, number: u64) -> usize {
        (number - self.oldest) as usize
    }
}

/// Hashes nothing, because the index has no influence on the machine's behaviour.
impl Hash for RequestIndex {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

#[cfg(test)]
mod tests {
    use slotmap::SlotMap;

    use super::*;
    use crate::core::request::RequestKind;
    use crate::core::time::Now;

    #[test]
    fn a_search_examines_few_requests_and_answered_ones_are_forgotten() {
        const SCANNED_MAX: usize = 4;
        const IN_FLIGHT: usize = 50;
        let mut ops = SlotMap::<OpId, ()>::with_key();
        let queued = Now { mono_ns: 0, lease_ns: 0 };
        let mut index = RequestIndex::default();
        let mut in_flight = VecDeque::new();
        let mut oldest = 7;

        for step in 0..10 * IN_FLIGHT {
            let reply_to = ReplyTo::Question(ops.insert(()));
            in_flight.push_back(Pending { reply_to, kind: RequestKind::Remaining, queued, sent_mono_ns: 0 });
            if in_flight.len() > IN_FLIGHT {
                oldest += in_flight.drain(..=step % 9).count() as u64;
            }
            index.update(&in_flight, oldest, SCANNED_MAX);

            let at = step * 13 % in_flight.len();
            let ReplyTo::Question(op) = in_flight[at].reply_to else { unreachable!() };
            let found = Vec::from_iter(index.candidate_positions(in_flight.len(), [Topic::Question(op)].into_iter()));
            assert!(found.contains(&at) && found.len() <= SCANNED_MAX + 1, "{at} in {found:?}");
            assert!(index.entries.len() <= 2 * in_flight.len());
        }
    }
}
