//! The macOS versions of the constants and socket calls that differ between operating systems.

use std::io;
use std::os::fd::{AsRawFd as _, RawFd};
use std::ptr;

use socket2::SockAddr;

use super::socket::{KEEPALIVE_IDLE_S, KEEPALIVE_INTERVAL_S, KEEPALIVE_PROBES, USER_TIMEOUT_S};
use super::{Descriptor, check_errno, size_of_socklen};

/// The clock that includes the time during which the machine sleeps: `mach_continuous_time`. `CLOCK_MONOTONIC` includes it too, but
/// is derived from the wall clock, in microseconds.
pub(super) const BOOT_CLOCK: libc::clockid_t = libc::CLOCK_MONOTONIC_RAW;

pub(super) const EAI_NODATA: libc::c_int = libc::EAI_NODATA;

/// `poll` has no event for a peer that has closed its end of a connection.
pub(super) const POLL_HANGUP: libc::c_short = 0;

/// The flags for `recv`: do not block.
pub(super) const RECEIVE_FLAGS: libc::c_int = libc::MSG_DONTWAIT;

/// The flags for `send`: do not block. The socket option `SO_NOSIGPIPE` prevents SIGPIPE.
pub(super) const SEND_FLAGS: libc::c_int = libc::MSG_DONTWAIT;

/// `netinet/tcp.h`: retransmissions end the connection after this many seconds.
const TCP_RXT_CONNDROPTIME: libc::c_int = 0x80;

/// The `setsockopt` arguments for TCP connections: level, name, value.
pub(super) const OPTIONS: [(libc::c_int, libc::c_int, libc::c_int); 6] = [
    (libc::IPPROTO_TCP, libc::TCP_NODELAY, 1),
    (libc::IPPROTO_TCP, libc::TCP_KEEPALIVE, KEEPALIVE_IDLE_S),
    (libc::IPPROTO_TCP, libc::TCP_KEEPINTVL, KEEPALIVE_INTERVAL_S),
    (libc::IPPROTO_TCP, libc::TCP_KEEPCNT, KEEPALIVE_PROBES),
    (libc::IPPROTO_TCP, TCP_RXT_CONNDROPTIME, USER_TIMEOUT_S),
    (libc::SOL_SOCKET, libc::SO_KEEPALIVE, 1),
];

/// Opens a non-blocking stream socket in the address family of `peer`, which raises no SIGPIPE. macOS cannot set
/// close-on-exec atomically, so a program that another thread starts at that moment inherits the socket.
pub(super) fn open_socket(peer: &SockAddr) -> io::Result<Descriptor> {
    // SAFETY: no pointers; the descriptor is new and has no other owner.
    let socket = unsafe { Descriptor::new(libc::socket(peer.domain().into(), libc::SOCK_STREAM, 0))? };
    let fd = socket.as_raw_fd();
    let on = 1;
    let value: *const libc::c_int = &on;
    // SAFETY: the option's value is an int, valid and only read. The other calls have no pointers.
    unsafe {
        check_errno(libc::fcntl(fd, libc::F_SETFD, libc::FD_CLOEXEC))?;
        check_errno(libc::fcntl(fd, libc::F_SETFL, libc::O_NONBLOCK))?;
        let length = size_of_socklen::<libc::c_int>();
        check_errno(libc::setsockopt(fd, libc::SOL_SOCKET, libc::SO_NOSIGPIPE, value.cast(), length))?;
    }
    Ok(socket)
}

/// Resets a TCP connection, by setting a linger time of 0 and calling disconnectx(2).
pub(super) fn reset_connection(fd: RawFd) {
    let at_once = libc::linger { l_onoff: 1, l_linger: 0 };
    let value = ptr::from_ref(&at_once).cast();
    // SAFETY: the option's value is a linger, valid and only read. disconnectx has no pointers.
    unsafe {
        libc::setsockopt(fd, libc::SOL_SOCKET, libc::SO_LINGER, value, size_of_socklen::<libc::linger>());
        libc::disconnectx(fd, libc::SAE_ASSOCID_ANY, libc::SAE_CONNID_ANY);
    }
}

/// The thread's errno.
pub(super) fn errno() -> *mut libc::c_int {
    // SAFETY: the call has no arguments and cannot fail.
    unsafe { libc::__error() }
}

/// Whether this process was forked and has not called `exec` since. Apple's frameworks crash in such a process. The kernel is
/// asked, because the fork may have happened before this library was loaded.
#[must_use]
pub fn is_forked_child_on_macos() -> bool {
    /// `sys/proc_info.h`: the process has called `exec`. A child does not inherit this flag.
    const PROC_FLAG_EXEC: u32 = 0x4000;
    const SIZE: libc::c_int = size_of::<libc::proc_bsdinfo>() as libc::c_int;
    // SAFETY: the structure consists of numbers, for which zero is valid.
    let mut info: libc::proc_bsdinfo = unsafe { std::mem::zeroed() };
    // SAFETY: the kernel writes at most the size of the structure.
    let written =
        unsafe { libc::proc_pidinfo(libc::getpid(), libc::PROC_PIDTBSDINFO, 0, (&raw mut info).cast(), SIZE) };
    if written == SIZE { info.pbi_flags & PROC_FLAG_EXEC == 0 } else { super::fork::fork_generation() > 0 }
}

/// Whether the caller is the main thread, to which the kernel prefers to deliver the process's signals.
pub(super) fn is_main_thread() -> bool {
    // SAFETY: the call has no arguments and cannot fail.
    unsafe { libc::pthread_main_np() == 1 }
}
