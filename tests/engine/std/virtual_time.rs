//! Time that passes only while every thread waits, unless threads are slow.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::task::{Poll, Waker};

/// The task that moves the time. The scheduler chooses it only if no other task can run, or if threads are slow.
pub const CLOCK: usize = 1;

/// The time at the beginning of every schedule.
const BEGIN_NS: u64 = 1_000_000_000_000;

/// When a timer expires, and the number that distinguishes it from others.
pub type Timer = (u64, u64);

#[derive(Default)]
struct Clock {
    now_ns: u64,
    timers: BTreeMap<Timer, Box<dyn FnOnce()>>,
    made: u64,
    waker: Option<Waker>,
    are_threads_slow: bool,
}

thread_local! {
    /// All threads of `shuttle` share one thread of the system.
    static TIME: RefCell<Clock> = RefCell::default();
}

fn with<R>(act: impl FnOnce(&mut Clock) -> R) -> R {
    TIME.with_borrow_mut(act)
}

/// Starts a schedule. Must be called before it starts any thread.
pub fn begin() {
    let before = with(|time| std::mem::replace(time, Clock { now_ns: BEGIN_NS, ..Clock::default() }));
    drop(before);
    crate::thread::begin();
    // Without its handle, the task does not keep the schedule from ending.
    drop(shuttle::future::spawn_local(run()));
}

async fn run() {
    assert_eq!(usize::from(shuttle::current::me()), CLOCK);
    loop {
        poll_fn(|context| {
            with(|time| match time.timers.is_empty() {
                true => {
                    time.waker = Some(context.waker().clone());
                    Poll::Pending
                }
                false => Poll::Ready(()),
            })
        })
        .await;
        if let Some(at_ns) = with(|time| time.timers.keys().next().map(|(at_ns, _)| *at_ns)) {
            with(|time| time.now_ns = time.now_ns.max(at_ns));
        }
        while let Some(action) = with(Clock::expired) {
            action();
        }
        shuttle::future::yield_now().await;
    }
}

impl Clock {
    fn expired(&mut self) -> Option<Box<dyn FnOnce()>> {
        let next = self.timers.first_entry()?;
        (next.key().0 <= self.now_ns).then(|| next.remove())
    }
}

/// From now on time also passes while threads could continue, as on a busy machine. Limits for calls make no sense
/// then.
pub fn slow_down() {
    with(|time| time.are_threads_slow = true);
}

/// Whether [`slow_down`] was called in this schedule.
pub fn are_threads_slow() -> bool {
    with(|time| time.are_threads_slow)
}

/// Time passes at once, as for a program that was stopped and continues.
pub fn skip(ns: u64) {
    with(|time| time.now_ns += ns);
}

/// Nanoseconds since the machine was booted.
#[inline]
pub fn now_ns() -> u64 {
    with(|time| time.now_ns)
}

/// Calls a function at this time; never, if that is centuries away.
pub fn at(at_ns: u64, action: impl FnOnce() + 'static) -> Timer {
    with(|time| {
        time.made += 1;
        let timer = (at_ns, time.made);
        if at_ns < u64::MAX / 2 {
            time.timers.insert(timer, Box::new(action));
        }
        if let Some(waker) = time.waker.take() {
            waker.wake();
        }
        timer
    })
}

/// Has no effect if the time has passed.
pub fn cancel(timer: Timer) {
    let cancelled = with(|time| time.timers.remove(&timer));
    drop(cancelled);
}

/// Blocks the thread until `poll` returns a result, which is returned, or until this time. `u64::MAX`: no limit.
/// `poll` is called again after its waker was used.
pub fn wait<R>(until_ns: u64, mut poll: impl FnMut(&Waker) -> Option<R>) -> Option<R> {
    let mut timer = None;
    let result = shuttle::future::block_on(poll_fn(|context| match poll(context.waker()) {
        Some(result) => Poll::Ready(Some(result)),
        None if now_ns() >= until_ns => Poll::Ready(None),
        None => {
            if timer.is_none() {
                let waker = context.waker().clone();
                timer = Some(at(until_ns, move || waker.wake()));
            }
            Poll::Pending
        }
    }));
    timer.into_iter().for_each(cancel);
    result
}
