//! What the tests of an application call.

use super::connection::memory;
use super::error::Error;
use crate::core::report::Status;
use crate::redis::url::{self, Address, PER_PROCESS};

/// Deletes the locks of the node in memory with this URL, or with `None` those of all such nodes of this process. Holders
/// and waiters see this as the deletion of their keys. Fencing tokens keep growing. Any thread may call it at any time.
///
/// # Errors
/// [`Status::Invalid`] unless the URL is a valid `memory://per-process` URL. Its node need not exist.
pub fn reset_memory(url: Option<&str>) -> Result<(), Error> {
    memory::reset(url.map(node_in_memory).transpose()?.as_deref());
    Ok(())
}

/// Returns the URL in the form under which its node is known.
fn node_in_memory(url: &str) -> Result<String, Error> {
    let reason = match url::parse(url).map(|node| node.address) {
        Ok(Address::Memory(url)) => return Ok(url),
        Err(reason) if url.starts_with(PER_PROCESS) => reason,
        _ => format!("only a node in memory can be reset, so the URL must be {PER_PROCESS} or {PER_PROCESS}/NAME"),
    };
    Err(Error::plain(Status::Invalid, reason))
}
