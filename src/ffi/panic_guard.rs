//! Keeps panics and `pthread_cancel` from unwinding out of an exported function.
//!
//! Every exported function runs in [`run_guarded`] if it returns a status, and in
//! [`catch_panic_or`](super::failure::catch_panic_or) if it returns another value or nothing. [`Poison`] marks a handle
//! as unusable after a panic.

use std::any::Any;
use std::ffi::c_int;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::{ptr, thread};

use super::error::ErrorOut;
use super::failure::{catch_panic_or, plain_error};
use super::status::{self, REDLOCK_E_INTERNAL, REDLOCK_OK, redlock_status_t};
use crate::core::report::Status;
use crate::engine::Error;

/// A guard that defers `pthread_cancel` for the current thread until it is dropped. A cancellation unwinds the stack in
/// a way that Rust does not support, which would abort the process.
pub(super) struct CancelLater {
    state_before: c_int,
}

/// The value of `PTHREAD_CANCEL_DISABLE`, which differs between macOS and Linux.
const CANCEL_DISABLE: c_int = if cfg!(target_os = "macos") { 0 } else { 1 };

#[cfg(unix)]
unsafe extern "C" {
    // The `libc` crate does not declare this function for Linux.
    fn pthread_setcancelstate(state: c_int, state_before: *mut c_int) -> c_int;
}

/// Does nothing, because Windows and WebAssembly have no `pthread_cancel`.
#[cfg(not(unix))]
unsafe fn pthread_setcancelstate(_state: c_int, _state_before: *mut c_int) {}

impl CancelLater {
    pub(super) fn new() -> CancelLater {
        let mut state_before = CANCEL_DISABLE;
        // SAFETY: `CANCEL_DISABLE` is a valid cancellation state, and `state_before` is writable.
        unsafe { pthread_setcancelstate(CANCEL_DISABLE, &raw mut state_before) };
        CancelLater { state_before }
    }
}

impl Drop for CancelLater {
    fn drop(&mut self) {
        // SAFETY: `state_before` is this thread's earlier cancellation state. The call is not a cancellation point.
        unsafe { pthread_setcancelstate(self.state_before, ptr::null_mut()) };
    }
}

/// Runs the body of a function that can fail, and writes the error object if the caller wants one.
pub(super) fn run_guarded(error: ErrorOut, body: impl FnOnce() -> Result<(), Error>) -> redlock_status_t {
    // `AssertUnwindSafe`: nothing uses state that a panic left half changed. `Poison` blocks handles and leases, and
    // the setters of options and requests compute the new value before they change the object.
    match catch_unwind(AssertUnwindSafe(body)) {
        Ok(Ok(())) => REDLOCK_OK,
        Ok(Err(failure)) => report_failure(error, failure),
        Err(panic) => report_failure(error, error_from_panic(panic)),
    }
}

/// Writes the error object and returns its status. This is separate from `run_guarded`, which is inlined into every
/// exported function.
fn report_failure(error: ErrorOut, failure: Error) -> redlock_status_t {
    catch_unwind(AssertUnwindSafe(|| {
        let number = status::to_c_code(failure.status);
        error.put(failure);
        number
    }))
    .unwrap_or(REDLOCK_E_INTERNAL)
}

/// Runs the body of a function that frees an object. `pthread_cancel` is deferred, because closing a descriptor is a
/// cancellation point.
pub(super) fn run_destructor(body: impl FnOnce()) {
    let _cancel_later = CancelLater::new();
    catch_panic_or((), body);
}

fn error_from_panic(panic: Box<dyn Any + Send>) -> Error {
    let text = panic.downcast_ref::<&str>().copied();
    let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    plain_error(Status::Internal, text.unwrap_or("panic"))
}

/// Whether a panic occurred while the handle was in use. Its state must not be relied on afterwards.
#[derive(Debug, Default)]
pub(super) struct Poison(AtomicBool);

impl Poison {
    /// Returns a guard that poisons the handle if a panic unwinds through it. Fails if the handle is already poisoned.
    #[inline(never)] // Inlining would copy this into a hundred exported functions.
    pub(super) fn poison_on_panic(&self) -> Result<PoisonGuard<'_>, Error> {
        if self.0.load(Ordering::Relaxed) {
            return Err(plain_error(Status::Internal, "an earlier bug in libredlock made this handle unusable"));
        }
        Ok(PoisonGuard { poison: self, was_panicking: thread::panicking(), _cancel_later: CancelLater::new() })
    }
}

/// A guard that poisons its handle when a panic unwinds through it.
pub(super) struct PoisonGuard<'a> {
    poison: &'a Poison,
    was_panicking: bool,
    _cancel_later: CancelLater,
}

impl Drop for PoisonGuard<'_> {
    fn drop(&mut self) {
        if !self.was_panicking && thread::panicking() {
            self.poison.0.store(true, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::failure::invalid_argument;
    use super::*;

    fn status_of(body: impl FnOnce() -> Result<(), Error>) -> redlock_status_t {
        run_guarded(ErrorOut::discard(), body)
    }

    #[test]
    fn a_panic_becomes_a_status_and_poisons_its_handle_for_good() {
        let poison = Poison::default();
        let enter = || poison.poison_on_panic().map(drop);
        assert_eq!(status_of(enter), REDLOCK_OK);
        let status = status_of(|| {
            let _poison_guard = poison.poison_on_panic()?;
            panic!("a bug made for this test");
        });
        assert_eq!(status, REDLOCK_E_INTERNAL);
        assert_eq!(status_of(enter), REDLOCK_E_INTERNAL);
    }

    #[test]
    fn an_ordinary_failure_poisons_nothing() {
        let poison = Poison::default();
        let status = status_of(|| {
            let _poison_guard = poison.poison_on_panic()?;
            Err(invalid_argument("ttl_ms is 0"))
        });
        assert_eq!(status, status::REDLOCK_E_INVALID);
        assert!(poison.poison_on_panic().is_ok());
    }
}
