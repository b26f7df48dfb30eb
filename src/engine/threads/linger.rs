//! Keeps a connection open for a moment after its handle was closed.
//!
//! A close that does not wait passes its releases to the kernel and ends the connection. A server that reads on executes them all.
//! But one that is blocked in `WAIT` sees the end first, and discards the requests behind the `WAIT`. Such a connection is
//! therefore ended by a thread of its own, when the `WAIT` must be over. Nothing helps if the process ends before.

use std::thread::{self, Builder};
use std::time::Duration;

use crate::engine::connection::LastRequests;
use crate::net::sys::SignalsBlocked;

/// Ends these connections after this time. Without a thread, they end at once.
pub(super) fn linger(connections: Vec<LastRequests>, time_ns: u64) {
    if connections.is_empty() || cfg!(target_family = "wasm") {
        return;
    }
    let _masked = SignalsBlocked::new();
    let _ = Builder::new().name("redlock-linger".to_owned()).spawn(move || {
        thread::sleep(Duration::from_nanos(time_ns));
        drop(connections);
    });
}
