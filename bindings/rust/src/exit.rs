//! Delays the end of the process until the nodes have confirmed the releases.
//!
//! Destructors cannot do this alone. The last owner of a client may be a task, whose worker thread must not block, and a
//! client in a `static` is never dropped.

use std::sync::{Arc, Mutex, MutexGuard, TryLockError, Weak};
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::closing::Closer;

/// The pause between two checks for pending releases, or between two attempts to lock [`CLIENTS`].
const PERIOD: Duration = Duration::from_millis(1);

/// How many times a thread tries to lock [`CLIENTS`]. In a forked child, a thread of the parent may hold that mutex
/// forever.
const TRIES_MAX: usize = 1_000;

/// The clients whose releases the exit handler waits for. An empty list means that the handler is not registered yet.
static CLIENTS: Mutex<Vec<Weak<Closer>>> = Mutex::new(Vec::new());

/// Makes the process wait for the releases of this client when it exits.
pub(crate) fn register(closer: &Arc<Closer>) {
    let Some(mut clients) = try_lock_clients() else { return };
    if clients.is_empty() {
        #[allow(unsafe_code, reason = "the standard library has no exit handlers")]
        // SAFETY: the handler does not unwind. If its shared library is unloaded, the C library runs the handler first.
        unsafe {
            libc::atexit(await_releases)
        };
    }

    clients.retain(|client| client.strong_count() > 0);
    clients.push(Arc::downgrade(closer));
}

/// The exit handler, which waits for pending releases. It neither closes a client nor releases a lock, because other
/// threads work until the process ends. It does not log either, because the thread-local variables of a `tracing`
/// subscriber are already destroyed.
extern "C" fn await_releases() {
    #[cfg(windows)]
    if crate::net::sys::are_other_threads_killed() {
        return;
    }
    let begun = Instant::now();
    for client in try_lock_clients().map(|clients| clients.clone()).unwrap_or_default() {
        while client.upgrade().is_some_and(|closer| closer.should_delay_exit(begun.elapsed())) {
            sleep(PERIOD);
        }
    }
}

fn try_lock_clients() -> Option<MutexGuard<'static, Vec<Weak<Closer>>>> {
    for _ in 0..TRIES_MAX {
        match CLIENTS.try_lock() {
            Ok(clients) => return Some(clients),
            Err(TryLockError::Poisoned(clients)) => return Some(clients.into_inner()),
            Err(TryLockError::WouldBlock) => sleep(PERIOD),
        }
    }
    None
}
