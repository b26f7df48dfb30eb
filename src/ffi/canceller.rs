//! Cancellers
//!
//! A canceller ends operations from outside. It can be used before an operation starts, while it
//! runs, and after it has ended. It is sticky: an operation that starts with a cancelled canceller
//! returns REDLOCK_E_CANCELLED at once. Cancellers are cheap: create a new one instead of resetting
//! an old one.
//!
//! Requests, redlock_wait_ready_cancellable() and redlock_lease_wait_lost_cancellable() accept a
//! canceller. Any number of operations may share it. Until it is freed, a canceller remembers each
//! handle that it was used with.

use std::ptr;

use super::failure::catch_panic_or;
use super::panic_guard::{CancelLater, run_destructor};
use super::pointer::{Object, borrow_optional, give_to_c, take_from_c};
use super::status::{REDLOCK_E_INVALID, REDLOCK_OK, redlock_status_t};
use crate::engine::Canceller;

/// Cancels operations, from any thread or from a signal handler.
///
/// Lifetime: independent of handles, requests and operations. An operation continues to work after
/// its canceller is freed.
/// Threads: any number of threads may use it at once.
/// Freed by: redlock_canceller_free().
pub struct redlock_canceller_t {
    pub(super) engine: Canceller,
}

impl Object for redlock_canceller_t {
    type Owner = Box<Self>;
}

/// Creates a canceller. Never returns NULL, except after a bug in libredlock.
#[unsafe(no_mangle)]
pub extern "C" fn redlock_canceller_new() -> *mut redlock_canceller_t {
    catch_panic_or(ptr::null_mut(), || give_to_c(redlock_canceller_t { engine: Canceller::new() }))
}

/// Ends every current and future operation that carries this canceller with REDLOCK_E_CANCELLED. An
/// operation that was about to return another result does so. Cancelled operations leave no key
/// behind.
///
/// Returns REDLOCK_OK also if the canceller was already cancelled or no operation carries it. Never
/// blocks. Async-signal-safe: signal handlers may call it, and errno is unchanged.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn redlock_canceller_cancel(canceller: *const redlock_canceller_t) -> redlock_status_t {
    // No panic guard is needed, because nothing here allocates, locks or can fail.
    // SAFETY: `canceller` is NULL or a live canceller.
    let Some(canceller) = (unsafe { borrow_optional(canceller) }) else { return REDLOCK_E_INVALID };
    let _cancel_later = CancelLater::new();
    canceller.engine.cancel();
    REDLOCK_OK
}

/// Returns 1 if redlock_canceller_cancel() was called, and 0 if not or canceller is NULL.
/// Async-signal-safe.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn redlock_canceller_is_cancelled(canceller: *const redlock_canceller_t) -> i32 {
    catch_panic_or(0, || {
        // SAFETY: `canceller` is NULL or a live canceller.
        unsafe { borrow_optional(canceller) }.map_or(0, |canceller| i32::from(canceller.engine.is_cancelled()))
    })
}

/// Frees a canceller. Operations that carry it continue. Does nothing if canceller is NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn redlock_canceller_free(canceller: *mut redlock_canceller_t) {
    // SAFETY: `canceller` is NULL, or a canceller that the caller owns and does not use again.
    run_destructor(|| drop(unsafe { take_from_c(canceller) }));
}
