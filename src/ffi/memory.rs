//! The exports through which a WebAssembly host reaches `memory://` nodes. `net/wasm/host.rs` describes when the host
//! calls them.

use std::{ptr, slice};

use crate::engine::{Local, connect_in_memory};

/// A connection to a node in memory.
pub struct Connection {
    local: Box<dyn Local>,
    /// The bytes that [`memory_read`] has returned last.
    arrived: Vec<u8>,
}

/// Connects to the node with this URL, which has `length` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn memory_connect(url: *const u8, length: usize) -> Option<Box<Connection>> {
    // SAFETY: the host has written `length` bytes at `url`.
    let url = str::from_utf8(unsafe { slice::from_raw_parts(url, length) }).ok()?;
    Some(Box::new(Connection { local: connect_in_memory(url).ok()?, arrived: Vec::new() }))
}

/// Sends commands to the in-memory node, which executes them at once. Afterwards, any connection to the same URL may
/// have something to read.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn memory_write(connection: &mut Connection, bytes: *const u8, length: usize) {
    // SAFETY: the host has written `length` bytes at `bytes`.
    connection.local.write(unsafe { slice::from_raw_parts(bytes, length) });
}

/// Returns the bytes that have arrived since the last call, or NULL if there are none. They are valid until the next call.
#[unsafe(no_mangle)]
pub extern "C" fn memory_read(Connection { local, arrived }: &mut Connection, length: &mut usize) -> *const u8 {
    arrived.clear();
    local.read(arrived);
    *length = arrived.len();
    if arrived.is_empty() { ptr::null() } else { arrived.as_ptr() }
}

/// Closes a connection and frees it.
#[unsafe(no_mangle)]
pub extern "C" fn memory_close(_connection: Box<Connection>) {}
