//! Emulates a futex with a condition variable.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::super::FutexWait;

/// An integer on which a single thread can sleep. Unlike with a real futex, a signal does not interrupt the sleep.
#[derive(Debug, Default)]
pub struct Futex {
    word: AtomicU32,
    falling_asleep: Mutex<()>,
    woken: Condvar,
}

impl Futex {
    /// Returns the value of the futex word.
    #[must_use]
    pub fn load(&self, order: Ordering) -> u32 {
        self.word.load(order)
    }

    /// Changes the value of the futex word. Does not wake the sleeping thread.
    pub fn store(&self, value: u32, order: Ordering) {
        self.word.store(value, order);
    }

    /// Sleeps while the value is `expected`, for at most `timeout_ns`, which stops while the machine is suspended.
    pub fn wait(&self, expected: u32, timeout_ns: u64) -> FutexWait {
        let falling_asleep = self.lock();
        if self.word.load(Ordering::SeqCst) != expected {
            return FutexWait::Changed;
        }
        let slept = self.woken.wait_timeout(falling_asleep, Duration::from_nanos(timeout_ns));
        let (_awake, slept) = slept.unwrap_or_else(PoisonError::into_inner);
        if slept.timed_out() { FutexWait::TimedOut } else { FutexWait::Woken }
    }

    /// Wakes the sleeping thread.
    pub fn wake(&self) {
        // Taking the mutex ensures that a thread that has seen the old value is already waiting on the condition
        // variable.
        drop(self.lock());
        self.woken.notify_one();
    }

    fn lock(&self) -> MutexGuard<'_, ()> {
        self.falling_asleep.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
