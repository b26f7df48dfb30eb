//! An epoll set that contains a timerfd, so that an event loop needs to watch only one descriptor.

use std::io;
use std::os::fd::{AsRawFd as _, RawFd};
use std::ptr;

use super::super::{Descriptor, Interest, check_errno, timespec};

/// An epoll set with a timer. The set's descriptor is readable (level-triggered) while a member is ready or the timer
/// has expired.
///
/// An epoll set tracks open files, not descriptor numbers. Remove a descriptor from the set before closing it.
/// Otherwise a duplicate in a forked child keeps the file in the set, and it cannot be removed any more (epoll(7)).
#[derive(Debug)]
pub struct Epoll {
    set: Descriptor,
    timer: Descriptor,
}

impl Epoll {
    /// Creates a set without descriptors, whose timer is disarmed.
    pub fn new() -> io::Result<Epoll> {
        // SAFETY: no pointers; the descriptors are new and have no other owner.
        let epoll = unsafe {
            let set = Descriptor::new(libc::epoll_create1(libc::EPOLL_CLOEXEC))?;
            let timer = libc::timerfd_create(libc::CLOCK_BOOTTIME, libc::TFD_CLOEXEC | libc::TFD_NONBLOCK);
            Epoll { set, timer: Descriptor::new(timer)? }
        };
        epoll.add(epoll.timer.as_raw_fd(), Interest::READ)?;
        Ok(epoll)
    }

    /// Starts watching `fd`.
    pub fn add(&self, fd: RawFd, interest: Interest) -> io::Result<()> {
        self.epoll_ctl(libc::EPOLL_CTL_ADD, fd, interest)
    }

    /// Changes the interest of `fd`, which is already in the set.
    ///
    /// The descriptor is removed and added again. After `EPOLL_CTL_MOD`, a program that watches the set with `EPOLLET`
    /// would miss events that are already pending, such as a reply that arrived before the change.
    pub fn modify(&self, fd: RawFd, interest: Interest) -> io::Result<()> {
        self.delete(fd)?;
        self.add(fd, interest)
    }

    /// Stops watching `fd`.
    pub fn delete(&self, fd: RawFd) -> io::Result<()> {
        self.epoll_ctl(libc::EPOLL_CTL_DEL, fd, Interest::default())
    }

    /// Sets the timer. The set becomes readable when [`boottime_ns`](super::super::boottime_ns) reaches `at_ns`, or at
    /// once if that time has passed; `None`: never.
    pub fn arm(&self, at_ns: Option<u64>) {
        let spec = libc::itimerspec {
            it_interval: timespec(0),
            // Zero would disarm the timer, so use one nanosecond after boot, which is in the past too.
            it_value: timespec(at_ns.map_or(0, |at_ns| at_ns.max(1))),
        };
        // SAFETY: `spec` is valid and only read, and the old value is not requested. The call cannot fail with a valid
        // descriptor and nanoseconds below 10^9.
        let result =
            unsafe { libc::timerfd_settime(self.timer.as_raw_fd(), libc::TFD_TIMER_ABSTIME, &spec, ptr::null_mut()) };
        debug_assert_eq!(result, 0);
    }

    /// Does nothing, because the kernel keeps the readiness of an epoll set up to date. Only the POSIX emulation needs
    /// this call.
    pub fn update_readiness(&self) {}

    /// The descriptor of the epoll set.
    #[must_use]
    pub fn fd(&self) -> RawFd {
        self.set.as_raw_fd()
    }

    fn epoll_ctl(&self, operation: libc::c_int, fd: RawFd, interest: Interest) -> io::Result<()> {
        let mut events = 0;
        if interest.read {
            events |= libc::EPOLLIN;
        }
        if interest.write {
            events |= libc::EPOLLOUT;
        }

        let mut event = libc::epoll_event { events: events as u32, u64: 0 };
        // SAFETY: `event` is valid and only read; an invalid descriptor returns an error.
        check_errno(unsafe { libc::epoll_ctl(self.fd(), operation, fd, &mut event) })?;
        Ok(())
    }
}
