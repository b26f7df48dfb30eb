//! Operations for which a future waits. Their tasks do not read from the sockets: whichever thread reads wakes them.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::Waker;

use slotmap::SecondaryMap;

use crate::core::operation::LeaseId;
use crate::core::report::{Failure, Status};
use crate::core::time::{NS_PER_MS, Now};

use super::State;
use super::outcome::{Finished, Success};

/// How long the driver goes on reading after an operation of a task has ended, so that the next one need not wake it.
const LINGER_NS: u64 = 10 * NS_PER_MS;

/// The number of batches into which the requests of many tasks are split. The server then works on one batch while the
/// tasks prepare the next. With a single batch, each side would wait for the other.
const BATCHES: usize = 4;

/// Few tasks send in two batches instead of [`BATCHES`], until a batch has this many requests.
const SMALL_BATCH: usize = 16;

/// A batch with fewer requests than this is never sent early, because the additional system calls would cost more than
/// they gain.
const BATCH_MIN: usize = 4;

/// When a task has yielded and no other has joined its batch, the number of tasks that are expected to send requests
/// soon shrinks by the fraction `1 / GIVE_UP_ONE_IN`.
const GIVE_UP_ONE_IN: usize = 16;

/// Where a future finds its result, without taking the state mutex.
#[derive(Debug, Default)]
pub(crate) struct Promise(Mutex<Kept>);

#[derive(Debug, Default)]
struct Kept {
    finished: Option<Finished>,
    waker: Option<Waker>,
}

impl Promise {
    /// Returns the result. If there is none yet, stores `waker`, to be woken when the result arrives.
    pub(crate) fn take(&self, waker: &Waker) -> Option<Finished> {
        let waker = Some(waker.clone());
        let mut kept = self.lock();
        let finished = kept.finished.take();
        let unused = if finished.is_none() { std::mem::replace(&mut kept.waker, waker) } else { waker };
        // The mutex is released first, because dropping a waker may drop a task, and with it other futures.
        drop(kept);
        drop(unused);
        finished
    }

    /// Removes the waker, so that the result wakes no task.
    pub(crate) fn forget_waker(&self) {
        let waker = self.lock().waker.take();
        drop(waker);
    }

    /// Takes the lease out of a result that has not been fetched. The future then reports that the handle is closed.
    pub(crate) fn withdraw_lease(&self) -> Option<LeaseId> {
        let mut kept = self.lock();
        let Some(Ok(Success::Locked { lease, .. })) = kept.finished else { return None };
        kept.finished = Some(Err(Failure::of(Status::Closed, Vec::new())));
        Some(lease)
    }

    fn lock(&self) -> MutexGuard<'_, Kept> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Who sends a task's request, and when.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sender {
    /// The task itself, at once.
    Now,
    /// The task itself, after it has let other tasks queue their requests.
    AfterYield,
    /// Another task, which has yielded in order to send a batch.
    Another,
}

/// The futures of one handle; part of its state.
#[derive(Debug, Default)]
pub(crate) struct Tasks {
    /// The number of operations for which futures wait.
    count: usize,
    /// Until when the driver goes on reading although no future waits, on the wait clock.
    linger_until_mono_ns: u64,
    /// Until when the driver has undertaken to read for tasks: the last result of [`Tasks::attend`].
    attended_until_mono_ns: Option<u64>,
    /// The number of tasks that have just received their results and may start their next operations soon.
    returning: usize,
    /// While a task gathers a batch of requests, the number of other tasks that have joined the batch.
    joined: Option<usize>,
    /// The promise through which each lease was delivered, so that closing the handle can release the leases that no
    /// future has fetched.
    granted: SecondaryMap<LeaseId, Weak<Promise>>,
    /// The wakers to call once the mutex is free, because a waker may run any code.
    woken: Vec<Waker>,
    /// An event loop has read from the sockets since the driver last looked.
    pub(crate) has_loop_read: bool,
}

impl Tasks {
    /// An operation begins.
    pub(super) fn begin(&mut self) {
        self.count += 1;
        self.returning = self.returning.saturating_sub(1);
    }

    /// A wait for the end of a lease begins. Its task still counts as returning, because its next request is yet to come.
    pub(super) fn begin_watch(&mut self) {
        self.count += 1;
    }

    /// An operation has ended.
    pub(super) fn finish(&mut self, now: Now, promise: &Arc<Promise>, finished: Finished) {
        self.count -= 1;
        self.linger_until_mono_ns = now.mono_ns.saturating_add(LINGER_NS);
        if let Ok(Success::Locked { lease, .. }) = finished {
            self.granted.insert(lease, Arc::downgrade(promise));
        }
        let mut kept = promise.lock();
        kept.finished = Some(finished);
        if let Some(waker) = kept.waker.take() {
            self.returning = self.returning.saturating_add(1);
            self.woken.push(waker);
        }
    }

    /// Called by the driver at each turn. Returns `None` if it need not read for tasks, and otherwise the latest time
    /// for its next turn, on the wait clock.
    pub(crate) fn attend(&mut self, now: Now) -> Option<u64> {
        // Any batch ends here: the driver or the event loop sends the requests that are still queued.
        self.joined = None;
        let lingering = Some(self.linger_until_mono_ns).filter(|&until| until > now.mono_ns);
        self.attended_until_mono_ns = lingering.or((self.count > 0).then_some(u64::MAX));
        self.attended_until_mono_ns
    }

    /// Whether a new operation gets its result without waking the driver.
    pub(crate) fn is_attended(&self) -> bool {
        self.attended_until_mono_ns.is_some()
    }

    /// Decides who sends the request that a task has just queued. Requests are batched only while the driver is due to
    /// wake soon, so that the driver can send the batch if the executor of the gathering task is blocked.
    pub(crate) fn choose_sender(&mut self) -> Sender {
        let may_wait = self.returning > 0 && self.attended_until_mono_ns.is_some_and(|until| until != u64::MAX);
        let joined = self.joined.map_or(0, |joined| joined + 1);
        let tasks = self.count.saturating_add(self.returning);
        let batch = (tasks / BATCHES).max(tasks.div_ceil(2).clamp(BATCH_MIN, SMALL_BATCH));
        self.joined = (may_wait && joined + 1 < batch).then_some(joined);
        match self.joined {
            None => Sender::Now,
            Some(0) => Sender::AfterYield,
            Some(_) => Sender::Another,
        }
    }

    /// Whether a task is about to send what is queued.
    pub(crate) fn is_gathering(&self) -> bool {
        self.joined.is_some()
    }

    /// Ends a batch, whose requests are being sent. If no other task has joined it, fewer tasks are expected from now
    /// on. The estimate does not drop to zero, because tasks may be queued on another worker thread, and each of them
    /// would then send its request alone.
    pub(crate) fn end_gathering(&mut self) {
        if self.joined.take() == Some(0) {
            self.returning -= self.returning.div_ceil(GIVE_UP_ONE_IN);
        }
    }

    /// Returns the wakers to wake once the mutex is free.
    #[inline(always)]
    pub(crate) fn take_woken(&mut self) -> Option<Vec<Waker>> {
        (!self.woken.is_empty()).then(|| std::mem::take(&mut self.woken))
    }

    /// The handle is being closed. Returns the leases that no future has fetched, and now never will.
    pub(crate) fn withdraw_leases(&mut self) -> Vec<LeaseId> {
        self.granted.values().filter_map(|promise| promise.upgrade()?.withdraw_lease()).collect()
    }
}

impl State {
    /// Ends all futures with this failure, without the help of the core. Returns their wakers.
    pub(crate) fn fail_tasks(&mut self, failure: &Failure) -> Vec<Waker> {
        let mut wakers = std::mem::take(&mut self.tasks.woken);
        for promise in self.waiters.promises() {
            let mut kept = promise.lock();
            kept.finished = Some(Err(failure.clone()));
            wakers.extend(kept.waker.take());
        }
        wakers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// This many tasks have just received their results, and the driver is about to look again.
    fn woken(returning: usize) -> Tasks {
        Tasks { returning, attended_until_mono_ns: Some(LINGER_NS), ..Tasks::default() }
    }

    fn request(tasks: &mut Tasks) -> Sender {
        tasks.begin();
        tasks.choose_sender()
    }

    /// Lets every woken task make a request, and returns the sizes of the batches.
    fn batches(mut tasks: Tasks) -> Vec<usize> {
        let senders: Vec<Sender> = (0..tasks.returning).map(|_| request(&mut tasks)).collect();
        assert!(!tasks.is_gathering(), "the last task sends");
        senders.split_inclusive(|sender| *sender == Sender::Now).map(<[Sender]>::len).collect()
    }

    #[test]
    fn many_tasks_send_in_several_batches_and_few_in_one() {
        assert_eq!(batches(woken(1)), [1]);
        assert_eq!(batches(woken(4)), [4]);
        assert_eq!(batches(woken(8)), [4, 4]);
        assert_eq!(batches(woken(40)), [16, 16, 8]);
        assert_eq!(batches(woken(1_000)), [250; 4]);
    }

    #[test]
    fn one_yield_in_vain_does_not_end_the_batching() {
        let mut tasks = woken(33);
        assert_eq!(request(&mut tasks), Sender::AfterYield);
        tasks.end_gathering();
        assert_eq!(batches(tasks), [16, 14]);
    }

    #[test]
    fn a_lone_task_soon_stops_yielding_to_tasks_that_have_ended() {
        let mut tasks = woken(10_000);
        let mut yields = 0;
        while request(&mut tasks) == Sender::AfterYield {
            tasks.end_gathering();
            yields += 1;
            // The task's result arrives.
            (tasks.count, tasks.returning) = (0, tasks.returning + 1);
            assert!(yields < 200, "{} tasks are still expected", tasks.returning);
        }
        assert!(yields > 0);
    }
}
