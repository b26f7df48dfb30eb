//! Tests of `Epoll` and `Futex`, which have one implementation for Linux and one for plain POSIX.

use std::os::fd::{AsRawFd as _, RawFd};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::*;

const MS: u64 = 1_000_000;
const LONG_NS: u64 = 20_000 * MS;

fn is_ready(fd: RawFd, wait_ns: u64) -> bool {
    let mut fds = [PollFd::new(fd, Interest::READ)];
    poll(&mut fds, Some(wait_ns)).unwrap() == Polled::Ready(1) && fds[0].is_readable()
}

#[test]
fn a_timer_fires_at_its_moment_at_once_for_the_past_and_never_when_disarmed() {
    let set = Epoll::new().unwrap();
    let arm = |at_ns| {
        set.arm(at_ns);
        set.update_readiness();
    };

    let at_ns = boottime_ns() + 30 * MS;
    arm(Some(at_ns));
    assert!(!is_ready(set.fd(), 0));
    assert!(is_ready(set.fd(), LONG_NS));
    assert!(boottime_ns() >= at_ns);

    arm(None);
    assert!(!is_ready(set.fd(), 20 * MS));
    arm(Some(0));
    assert!(is_ready(set.fd(), LONG_NS));
}

#[test]
fn a_set_is_readable_while_a_member_is() {
    let set = Epoll::new().unwrap();
    let event = EventFd::new().unwrap();
    set.add(event.fd(), Interest::READ).unwrap();
    assert!(set.add(event.fd(), Interest::READ).is_err());
    set.update_readiness();
    assert!(!is_ready(set.fd(), 0));

    event.signal();
    assert!(is_ready(set.fd(), LONG_NS) && is_ready(set.fd(), 0));
    for (interest, expected) in [(Interest::default(), false), (Interest::BOTH, true)] {
        set.modify(event.fd(), interest).unwrap();
        set.update_readiness();
        assert_eq!(is_ready(set.fd(), 0), expected);
    }

    set.delete(event.fd()).unwrap();
    set.update_readiness();
    assert!(!is_ready(set.fd(), 20 * MS));
    assert!(set.delete(event.fd()).is_err());
}

#[cfg(target_os = "linux")]
#[test]
fn who_watches_a_set_for_changes_is_told_of_what_was_ready_before_the_interest_changed() {
    let set = Epoll::new().unwrap();
    let event = EventFd::new().unwrap();
    let mut watched = libc::epoll_event { events: (libc::EPOLLIN | libc::EPOLLET) as u32, u64: 0 };
    // SAFETY: no pointers, and `watched` is valid and only read.
    let outer = unsafe {
        let outer = Descriptor::new(libc::epoll_create1(libc::EPOLL_CLOEXEC)).unwrap();
        check_errno(libc::epoll_ctl(outer.as_raw_fd(), libc::EPOLL_CTL_ADD, set.fd(), &mut watched)).unwrap();
        outer
    };
    let changes = |wait_ms| {
        let mut told = libc::epoll_event { events: 0, u64: 0 };
        // SAFETY: there is room for the one event that may be written.
        unsafe { libc::epoll_wait(outer.as_raw_fd(), &mut told, 1, wait_ms) }
    };

    set.add(event.fd(), Interest::WRITE).unwrap();
    set.update_readiness();
    assert_eq!(changes(10_000), 1);
    event.signal();
    assert_eq!(changes(20), 0);

    set.modify(event.fd(), Interest::READ).unwrap();
    set.update_readiness();
    assert_eq!(changes(10_000), 1);
}

#[test]
fn a_wait_ends_at_once_when_the_word_has_changed_and_in_time_when_it_has_not() {
    let word = Futex::default();
    word.store(1, Ordering::SeqCst);
    assert_eq!(word.wait(0, LONG_NS), FutexWait::Changed);
    let start = Instant::now();
    while word.wait(1, 20 * MS) != FutexWait::TimedOut {}
    assert!(start.elapsed() >= Duration::from_millis(20));
    assert_eq!(word.wait(1, 0), FutexWait::TimedOut);
}

#[test]
fn a_wake_ends_the_wait_of_a_sleeper() {
    let word = Arc::new(Futex::default());
    let sleeper = std::thread::spawn({
        let word = Arc::clone(&word);
        move || word.wait(0, LONG_NS)
    });
    let start = Instant::now();
    while !sleeper.is_finished() {
        word.wake();
        std::thread::sleep(Duration::from_millis(1));
    }
    assert!(sleeper.join().unwrap() == FutexWait::Woken && start.elapsed() < Duration::from_secs(10));
}
