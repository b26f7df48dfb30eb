//! Tests of an application
//!
//! A handle with the URL `memory://per-process` needs no server. Its locks are in the memory of the
//! process, where all handles with the same URL share them, and exclude no other process.
//! `memory://per-process/NAME` is a separate node. The locks outlive their handles, so call
//! redlock_reset_memory() between tests.

use std::ffi::c_char;

use super::arguments::{TEXT_BYTES_MAX, checked_utf8};
use super::error::{ErrorOut, redlock_error_t};
use super::panic_guard::{CancelLater, run_guarded};
use super::pointer::borrow_optional_string;
use super::status::redlock_status_t;
use crate::engine::{advance_memory, reset_memory};

/// Deletes the locks in the memory of this process, their minimum hold times and the runs of
/// scheduled jobs. It never touches a server. Existing handles stay usable: a holder loses its lock
/// as if the key had been deleted, and a waiter gets it. Fencing tokens keep growing. Other threads
/// may be using the locks. In a forked child, it affects only the child's locks.
///
/// url: NULL for all nodes in memory, or the `memory://per-process` URL of one node. If that node
/// does not exist, the call does nothing.
///
/// Returns REDLOCK_E_INVALID for any other URL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn redlock_reset_memory(
    url: *const c_char,
    error: *mut *mut redlock_error_t,
) -> redlock_status_t {
    // SAFETY: `error` is NULL or writable.
    let error = unsafe { ErrorOut::new(error) };
    run_guarded(error, || {
        // SAFETY: `url` is NULL or a C string.
        let url =
            unsafe { borrow_optional_string(url) }.map(|url| checked_utf8(url, TEXT_BYTES_MAX, "url")).transpose()?;
        let _cancel_later = CancelLater::new();
        reset_memory(url)
    })
}

/// Advances the clock of the nodes in memory, so that a test need not wait. Locks expire accordingly,
/// minimum hold times pass, and a scheduled job gets its next run. The waits of the handles still
/// take real time.
///
/// url: NULL for all nodes in memory, or the `memory://per-process` URL of one node. If that node
/// does not exist, the call does nothing.
/// by_ms: 0 to 315360000000 (ten years).
///
/// Returns REDLOCK_E_INVALID for any other URL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn redlock_advance_memory(
    url: *const c_char,
    by_ms: u64,
    error: *mut *mut redlock_error_t,
) -> redlock_status_t {
    // SAFETY: `error` is NULL or writable.
    let error = unsafe { ErrorOut::new(error) };
    run_guarded(error, || {
        // SAFETY: `url` is NULL or a C string.
        let url =
            unsafe { borrow_optional_string(url) }.map(|url| checked_utf8(url, TEXT_BYTES_MAX, "url")).transpose()?;
        let _cancel_later = CancelLater::new();
        advance_memory(url, by_ms)
    })
}
