//! Finds requests in flight without a pass over all of them, which would make a burst of calls take quadratic time.
//!
//! Sending and answering a request do not touch the index, so ordinary locks do not pay for it. Instead, each search first
//! brings it up to date. That works because requests are numbered consecutively, and are answered in that order.

use std::collections::{BTreeSet, VecDeque};
use std::hash::{BuildHasher, Hash, Hasher};

use foldhash::quality::FixedState;

use super::pending::{Pending, ReplyTo};
use crate::core::operation::{LeaseId, OpId};
use crate::core::request::Bytes;

/// What a request can be looked up by.
#[derive(Debug, Clone, Copy, Hash)]
pub enum Topic<'a> {
    /// A vote on this attempt.
    Vote(LeaseId),
    /// A query of this operation.
    Question(OpId),
    /// A request for which [`ReplyTo::release`] has this lock key and token.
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
    /// The digest of a topic, and the number of a request about it.
    entries: BTreeSet<(u64, u64)>,
    /// The requests with the numbers `start..end` have been entered.
    start: u64,
    end: u64,
    /// The number of the oldest request in flight, as of the last update.
    oldest: u64,
}

impl RequestIndex {
    /// Catches up with `in_flight`, whose first request has the number `oldest`. Up to `scanned_max` of the newest requests
    /// are left out, because scanning a few is cheaper than indexing them.
    pub fn update(&mut self, in_flight: &VecDeque<Pending>, oldest: u64, scanned_max: usize) {
        let count = in_flight.len() as u64;
        if oldest - self.start > count {
            // Most of the requests since `start` have been answered, which pays for entering the others again.
            self.entries.clear();
            (self.start, self.end) = (oldest, oldest);
        }
        (self.oldest, self.end) = (oldest, self.end.max(oldest));
        let missing = self.position(self.end)..in_flight.len();
        if missing.len() > scanned_max {
            self.end = oldest + count;
            missing.for_each(|at| self.enter(at, &in_flight[at].reply_to));
        }
    }

    /// Enters the request at position `at` as of the last update. Call it again if the request gets another topic.
    pub fn enter(&mut self, at: usize, reply_to: &ReplyTo) {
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
                release.claim.names().for_each(|key| enter(Topic::Release { key, token: &release.token }));
                if !release.is_callers_token {
                    enter(Topic::GeneratedRelease(&release.token));
                }
            }
            _ => {}
        }
    }

    /// The positions of those among the `count` requests in flight that may be about one of the topics. For each topic,
    /// the newest request comes first.
    pub fn candidates<'a>(&self, count: usize, topics: impl Iterator<Item = Topic<'a>>) -> impl Iterator<Item = usize> {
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
        let (mut ops, queued) = (SlotMap::<OpId, ()>::with_key(), Now { mono_ns: 0, lease_ns: 0 });
        let (mut index, mut in_flight, mut oldest) = (RequestIndex::default(), VecDeque::new(), 7);
        for step in 0..10 * IN_FLIGHT {
            let reply_to = ReplyTo::Question(ops.insert(()));
            in_flight.push_back(Pending { reply_to, kind: RequestKind::Remaining, queued, sent_mono_ns: 0 });
            if in_flight.len() > IN_FLIGHT {
                oldest += in_flight.drain(..=step % 9).count() as u64;
            }
            index.update(&in_flight, oldest, SCANNED_MAX);
            let at = step * 13 % in_flight.len();
            let ReplyTo::Question(op) = in_flight[at].reply_to else { unreachable!() };
            let found = Vec::from_iter(index.candidates(in_flight.len(), [Topic::Question(op)].into_iter()));
            assert!(found.contains(&at) && found.len() <= SCANNED_MAX + 1, "{at} in {found:?}");
            assert!(index.entries.len() <= 2 * in_flight.len());
        }
    }
}
