//! Forced unlock
//!
//! A forced unlock frees a stuck lock by its name. It looks once at who holds the lock, releases
//! exactly those owner tokens, and ends their minimum hold times. It never removes a lock that is
//! granted afterwards, unless that has the same owner token. It does not stop the holders: see
//! "Releasing a lock by hand" in docs/operating.md.
//!
//! A key that does not look like a lock of this library may be the application's data, so the call
//! refuses it. That includes another library's lock, and one with an owner token that its caller
//! chose. redlock_force_unlock_any_token() frees those too.
//!
//! A released lock that only waits out its minimum hold time counts as one holder. For such a
//! multi-lock, repeat the call for each name. Its key has no owner token, so if the next holder takes
//! and releases the lock between the call's look and its deletion, that holder's minimum hold time
//! ends instead. This window is usually one round trip, and longer if a node is slow.
//!
//! Except behind a proxy, the call fails if the lock may still be taken, and the message says what
//! remains:
//!   - REDLOCK_E_NO_QUORUM: too few nodes have answered, or a cluster is moving the lock's slot. Check
//!     who holds the lock before you try again.
//!   - REDLOCK_E_CONFIG: the key may be data, is no string, or has a value of more than 256 bytes, or
//!     a permission is missing. Check the name and the key prefix.
//!   - REDLOCK_E_UNKNOWN, if the lock has more than 500 readers: 500 were removed. Repeat the call,
//!     which also removes the readers that have joined since.
//!   - REDLOCK_E_UNKNOWN, if a read lock "lists no readers": they connect directly and you through
//!     Envoy, or the reverse, or their list was deleted. Connect as the readers do, or wait until the
//!     key expires.
//!   - REDLOCK_E_UNKNOWN, if a key blocks the lock but was not found on a quorum of nodes: its client
//!     may still be acquiring it. Release it by its owner token.

use std::ffi::{c_char, c_void};

use super::error::redlock_error_t;
use super::handle::{redlock_t, with_handle};
use super::pointer::{borrow_bytes, borrow_string, put_number};
use super::status::redlock_status_t;
use crate::engine::Force;

/// Frees the lock on a resource, whoever holds it. That includes all names of a held multi-lock, all
/// readers, all permits of a semaphore, and a lock that only waits out its minimum hold time. Do not
/// call it in a loop, because each call looks anew and would find the next holder.
///
/// removed_count: NULL, or it receives the number of holders that were removed. That is 0 if the lock
/// was free.
///
/// Returns REDLOCK_E_NO_QUORUM if too few nodes answered, REDLOCK_E_CONFIG for a key that does not
/// look like a lock of this library, and REDLOCK_E_UNKNOWN if something else remains, such as the
/// readers beyond the first 500. The message says what remains. Waits: at most one node timeout for
/// each round trip. A plain lock needs three, and 500 readers about 70.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn redlock_force_unlock(
    rl: *const redlock_t,
    resource: *const c_char,
    removed_count: *mut usize,
    error: *mut *mut redlock_error_t,
) -> redlock_status_t {
    // SAFETY: unless NULL, `rl` is a live handle, `resource` is a C string, and the outputs are writable.
    unsafe {
        with_handle(rl, error, |engine| {
            let count = engine.force_unlock(borrow_string(resource, "resource")?)?;
            put_number(removed_count, count);
            Ok(())
        })
    }
}

/// redlock_force_unlock() for arbitrary bytes. removed_count: NULL if it is not needed.
/// Waits: as long as that function.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn redlock_force_unlock_bytes(
    rl: *const redlock_t,
    resource: *const c_void,
    resource_len: usize,
    removed_count: *mut usize,
    error: *mut *mut redlock_error_t,
) -> redlock_status_t {
    // SAFETY: unless NULL, `rl` is a live handle, `resource` has `resource_len` bytes, and the outputs are writable.
    unsafe {
        with_handle(rl, error, |engine| {
            let count = engine.force_unlock(borrow_bytes(resource, resource_len, "resource")?)?;
            put_number(removed_count, count);
            Ok(())
        })
    }
}

/// redlock_force_unlock_bytes() for a lock with any owner token, such as another library's. Every
/// string of up to 256 bytes under the lock's key counts as a lock, so a wrong name or key prefix can
/// delete data. removed_count: NULL if it is not needed. Waits: as long as that function.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn redlock_force_unlock_any_token(
    rl: *const redlock_t,
    resource: *const c_void,
    resource_len: usize,
    removed_count: *mut usize,
    error: *mut *mut redlock_error_t,
) -> redlock_status_t {
    // SAFETY: unless NULL, `rl` is a live handle, `resource` has `resource_len` bytes, and the outputs are writable.
    unsafe {
        with_handle(rl, error, |engine| {
            let how = Force { any_token: true, ..Force::default() };
            let removed = engine.force_unlock_with(borrow_bytes(resource, resource_len, "resource")?, how)?;
            put_number(removed_count, removed.len());
            Ok(())
        })
    }
}
