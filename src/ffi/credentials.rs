//! Credentials that expire
//!
//! AWS IAM, Azure Entra ID and Google IAM issue tokens that last 15 to 60 minutes.
//! redlock_set_credentials() replaces the user name and password of a handle that is in use, without
//! affecting its requests or leases.
//!
//! The library can also decide when fresh credentials are needed. It never calls back into the
//! application. Instead, set redlock_options_set_provide_credentials() and answer its requests in a
//! thread of your own:
//!
//! ```c
//! uint32_t nodes;
//! while (redlock_wait_credentials_wanted(rl, -1, NULL, &nodes, NULL) == REDLOCK_OK) {
//!     if (fetch_token(token, sizeof token) == 0)
//!         redlock_set_credentials(rl, REDLOCK_ALL_NODES, "app", token, 900000, NULL);
//!     else
//!         redlock_fail_credentials(rl, REDLOCK_ALL_NODES, "no token", NULL);
//! }
//! ```
//!
//! Block signals in that thread, or continue after REDLOCK_E_INTERRUPTED. An event loop reacts to
//! REDLOCK_EVENT_CREDENTIALS_WANTED instead.
//!
//! A node wants credentials at the start, after 80 % of their lifetime, and when its server refuses
//! a login. A request stays open until it is answered. After failures, the back-off between requests
//! grows from 250 ms to 30 s.
//!
//! A connection attempt waits up to 5 s for the first credentials, and again after a refusal. From
//! then on, the node counts as unavailable (REDLOCK_E_NO_QUORUM), so waiting calls continue and
//! leases keep trying to extend. The refusal becomes a configuration error (REDLOCK_E_CONFIG) once
//! fresh credentials have been refused too, and either 30 s have passed or the node has never
//! accepted a login.

use std::ffi::c_char;
use std::time::Duration;

use super::arguments::{check_timeout, copy_optional_text, truncated};
use super::canceller::redlock_canceller_t;
use super::error::redlock_error_t;
use super::failure::{catch_panic_or, invalid_argument};
use super::handle::{redlock_t, with_handle};
use super::pointer::{borrow_optional, borrow_optional_string, borrow_string, clone_shared, put_number};
use super::status::redlock_status_t;
use crate::engine::{Credentials, Error, Lifetime, PASSWORD_BYTES_MAX, Redlock, Secret};

/// redlock_set_credentials(), redlock_fail_credentials(): every node of the handle.
pub const REDLOCK_ALL_NODES: i32 = -1;

/// Replaces the user name and password of one node or of all nodes; never blocks. Open connections
/// log in again with AUTH, and new connections use the new credentials. If a server refuses the
/// AUTH, its connection keeps the previous login. Sentinels always keep the login in the URL.
///
/// node: the index of a node, or REDLOCK_ALL_NODES, which includes nodes whose URL has a password.
/// username: NULL for the one in the URL or the options. At most 64 KiB of UTF-8.
/// password: NULL for the one in the URL or the options. At most 64 KiB of UTF-8. The library wipes
/// its copies when it no longer needs them.
/// lifetime_ms: how much longer the credentials are valid, or -1 if they do not expire. With 0 for
/// an unknown lifetime, the library uses the "exp" claim of a JSON Web Token, or else asks again
/// after five minutes. It matters only with redlock_options_set_provide_credentials().
#[unsafe(no_mangle)]
pub unsafe extern "C" fn redlock_set_credentials(
    rl: *const redlock_t,
    node: i32,
    username: *const c_char,
    password: *const c_char,
    lifetime_ms: i64,
    error: *mut *mut redlock_error_t,
) -> redlock_status_t {
    let set = |engine: &Redlock| {
        let lifetime = match lifetime_ms {
            ..-1 => return Err(invalid_argument(format!("lifetime_ms is {lifetime_ms}; it must be -1 or more"))),
            -1 => Lifetime::Unlimited,
            0 => Lifetime::Unknown,
            1.. => Lifetime::Remaining(Duration::from_millis(lifetime_ms.unsigned_abs())),
        };

        // SAFETY: `username` is NULL or a C string.
        let username = copy_optional_text(unsafe { borrow_optional_string(username) }, PASSWORD_BYTES_MAX, "username")?;
        // SAFETY: `password` is NULL or a C string.
        let password = copy_optional_text(unsafe { borrow_optional_string(password) }, PASSWORD_BYTES_MAX, "password")?
            .map(Secret::new);

        engine.set_credentials(checked_node_index(node)?, &Credentials { username, password, lifetime })
    };
    // SAFETY: `rl` is NULL or a live handle.
    unsafe { with_handle(rl, error, set) }
}

/// Answers a request for credentials with a failure; never blocks. The previous credentials stay in
/// use, and the library asks again after a back-off. It has no effect without
/// redlock_options_set_provide_credentials().
///
/// node: the index of a node, or REDLOCK_ALL_NODES.
/// reason: appears in the errors of nodes that cannot log in, so it must not contain a secret.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn redlock_fail_credentials(
    rl: *const redlock_t,
    node: i32,
    reason: *const c_char,
    error: *mut *mut redlock_error_t,
) -> redlock_status_t {
    let fail = |engine: &Redlock| {
        // SAFETY: `reason` is NULL or a C string.
        let reason = unsafe { borrow_string(reason, "reason") }?;
        engine.fail_credentials(checked_node_index(node)?, &truncated(reason))
    };
    // SAFETY: `rl` is NULL or a live handle.
    unsafe { with_handle(rl, error, fail) }
}

/// Returns the nodes that want fresh credentials: bit n stands for node n. Returns 0 if rl is NULL,
/// is closed or belongs to the parent process.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn redlock_credentials_wanted(rl: *const redlock_t) -> u32 {
    catch_panic_or(0, || {
        // SAFETY: `rl` is NULL or a live handle.
        let Ok(handle) = (unsafe { clone_shared(rl, "rl") }) else { return 0 };
        let Ok(_poison_guard) = handle.poison_on_panic() else { return 0 };
        handle.engine.credentials_wanted()
    })
}

/// Waits until a node wants fresh credentials. The calling thread does no other work for the handle,
/// so a slow credential provider delays no extension. To end the thread, call redlock_close() and
/// wait for the thread before redlock_free().
///
/// timeout_ms: 0 only checks; -1 waits without limit.
/// canceller: NULL for none.
/// nodes: receives the result of redlock_credentials_wanted(), which is 0 after the timeout.
///
/// Returns REDLOCK_OK also after the timeout, and REDLOCK_E_CLOSED as soon as the handle is closed.
/// Waits: at most timeout_ms.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn redlock_wait_credentials_wanted(
    rl: *const redlock_t,
    timeout_ms: i64,
    canceller: *const redlock_canceller_t,
    nodes: *mut u32,
    error: *mut *mut redlock_error_t,
) -> redlock_status_t {
    let wait = |engine: &Redlock| {
        check_timeout(timeout_ms)?;
        if nodes.is_null() {
            return Err(invalid_argument("nodes is NULL"));
        }

        // SAFETY: `canceller` is NULL or a live canceller.
        let canceller = unsafe { borrow_optional(canceller) }.map(|canceller| &canceller.engine);
        let wanted = engine.wait_credentials_wanted(timeout_ms, canceller)?;
        // SAFETY: `nodes` is writable.
        unsafe { put_number(nodes, wanted) };
        Ok(())
    };
    // SAFETY: `rl` is NULL or a live handle.
    unsafe { with_handle(rl, error, wait) }
}

fn checked_node_index(node: i32) -> Result<Option<usize>, Error> {
    if node == REDLOCK_ALL_NODES {
        return Ok(None);
    }
    match usize::try_from(node) {
        Ok(index) => Ok(Some(index)),
        Err(_) => Err(invalid_argument(format!("node is {node}; it must be an index or REDLOCK_ALL_NODES"))),
    }
}
