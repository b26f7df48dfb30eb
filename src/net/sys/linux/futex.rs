//! A futex, on which a thread sleeps until an integer in memory changes.
//!
//! std's `Condvar` and `park` are not suitable: after a signal handler has run, they continue to wait without reporting
//! it. Ruby's `Timeout` and Python's Ctrl-C would then hang until the lock is free.

use std::io;
use std::ptr;
use std::sync::atomic::{AtomicU32, Ordering};

use super::super::{FutexWait, timespec};

/// An integer on which a single thread can sleep.
#[derive(Debug, Default)]
pub struct Futex(AtomicU32);

impl Futex {
    /// Returns the value of the futex word.
    #[must_use]
    pub fn load(&self, order: Ordering) -> u32 {
        self.0.load(order)
    }

    /// Changes the value of the futex word. Does not wake the sleeping thread.
    pub fn store(&self, value: u32, order: Ordering) {
        self.0.store(value, order);
    }

    /// Sleeps while the value is `expected`, for at most `timeout_ns`.
    ///
    /// The timeout is mandatory. Without one, the kernel restarts the wait after a signal handler installed with
    /// `SA_RESTART` (futex(2), signal(7)), and Ruby and Python install theirs like this. The timeout is relative and uses
    /// `CLOCK_MONOTONIC`, which stops while the machine is suspended. A caller with a deadline on `CLOCK_BOOTTIME` that
    /// must be met soon after a resume should wait in several steps.
    pub fn wait(&self, expected: u32, timeout_ns: u64) -> FutexWait {
        let timeout = timespec(timeout_ns);
        // SAFETY: the word outlives the call, and the kernel only compares it. The timeout is valid and only read.
        let result = unsafe {
            libc::syscall(
                libc::SYS_futex,
                self.0.as_ptr(),
                libc::FUTEX_WAIT | libc::FUTEX_PRIVATE_FLAG,
                expected,
                &timeout as *const libc::timespec,
                ptr::null::<u32>(),
                0u32,
            )
        };
        if result == 0 {
            return FutexWait::Woken;
        }

        match io::Error::last_os_error().raw_os_error() {
            Some(libc::ETIMEDOUT) => FutexWait::TimedOut,
            Some(libc::EINTR) => FutexWait::Interrupted,
            // EAGAIN. Other errors (EFAULT, EINVAL, ENOSYS) cannot occur with valid arguments, and the caller's loop
            // handles them.
            _ => FutexWait::Changed,
        }
    }

    /// Wakes the sleeping thread.
    pub fn wake(&self) {
        // SAFETY: the kernel uses the word's address only as a key.
        unsafe { libc::syscall(libc::SYS_futex, self.0.as_ptr(), libc::FUTEX_WAKE | libc::FUTEX_PRIVATE_FLAG, 1) };
    }
}
