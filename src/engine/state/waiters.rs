//! Records who receives the result of each operation in progress, and finds operations by the tags that their callers
//! gave them.

use std::collections::BTreeMap;
use std::sync::Arc;

use slotmap::SecondaryMap;

use crate::core::request::Bytes;
use crate::core::router::CallId;

use super::queue::Submission;
use super::tasks::Promise;

/// The recipient of an operation's result.
#[derive(Debug)]
pub(super) enum Waiter {
    /// A thread in a blocking call. The value is the tag by which the call can be cancelled. `handover.rs` implements
    /// the waiting.
    Thread(u64),
    /// The event queue, for an operation that was submitted through the event-loop API.
    Queue(Submission),
    /// The library itself, which has asked the nodes who holds the lock with this Redis key. The result goes to the
    /// `WaitLog`, which names the holder in its report about a long wait.
    WaitLog(Bytes),
    /// A future, with the tag by which its operation can be cancelled and the promise that receives the result.
    Task(u64, Arc<Promise>),
}

impl Waiter {
    fn tag(&self) -> u64 {
        match self {
            Waiter::Thread(tag) | Waiter::Task(tag, _) => *tag,
            Waiter::Queue(submission) => submission.tag,
            Waiter::WaitLog(_) => 0,
        }
    }
}

/// Records who receives the result of an operation in progress, together with the operation's sequence number.
#[derive(Debug)]
struct Recipient {
    waiter: Waiter,
    /// The sequence number of the operation, which orders the operations by when they began.
    number: u64,
}

/// The recipients of the results of all operations in progress on one handle.
#[derive(Debug, Default)]
pub(super) struct Recipients {
    of_ops: SecondaryMap<CallId, Recipient>,
    /// The number of operations that have been registered so far, from which each gets its sequence number.
    begun: u64,
    /// An index of the operations by tag and sequence number. It is built on first use, because most programs never
    /// look up operations by tag.
    by_tag: Option<BTreeMap<(u64, u64), CallId>>,
}

impl Recipients {
    pub(super) fn insert(&mut self, op: CallId, waiter: Waiter) {
        self.begun += 1;
        let place = Recipient { waiter, number: self.begun };
        if let Some(by_tag) = &mut self.by_tag {
            by_tag.insert(place.tag_index_key(), op);
        }
        self.of_ops.insert(op, place);
    }

    pub(super) fn len(&self) -> usize {
        self.of_ops.len()
    }

    pub(super) fn remove(&mut self, op: CallId) -> Option<Waiter> {
        let place = self.of_ops.remove(op)?;
        if let Some(by_tag) = &mut self.by_tag {
            by_tag.remove(&place.tag_index_key());
        }
        Some(place.waiter)
    }

    /// Returns the caller's tag for this operation, by which the caller can cancel it. Returns `None` if the operation
    /// has ended.
    pub(super) fn tag(&self, op: CallId) -> Option<u64> {
        Some(self.of_ops.get(op)?.waiter.tag())
    }

    /// The promises of all futures that still wait.
    pub(super) fn promises(&self) -> impl Iterator<Item = &Arc<Promise>> {
        self.of_ops.values().filter_map(|place| match &place.waiter {
            Waiter::Task(_, promise) => Some(promise),
            _ => None,
        })
    }

    /// Returns the operations with this tag, oldest first.
    pub(super) fn tagged(&mut self, tag: u64) -> Vec<CallId> {
        let by_tag = self.by_tag.get_or_insert_with(|| {
            let mut all = BTreeMap::new();
            // Collecting into a `BTreeMap` sorts the entries first, and that sort would add 6 kB of machine code.
            // `extend` does not sort.
            all.extend(self.of_ops.iter().map(|(op, place)| (place.tag_index_key(), op)));
            all
        });
        by_tag.range((tag, 0)..=(tag, u64::MAX)).map(|(_, &op)| op).collect()
    }
}

impl Recipient {
    /// Returns the operation's tag and sequence number, which together are its key in the index [`Recipients::by_tag`].
    fn tag_index_key(&self) -> (u64, u64) {
        (self.waiter.tag(), self.number)
    }
}

#[cfg(test)]
mod tests {
    use slotmap::SlotMap;

    use super::*;

    #[test]
    fn a_tag_finds_its_operations_whichever_of_them_have_ended() {
        let mut ops = SlotMap::<CallId, ()>::with_key();
        let mut waiters = Recipients::default();
        let begun: Vec<(CallId, u64)> = (0..60).map(|number| (ops.insert(()), number % 3)).collect();
        for &(op, tag) in &begun {
            waiters.insert(op, Waiter::Thread(tag));
        }

        let ends = |place: usize| !(5..55).contains(&place) || place.is_multiple_of(7);
        // The index is first built when some operations have ended and others have not.
        for end_of in [30, 60] {
            for (_, &(op, _)) in begun.iter().enumerate().filter(|(place, _)| *place < end_of && ends(*place)) {
                waiters.remove(op);
            }
            for tag in 0..3 {
                let is_left = |place: usize| place >= end_of || !ends(place);
                let left = begun.iter().enumerate().filter(|(place, (_, of))| is_left(*place) && *of == tag);
                assert_eq!(waiters.tagged(tag), left.map(|(_, &(op, _))| op).collect::<Vec<_>>());
            }
        }

        for (op, _) in begun {
            waiters.remove(op);
        }
        assert!(waiters.by_tag.is_some_and(|by_tag| by_tag.is_empty()) && waiters.of_ops.is_empty());
    }
}
