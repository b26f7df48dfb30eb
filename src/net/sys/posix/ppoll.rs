//! Emulates `ppoll`: sleeps in `pselect`, and then calls `poll` to find the ready descriptors.

use std::{io, ptr, slice};

use super::super::timespec;

/// If all descriptors are below this number, the bit sets for `pselect` fit on the stack.
const STACK_FDS_MAX: usize = 1024;

/// The timeout of the short `pselect` that lets a pending signal be delivered. The timeout expires only if another
/// thread handles the signal first.
const SIGNAL_NS: u64 = 1_000_000;

/// The longest timeout that `pselect` accepts on macOS, about three years.
const LONGEST_S: libc::time_t = 100_000_000;

unsafe extern "C" {
    /// On macOS, this links to the variant of `pselect` that accepts descriptors above `FD_SETSIZE`.
    #[cfg_attr(target_os = "macos", link_name = "pselect$DARWIN_EXTSN")]
    fn pselect(
        count: libc::c_int,
        readable: *mut u64,
        writable: *mut u64,
        exceptional: *mut u64,
        timeout: *const libc::timespec,
        mask: *const libc::sigset_t,
    ) -> libc::c_int;
}

/// Like ppoll(2) of Linux. A hang-up is noticed only on descriptors that are watched for reading or writing. Returns 0 early if
/// the descriptor that ended the sleep is no longer ready.
///
/// # Safety
/// As for ppoll(2): `fds` refers to `count` descriptors, and `timeout` and `mask` are null or valid.
pub(in super::super) unsafe fn ppoll(
    fds: *mut libc::pollfd,
    count: libc::nfds_t,
    timeout: *const libc::timespec,
    mask: *const libc::sigset_t,
) -> libc::c_int {
    // SAFETY: the caller guarantees that the pointers are valid. `fds` may be null if `count` is 0.
    let (watched, timeout_of, mask_of) = unsafe {
        let watched = if count == 0 { &[][..] } else { slice::from_raw_parts(fds, count as usize) };
        (watched, timeout.as_ref(), mask.as_ref())
    };

    // SAFETY: the caller guarantees that `fds` points to `count` entries.
    let ready = || match unsafe { libc::poll(fds, count, 0) } {
        // A signal is still pending, so sleep briefly to handle it. macOS handles signals only if `pselect` really
        // sleeps. No system handles them if a descriptor was ready, and another thread may have drained that descriptor
        // since.
        0 if mask_of.is_some_and(is_any_signal_pending) => sleep_in_pselect(&[], &timespec(SIGNAL_NS), mask),
        count => count,
    };

    if timeout_of.is_some_and(|timeout| timeout.tv_sec == 0 && timeout.tv_nsec == 0) {
        return ready();
    }
    let shorter = timeout_of.map(|timeout| libc::timespec { tv_sec: timeout.tv_sec.min(LONGEST_S), ..*timeout });
    match sleep_in_pselect(watched, shorter.as_ref().map_or(ptr::null(), ptr::from_ref), mask) {
        1.. => ready(),
        // A descriptor is not open. Unlike `pselect`, `poll` reports which one.
        -1 if io::Error::last_os_error().raw_os_error() == Some(libc::EBADF) => ready(),
        ended => ended,
    }
}

/// Sleeps until a descriptor may be ready. `timeout` and `mask` are null or valid.
fn sleep_in_pselect(
    watched: &[libc::pollfd],
    timeout: *const libc::timespec,
    mask: *const libc::sigset_t,
) -> libc::c_int {
    let end = watched.iter().filter_map(|fd| usize::try_from(fd.fd).ok()).max().map_or(0, |highest| highest + 1);
    let mut few = [[0u64; STACK_FDS_MAX / 64]; 2];
    let mut many = Vec::new();
    let (readable, writable) = if end <= STACK_FDS_MAX {
        let [readable, writable] = &mut few;
        (&mut readable[..], &mut writable[..])
    } else {
        many.resize(2 * end.div_ceil(64), 0);
        many.split_at_mut(end.div_ceil(64))
    };

    for fd in watched {
        // The `fd_set` of macOS has 32-bit words, which have the same layout as 64-bit words on little-endian machines.
        let Ok(at) = usize::try_from(fd.fd) else { continue };
        if fd.events & libc::POLLIN != 0 {
            readable[at / 64] |= 1 << (at % 64);
        }
        if fd.events & libc::POLLOUT != 0 {
            writable[at / 64] |= 1 << (at % 64);
        }
    }

    let readable = readable.as_mut_ptr();
    let writable = writable.as_mut_ptr();
    // SAFETY: both sets have room for `end` descriptors. `timeout` and `mask` are null or valid, and only read.
    unsafe { pselect(end as libc::c_int, readable, writable, ptr::null_mut(), timeout, mask) }
}

/// Whether a signal is pending that `mask` does not block.
fn is_any_signal_pending(mask: &libc::sigset_t) -> bool {
    let mut pending = *mask;
    // SAFETY: both signal sets are valid, and `sigismember` never reports an invalid signal number as a member.
    unsafe {
        libc::sigpending(&mut pending);
        (1..=64).any(|signal| libc::sigismember(&pending, signal) == 1 && libc::sigismember(mask, signal) == 0)
    }
}
