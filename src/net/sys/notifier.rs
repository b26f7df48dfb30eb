//! Signals an eventfd from any thread and any signal handler, safely even after the descriptor was closed.

use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU32, Ordering};
use std::time::Duration;

use super::EventFd;
use super::eventfd::signal_from_handler;
use super::fork_generation;
use crate::net::Fd;

const NONE: Fd = -1;

/// Wakes the thread that waits for an eventfd, and sets a flag that the woken thread can check. The notifier outlives
/// the descriptor and writes to it only between [`Notifier::register`] and [`Notifier::unregister`].
#[derive(Debug)]
pub struct Notifier {
    fd: AtomicI32,
    /// The process that owns the descriptor. In a forked child, the number may belong to another file.
    process: AtomicU32,
    /// Number of calls of [`Notifier::notify`] that may be about to use the descriptor.
    notifying: AtomicU32,
    was_notified: AtomicBool,
}

impl Default for Notifier {
    fn default() -> Notifier {
        Notifier {
            fd: AtomicI32::new(NONE),
            process: AtomicU32::new(0),
            notifying: AtomicU32::new(0),
            was_notified: AtomicBool::new(false),
        }
    }
}

impl Notifier {
    /// From now on, a notification makes `event` readable.
    pub fn register(&self, event: &EventFd) {
        self.process.store(fork_generation(), Ordering::SeqCst);
        self.fd.store(event.signalling_fd(), Ordering::SeqCst);
    }

    /// Detaches the descriptor, and waits until no call of `notify` uses it. Call this before closing the descriptor.
    pub fn unregister(&self) {
        self.fd.store(NONE, Ordering::SeqCst);
        // At process exit, Windows may have killed a thread inside `notify`, so the wait below would never end.
        #[cfg(windows)]
        if super::are_other_threads_killed() {
            return;
        }
        while self.notifying.load(Ordering::SeqCst) > 0 {
            // Sleep instead of yielding, because a yield lets no thread of a lower real-time priority run
            // (sched_yield(2)).
            std::thread::sleep(Duration::from_micros(50));
        }
    }

    /// Sets the flag and signals the registered descriptor. Async-signal-safe: uses only atomic operations and one
    /// write(2), and preserves errno.
    pub fn notify(&self) {
        self.was_notified.store(true, Ordering::SeqCst);
        self.notifying.fetch_add(1, Ordering::SeqCst);
        let fd = self.fd.load(Ordering::SeqCst);
        if fd != NONE && fork_generation() == self.process.load(Ordering::SeqCst) {
            // The descriptor is still open, because `unregister` waits until this call has finished.
            signal_from_handler(fd);
        }
        self.notifying.fetch_sub(1, Ordering::SeqCst);
    }

    /// Returns whether a notification has arrived since the last call of [`Notifier::take`].
    #[must_use]
    pub fn is_notified(&self) -> bool {
        self.was_notified.load(Ordering::SeqCst)
    }

    /// Returns whether a notification has arrived since the last call.
    pub fn take(&self) -> bool {
        self.was_notified.load(Ordering::Relaxed) && self.was_notified.swap(false, Ordering::SeqCst)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_notification_is_seen_once_and_needs_no_descriptor() {
        let notifier = Notifier::default();
        let event = EventFd::new().unwrap();
        notifier.notify();
        assert!(notifier.take() && !notifier.take());
        notifier.register(&event);
        notifier.notify();
        assert!(event.drain() && notifier.take());
        notifier.unregister();
        notifier.notify();
        assert!(!event.drain() && notifier.take());
    }
}
