//! A wake-up descriptor: an eventfd, or a socket pair on systems without eventfd.

use std::io;
use std::os::fd::{AsRawFd as _, RawFd};

use super::{Descriptor, errno};

/// A descriptor that other threads can make readable.
#[derive(Debug)]
pub struct EventFd {
    readable: Descriptor,
    /// The write end of the socket pair. An eventfd needs no second descriptor.
    #[cfg(posix_only)]
    writable: Descriptor,
}

impl EventFd {
    /// Creates an event that is not signalled.
    #[cfg(not(posix_only))]
    pub fn new() -> io::Result<EventFd> {
        // SAFETY: no pointers; the descriptor is new and has no other owner.
        let readable = unsafe { Descriptor::new(libc::eventfd(0, libc::EFD_CLOEXEC | libc::EFD_NONBLOCK))? };
        Ok(EventFd { readable })
    }

    /// Creates an event that is not signalled.
    #[cfg(posix_only)]
    pub fn new() -> io::Result<EventFd> {
        use std::os::fd::IntoRawFd as _;
        use std::os::unix::net::UnixStream;

        let (readable, writable) = UnixStream::pair()?;
        let own = |end: UnixStream| {
            end.set_nonblocking(true)?;
            // SAFETY: the descriptor has no other owner any more.
            unsafe { Descriptor::new(end.into_raw_fd()) }
        };
        Ok(EventFd { readable: own(readable)?, writable: own(writable)? })
    }

    /// Makes the descriptor readable until it is drained.
    pub fn signal(&self) {
        signal_from_handler(self.signalling_fd());
    }

    /// Makes the descriptor unreadable. Returns whether it was signalled.
    pub fn drain(&self) -> bool {
        self.readable.drain()
    }

    /// The descriptor to wait for, which is readable while signalled.
    #[must_use]
    pub fn fd(&self) -> RawFd {
        self.readable.as_raw_fd()
    }

    /// The descriptor that [`signal_from_handler`] writes to.
    #[must_use]
    pub fn signalling_fd(&self) -> RawFd {
        #[cfg(posix_only)]
        return self.writable.as_raw_fd();
        #[cfg(not(posix_only))]
        self.fd()
    }
}

/// Signals an event. Async-signal-safe: one write(2), which preserves errno.
pub(super) fn signal_from_handler(fd: RawFd) {
    let one = 1u64.to_ne_bytes();
    // SAFETY: reads eight bytes of `one`. The call fails only if there is no room, and then the event is signalled anyway.
    // errno is thread-local, and the code that a signal handler interrupted may be about to read it.
    unsafe {
        let errno = errno();
        let before = *errno;
        libc::write(fd, one.as_ptr().cast(), one.len());
        *errno = before;
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Interest, PollFd, Polled, poll};
    use super::*;

    #[test]
    fn an_event_is_readable_from_signal_to_drain() {
        let event = EventFd::new().unwrap();
        let is_ready = || poll(&mut [PollFd::new(event.fd(), Interest::READ)], Some(0)).unwrap() == Polled::Ready(1);
        assert!(!is_ready() && !event.drain());
        // Send more signals than the buffer of a socket pair can hold.
        for _ in 0..100_000 {
            event.signal();
        }
        assert!(is_ready() && event.drain() && !is_ready());
    }
}
