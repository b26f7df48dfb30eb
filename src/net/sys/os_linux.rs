//! The Linux versions of the constants and socket calls that differ between operating systems.

use std::io;
use std::os::fd::RawFd;

use socket2::SockAddr;

use super::socket::{KEEPALIVE_IDLE_S, KEEPALIVE_INTERVAL_S, KEEPALIVE_PROBES, USER_TIMEOUT_S};
use super::{Descriptor, size_of_socklen};

/// The clock that includes suspended time.
pub(super) const BOOT_CLOCK: libc::clockid_t = libc::CLOCK_BOOTTIME;

/// The `getaddrinfo` error for a host without addresses, from `netdb.h` of glibc and musl.
pub(super) const EAI_NODATA: libc::c_int = -5;

/// The event of `poll` for a peer that has closed its end of a connection (poll(2)).
pub(super) const POLL_HANGUP: libc::c_short = libc::POLLRDHUP;

/// The flags for `recv`: do not block.
pub(super) const RECEIVE_FLAGS: libc::c_int = libc::MSG_DONTWAIT;

/// The flags for `send`: do not block, and raise no SIGPIPE.
pub(super) const SEND_FLAGS: libc::c_int = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;

/// The `setsockopt` arguments for TCP connections: level, name, value.
pub(super) const OPTIONS: [(libc::c_int, libc::c_int, libc::c_int); 6] = [
    (libc::IPPROTO_TCP, libc::TCP_NODELAY, 1),
    (libc::IPPROTO_TCP, libc::TCP_KEEPIDLE, KEEPALIVE_IDLE_S),
    (libc::IPPROTO_TCP, libc::TCP_KEEPINTVL, KEEPALIVE_INTERVAL_S),
    (libc::IPPROTO_TCP, libc::TCP_KEEPCNT, KEEPALIVE_PROBES),
    (libc::IPPROTO_TCP, libc::TCP_USER_TIMEOUT, USER_TIMEOUT_S * 1000),
    (libc::SOL_SOCKET, libc::SO_KEEPALIVE, 1),
];

/// Opens a non-blocking stream socket in the address family of `peer`.
pub(super) fn open_socket(peer: &SockAddr) -> io::Result<Descriptor> {
    let kind = libc::SOCK_STREAM | libc::SOCK_CLOEXEC | libc::SOCK_NONBLOCK;
    // SAFETY: no pointers; the descriptor is new and has no other owner.
    unsafe { Descriptor::new(libc::socket(peer.domain().into(), kind, 0)) }
}

/// Resets a TCP connection: `connect(AF_UNSPEC)` (connect(2)).
pub(super) fn reset_connection(fd: RawFd) {
    let nobody = libc::sockaddr { sa_family: libc::AF_UNSPEC as libc::sa_family_t, sa_data: [0; 14] };
    // SAFETY: a valid address of the given length, only read.
    unsafe { libc::connect(fd, &nobody, size_of_socklen::<libc::sockaddr>()) };
}

/// The thread's errno.
pub(super) fn errno() -> *mut libc::c_int {
    // SAFETY: the call has no arguments and cannot fail.
    unsafe { libc::__errno_location() }
}

/// Always false: on Linux, every call that this library makes works in a forked child.
#[must_use]
pub fn is_forked_child_on_macos() -> bool {
    false
}

/// Whether the caller is the main thread, to which the kernel prefers to deliver the process's signals.
pub(super) fn is_main_thread() -> bool {
    // SAFETY: neither call has arguments or can fail. glibc has gettid() only since 2.30.
    unsafe { libc::syscall(libc::SYS_gettid) == libc::syscall(libc::SYS_getpid) }
}
