//! Lets an application's tests reset the locks of `memory://` nodes.

use super::connection::memory;
use super::error::Error;
use crate::core::report::Status;
use crate::redis::url::{self, Address, PER_PROCESS};

/// Deletes the locks of the in-memory node with this URL, or of all in-memory nodes of this process if `url` is `None`.
/// Holders and waiters see this as the deletion of their keys. Fencing tokens keep growing. Any thread may call this
/// function at any time.
///
/// # Errors
/// [`Status::Invalid`] unless the URL is a valid `memory://per-process` URL. Its node need not exist.
pub fn reset_memory(url: Option<&str>) -> Result<(), Error> {
    let url = url.map(canonical_memory_url).transpose()?;
    memory::reset(url.as_deref());
    Ok(())
}

/// Validates a `memory://` URL, and returns the canonical form that identifies its node.
fn canonical_memory_url(url: &str) -> Result<String, Error> {
    let reason = match url::parse(url).map(|node| node.address) {
        Ok(Address::Memory(url)) => return Ok(url),
        Err(reason) if url.starts_with(PER_PROCESS) => reason,
        _ => format!("only a node in memory can be reset, so the URL must be {PER_PROCESS} or {PER_PROCESS}/NAME"),
    };
    Err(Error::plain(Status::Invalid, reason))
}
