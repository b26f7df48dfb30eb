//! A mutex for which threads wait in `shuttle`, which is slow. Threads that are never preempted need not wait at all.

use ::std::fmt;
use ::std::ops::{Deref, DerefMut};
use ::std::sync::{self as real, LockResult, PoisonError, TryLockError, TryLockResult};

use crate::thread::preempts;

#[derive(Debug, Default)]
pub struct Mutex<T> {
    gate: shuttle::sync::Mutex<()>,
    value: real::Mutex<T>,
}

#[derive(Debug)]
pub struct MutexGuard<'a, T> {
    mutex: &'a Mutex<T>,
    /// Fields are dropped in their order, and another thread may run as soon as the gate is open.
    value: real::MutexGuard<'a, T>,
    gate: Option<Gate<'a>>,
}

type Gate<'a> = shuttle::sync::MutexGuard<'a, ()>;

impl<T> Mutex<T> {
    pub const fn new(value: T) -> Mutex<T> {
        Mutex { gate: shuttle::sync::Mutex::new(()), value: real::Mutex::new(value) }
    }

    pub fn lock(&self) -> LockResult<MutexGuard<'_, T>> {
        self.enter(preempts().then(|| self.gate.lock().unwrap_or_else(PoisonError::into_inner)))
    }

    pub fn try_lock(&self) -> TryLockResult<MutexGuard<'_, T>> {
        match preempts().then(|| self.gate.try_lock()).transpose() {
            Ok(gate) => Ok(self.enter(gate)?),
            Err(TryLockError::Poisoned(gate)) => Ok(self.enter(Some(gate.into_inner()))?),
            Err(TryLockError::WouldBlock) => Err(TryLockError::WouldBlock),
        }
    }

    pub fn get_mut(&mut self) -> LockResult<&mut T> {
        self.value.get_mut()
    }

    pub fn into_inner(self) -> LockResult<T> {
        self.value.into_inner()
    }

    fn enter<'a>(&'a self, gate: Option<Gate<'a>>) -> LockResult<MutexGuard<'a, T>> {
        match self.value.try_lock() {
            Ok(value) => Ok(MutexGuard { mutex: self, value, gate }),
            Err(TryLockError::Poisoned(value)) => {
                Err(PoisonError::new(MutexGuard { mutex: self, value: value.into_inner(), gate }))
            }
            Err(TryLockError::WouldBlock) => panic!("a thread waits while it holds a mutex"),
        }
    }
}

impl<'a, T> MutexGuard<'a, T> {
    /// Gives up the mutex until the condition variable is notified.
    pub(crate) fn wait(self, condvar: &shuttle::sync::Condvar) -> LockResult<MutexGuard<'a, T>> {
        let MutexGuard { mutex, value, gate } = self;
        drop(value);
        let gate = gate.unwrap_or_else(|| mutex.gate.lock().unwrap_or_else(PoisonError::into_inner));
        mutex.enter(Some(condvar.wait(gate).unwrap_or_else(PoisonError::into_inner)))
    }
}

impl<T: fmt::Display> fmt::Display for MutexGuard<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.value.fmt(f)
    }
}

impl<T> Deref for MutexGuard<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T> DerefMut for MutexGuard<'_, T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.value
    }
}
