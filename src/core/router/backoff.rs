//! Notices that masters redirect a slot in a circle, and decides for how long the slot then pauses between tries.
//!
//! A short circle is normal: the old master may give a slot up a moment before the new one knows that it has it. So calls
//! wait for as long as they would wait for a connection, and fail only after that.

use std::collections::BTreeMap;

use super::calls::LinkId;
use crate::core::operation::LeaseId;
use crate::core::request::{Bytes, Fault};
use crate::core::slot::HashSlot;
use crate::core::time::{NS_PER_MS, Now};
use crate::core::timeouts::Timeouts;

/// This many redirections in a row are followed at once. A slot may have moved twice since the client last used it.
const HOPS_AT_ONCE: u32 = 2;

/// The first pause, which doubles with each further redirection, and the longest.
const PAUSE_MIN_MS: u64 = 5;
const PAUSE_MAX_MS: u64 = 250;

/// The redirections of one slot since a master last answered a request for it. All times are on the wait clock.
#[derive(Debug, Clone, Default)]
struct Backoff {
    hops: u32,
    /// When the first pause began.
    since_mono_ns: Option<u64>,
    /// When this record is forgotten, unless there is another redirection.
    expiry_mono_ns: u64,
    /// While the slot is paused: until when, and what is tried next.
    pause: Option<(u64, Target)>,
    /// The attempts that were in flight when the pause began: their master, their ids there, and their tokens.
    attempts: (LinkId, Vec<(LeaseId, Bytes)>),
}

/// Where a redirected slot is tried next.
#[derive(Debug, Clone)]
pub(super) struct Target {
    pub(super) master: LinkId,
    /// Set if that master has named a server without a link, so that only a new handshake with it can find the slot.
    pub(super) unknown_server: Option<Fault>,
}

/// What to do about a redirection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Decision {
    Follow,
    /// The slot pauses, with its calls.
    Pause,
    /// The slot pauses. Attempts that are past their time limit fail.
    FailOverdue,
    /// The slot pauses, and the calls that need an answer now fail.
    Fail,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Backoffs(BTreeMap<HashSlot, Backoff>);

impl Backoffs {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Records that the slot was redirected.
    pub(super) fn redirected(&mut self, now: Now, timeouts: &Timeouts, slot: HashSlot, target: &Target) -> Decision {
        self.answered(now, None);
        let backoff = self.0.entry(slot).or_default();
        backoff.hops = backoff.hops.saturating_add(1);
        // The next redirection may come after a pause, a new connection and a reply.
        let hop_ms = PAUSE_MAX_MS.saturating_add(timeouts.needed_connection_ms).saturating_add(timeouts.stall_ms);
        backoff.expiry_mono_ns = now.mono_after_ms(hop_ms);
        let Some(pauses) = backoff.hops.checked_sub(HOPS_AT_ONCE + 1) else { return Decision::Follow };
        let pause_ns = (PAUSE_MIN_MS << pauses.min(16)).min(PAUSE_MAX_MS) * NS_PER_MS;
        backoff.pause = Some((now.mono_ns.saturating_add(pause_ns), target.clone()));
        match now.mono_ns.saturating_sub(*backoff.since_mono_ns.get_or_insert(now.mono_ns)) {
            waited_ns if waited_ns >= timeouts.needed_connection_ns() => Decision::Fail,
            waited_ns if waited_ns >= timeouts.connection_ns() => Decision::FailOverdue,
            _ => Decision::Pause,
        }
    }

    /// Forgets the expired records, and that of `slot`, for which a master has answered something other than MOVED.
    pub(super) fn answered(&mut self, now: Now, slot: Option<HashSlot>) {
        self.0.retain(|its, backoff| {
            backoff.pause.is_some() || Some(*its) != slot && now.mono_ns < backoff.expiry_mono_ns
        });
    }

    /// Records that no request follows the slot's pause. No answer will show whether the circle is over, so a later call
    /// gets its full time.
    pub(super) fn note_no_request(&mut self, slot: HashSlot) {
        if let Some(backoff) = self.0.get_mut(&slot) {
            backoff.since_mono_ns = None;
        }
    }

    /// Records the attempts that the slot's pause abandons.
    pub(super) fn note_abandoned(&mut self, slot: HashSlot, master: LinkId, attempts: Vec<(LeaseId, Bytes)>) {
        self.0.entry(slot).or_default().attempts = (master, attempts);
    }

    /// The token of such an attempt.
    pub(super) fn abandoned_token(&self, slot: HashSlot, master: LinkId, attempt: LeaseId) -> Option<&Bytes> {
        let (_, attempts) = self.0.get(&slot).map(|backoff| &backoff.attempts).filter(|(its, _)| *its == master)?;
        attempts.iter().find(|(id, _)| *id == attempt).map(|(_, token)| token)
    }

    /// A slot that the masters keep redirecting.
    pub(super) fn in_circle(&self) -> Option<HashSlot> {
        self.0.iter().find(|(_, backoff)| backoff.since_mono_ns.is_some()).map(|(slot, _)| *slot)
    }

    /// Whether no slot but this one is paused.
    pub(super) fn is_only_paused_slot(&self, slot: HashSlot) -> bool {
        self.0.iter().all(|(its, backoff)| *its == slot || backoff.pause.is_none())
    }

    /// When the next pause ends.
    pub(super) fn next_deadline(&self) -> Option<u64> {
        self.0.values().filter_map(|backoff| Some(backoff.pause.as_ref()?.0)).min()
    }

    /// Ends the pauses now after which a slot would be tried on this master.
    pub(super) fn cut_pauses_short(&mut self, master: LinkId) {
        let pauses = self.0.values_mut().filter_map(|backoff| backoff.pause.as_mut());
        pauses.filter(|(_, target)| target.master == master).for_each(|(until_mono_ns, _)| *until_mono_ns = 0);
    }

    /// Ends one pause that is over. Returns its slot, and what to try.
    pub(super) fn end_pause(&mut self, now: Now) -> Option<(HashSlot, Target)> {
        self.0.iter_mut().find_map(|(slot, backoff)| {
            let (_, target) = backoff.pause.take_if(|(until_mono_ns, _)| *until_mono_ns <= now.mono_ns)?;
            Some((*slot, target))
        })
    }

    /// A slot that is paused, and will be tried on this master.
    pub(super) fn paused_for(&self, master: LinkId) -> Option<HashSlot> {
        let is_bound = |backoff: &Backoff| backoff.pause.as_ref().is_some_and(|(_, target)| target.master == master);
        self.0.iter().find(|(_, backoff)| is_bound(backoff)).map(|(slot, _)| *slot)
    }
}
