//! Synchronisation.

use std::time::Duration;

pub use ::std::sync::*;

pub use crate::atomic;
pub use crate::mutex::{Mutex, MutexGuard};
use crate::thread::may_switch;
use crate::virtual_time;

/// A condition variable whose waits can time out. That of `shuttle` cannot.
#[derive(Debug, Default)]
pub struct Condvar(Arc<shuttle::sync::Condvar>);

impl Condvar {
    pub fn notify_all(&self) {
        self.0.notify_all();
    }

    /// Returns true with the guard if the time has passed.
    pub fn wait_timeout_while<'a, T>(
        &self,
        mut guard: MutexGuard<'a, T>,
        time: Duration,
        mut condition: impl FnMut(&mut T) -> bool,
    ) -> LockResult<(MutexGuard<'a, T>, bool)> {
        let time_ns = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        let until_ns = virtual_time::now_ns().saturating_add(time_ns);
        let waiting = Arc::clone(&self.0);
        let timer = virtual_time::at(until_ns, move || waiting.notify_all());
        while condition(&mut guard) && virtual_time::now_ns() < until_ns {
            guard = guard.wait(&self.0).unwrap_or_else(PoisonError::into_inner);
        }
        virtual_time::cancel(timer);
        Ok((guard, virtual_time::now_ns() >= until_ns))
    }
}

/// The real one, with a point before each use where another thread may run.
#[derive(Debug)]
pub struct OnceLock<T>(::std::sync::OnceLock<T>);

impl<T> Default for OnceLock<T> {
    fn default() -> OnceLock<T> {
        OnceLock::new()
    }
}

impl<T> OnceLock<T> {
    pub const fn new() -> OnceLock<T> {
        OnceLock(::std::sync::OnceLock::new())
    }

    pub fn get(&self) -> Option<&T> {
        may_switch();
        self.0.get()
    }

    /// No other thread may run in `make`, because it would wait for this one without telling `shuttle`.
    pub fn get_or_init(&self, make: impl FnOnce() -> T) -> &T {
        may_switch();
        self.0.get_or_init(make)
    }

    pub fn take(&mut self) -> Option<T> {
        self.0.take()
    }
}
