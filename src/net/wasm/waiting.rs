//! Placeholders for the polling and wake-up primitives in WebAssembly. The module has one thread, no signals and no
//! forks, and the host does all waiting. So every sleep returns at once as interrupted, and no thread needs to be
//! woken.
#![expect(missing_docs, reason = "`net/sys/` describes these items")]

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use super::host;
use super::interest::Interest;
use crate::net::Fd;

/// A placeholder descriptor that the host never assigns, and that is never ready.
const NONE: Fd = 0;

#[derive(Debug, Clone, Copy)]
pub struct PollFd {
    fd: Fd,
    interest: Interest,
    ready: i32,
}

impl PollFd {
    pub fn new(fd: Fd, interest: Interest) -> PollFd {
        PollFd { fd, interest, ready: 0 }
    }

    pub fn is_readable(&self) -> bool {
        self.ready & host::READABLE != 0
    }

    pub fn is_writable(&self) -> bool {
        self.interest.write && self.ready & host::WRITABLE != 0
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Polled {
    Ready(usize),
    Interrupted,
}

pub fn poll_now(fds: &mut [PollFd]) -> io::Result<Polled> {
    for entry in fds.iter_mut() {
        if entry.fd != NONE {
            entry.ready = host::ready(entry.fd);
        }
    }
    Ok(Polled::Ready(fds.iter().filter(|entry| entry.is_readable() || entry.is_writable()).count()))
}

pub fn poll(fds: &mut [PollFd], _timeout_ns: Option<u64>) -> io::Result<Polled> {
    poll_now(fds).map(|_| Polled::Interrupted)
}

#[derive(Debug)]
pub struct EventFd;

impl EventFd {
    pub fn new() -> io::Result<EventFd> {
        Ok(EventFd)
    }

    pub fn signal(&self) {}

    pub fn drain(&self) -> bool {
        false
    }

    pub fn fd(&self) -> Fd {
        NONE
    }
}

#[derive(Debug)]
pub struct Epoll;

impl Epoll {
    pub fn new() -> io::Result<Epoll> {
        Ok(Epoll)
    }

    pub fn add(&self, _fd: Fd, _interest: Interest) -> io::Result<()> {
        Ok(())
    }

    pub fn modify(&self, _fd: Fd, _interest: Interest) -> io::Result<()> {
        Ok(())
    }

    pub fn delete(&self, _fd: Fd) -> io::Result<()> {
        Ok(())
    }

    pub fn arm(&self, _at_ns: Option<u64>) {}

    pub fn update_readiness(&self) {}

    pub fn fd(&self) -> Fd {
        NONE
    }
}

#[derive(Debug, Default)]
pub struct Notifier(AtomicBool);

impl Notifier {
    pub fn register(&self, _event: &EventFd) {}

    pub fn unregister(&self) {}

    pub fn notify(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub fn is_notified(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    pub fn take(&self) -> bool {
        self.0.swap(false, Ordering::Relaxed)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FutexWait {
    Woken,
    Changed,
    TimedOut,
    Interrupted,
}

#[derive(Debug, Default)]
pub struct SleepWord(AtomicU32);

impl SleepWord {
    pub fn load(&self) -> u32 {
        self.0.load(Ordering::Relaxed)
    }

    pub fn store(&self, value: u32) {
        self.0.store(value, Ordering::Relaxed);
    }

    pub fn wake(&self) {}

    pub fn sleep(&self, _expected: u32, _timeout_ns: u64) -> FutexWait {
        FutexWait::Interrupted
    }
}

#[derive(Default)]
pub struct SignalsBlocked;

impl SignalsBlocked {
    pub fn new() -> SignalsBlocked {
        SignalsBlocked
    }
}

pub type SignalsOnlyInSleeps = SignalsBlocked;

pub fn niceness() -> i32 {
    0
}

pub fn is_this_thread(_: &std::thread::JoinHandle<()>) -> bool {
    false
}

pub fn fork_generation() -> u32 {
    0
}
