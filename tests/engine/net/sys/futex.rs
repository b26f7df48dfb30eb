//! Sleeping on an integer in memory.

use std::cell::RefCell;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::Waker;
use std::thread::may_switch;
use std::virtual_time;

use super::{Defect, FutexWait, has, signals};

/// A thread that sleeps on the word with this address.
struct Sleeper {
    word: *const AtomicU32,
    waker: Waker,
}

std::thread_local! {
    static SLEEPERS: RefCell<Vec<Sleeper>> = RefCell::default();
}

pub(super) fn begin() {
    drop(SLEEPERS.take());
}

/// Wakes all sleepers for no reason, as futex(2) allows.
pub fn wake_spuriously() {
    SLEEPERS.take().into_iter().for_each(|sleeper| sleeper.waker.wake());
}

/// The value with which the engine tells a follower that it is the next poller.
const POLL: u32 = 2;

#[derive(Debug, Default)]
pub struct Futex(AtomicU32);

impl Futex {
    #[must_use]
    pub fn load(&self, order: Ordering) -> u32 {
        self.0.load(order)
    }

    pub fn store(&self, value: u32, order: Ordering) {
        self.0.store(value, order);
    }

    pub fn wait(&self, expected: u32, timeout_ns: u64) -> FutexWait {
        let word = &self.0;
        // Until the thread has fallen asleep, no other thread runs.
        if word.load(Ordering::SeqCst) != expected {
            return FutexWait::Changed;
        }
        let word: *const AtomicU32 = word;
        let until_ns = virtual_time::now_ns().saturating_add(timeout_ns);
        let mut is_asleep = false;
        let takes_signals = signals::sleeping_mask().is_none();
        let ended = virtual_time::wait(until_ns, |waker| {
            if takes_signals {
                if signals::take() {
                    return Some(FutexWait::Interrupted);
                }
                signals::sleeps(waker);
            }
            SLEEPERS.with_borrow_mut(|sleepers| {
                if !std::mem::replace(&mut is_asleep, true) {
                    sleepers.push(Sleeper { word, waker: waker.clone() });
                }
                sleepers.iter().all(|sleeper| sleeper.word != word).then_some(FutexWait::Woken)
            })
        });
        SLEEPERS.with_borrow_mut(|sleepers| sleepers.retain(|sleeper| sleeper.word != word));
        signals::is_awake();
        ended.unwrap_or(FutexWait::TimedOut)
    }

    pub fn wake(&self) {
        let word = &self.0;
        let is_successor = word.load(Ordering::SeqCst) == POLL;
        if has(Defect::NoWake) || (has(Defect::NoSuccessor) && is_successor) {
            return;
        }
        may_switch();
        // A single thread sleeps on each word.
        let woken = SLEEPERS.with_borrow_mut(|sleepers| {
            let at = sleepers.iter().position(|sleeper| std::ptr::eq(sleeper.word, word))?;
            Some(sleepers.swap_remove(at))
        });
        if let Some(sleeper) = woken {
            sleeper.waker.wake();
        }
    }
}
