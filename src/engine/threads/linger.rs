//! Keeps a connection open for a moment after its handle was closed.
//!
//! When a handle is closed without waiting for replies, it writes its release requests to the socket and closes the
//! connection. Normally the server still reads and executes all the releases. But if the connection is blocked in a
//! `WAIT` command, the server notices the disconnect first, and discards the requests behind the `WAIT`. A late reply
//! resets a closed connection, which likewise ends a long series of releases. A separate thread therefore keeps such a
//! connection open for a node timeout. On Unix, an exit of the process waits briefly for that too.

use std::thread::{self, Builder};
use std::time::Duration;

use crate::engine::connection::LastRequests;
use crate::net::sys::SignalsBlocked;

/// The longest delay of an exit. It outlasts a `WAIT` with its default timeout and the server's next timer tick.
#[cfg(unix)]
const EXIT_DELAY_MAX_NS: u64 = 350 * crate::core::time::NS_PER_MS;

/// Closes `connections` after `time_ns` on a new thread, or at once if no thread can be started.
pub(super) fn close_after_delay(connections: Vec<LastRequests>, time_ns: u64) {
    if connections.is_empty() || cfg!(target_family = "wasm") {
        return;
    }
    #[cfg(unix)]
    crate::net::sys::delay_exit(time_ns.min(EXIT_DELAY_MAX_NS));
    let _masked = SignalsBlocked::new();
    let _ = Builder::new().name("redlock-linger".to_owned()).spawn(move || {
        thread::sleep(Duration::from_nanos(time_ns));
        drop(connections);
    });
}
