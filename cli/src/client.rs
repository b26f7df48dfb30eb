//! The handle of a command, which finishes its releases however the command ends.

use std::ops::Deref;

use redlock::core::report::Status;
use redlock::engine::{Error, Options, Redlock};

use crate::exit;

/// The shortest time that the nodes get to confirm the last releases.
const CLOSE_MS_MIN: u64 = 1_000;

/// A handle that is closed when it is dropped, and then waits for the nodes. A plain [`Redlock`] would not wait, so the
/// key of a failed attempt could outlive the process.
pub struct Client {
    redlock: Redlock,
    close_ms: i64,
    is_quiet: bool,
}

impl Client {
    pub fn new(redlock: Redlock, options: &Options, is_quiet: bool) -> Client {
        // A release may have to wait for the reply before it, for a new connection, and for its own reply.
        let needed_ms = options.connect_timeout_ms.saturating_add(options.node_timeout_ms.saturating_mul(2));
        Client { redlock, close_ms: i64::try_from(needed_ms.max(CLOSE_MS_MIN)).unwrap_or(i64::MAX), is_quiet }
    }

    /// Waits until the nodes have confirmed all releases, and closes the connections. Held locks stay held.
    pub fn close(&self) -> Result<(), Error> {
        self.redlock.close(false, self.close_ms)
    }
}

impl Deref for Client {
    type Target = Redlock;

    fn deref(&self) -> &Redlock {
        &self.redlock
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        if let Err(error) = self.close()
            && error.status == Status::Unknown
            && !self.is_quiet
        {
            exit::tell(error);
        }
    }
}
