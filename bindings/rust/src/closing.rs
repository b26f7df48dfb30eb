//! Closes a client: waits for its pending releases, and then closes the connections.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use crate::blocking::spawn_blocking;
use crate::core::report::Status;
use crate::engine::{self, Redlock};
use crate::exit;
use crate::log::log;

/// Closes a handle once no guard is left.
#[derive(Debug)]
pub(crate) struct Closer {
    handle: Redlock,
    timeout_ms: i64,
    /// This mutex is held while the handle closes. A second caller must wait until the close has finished, because the
    /// process may exit as soon as that caller returns.
    turn: Mutex<()>,
    has_closed: AtomicBool,
}

impl Closer {
    pub(crate) fn new(handle: Redlock, timeout_ms: i64) -> Arc<Closer> {
        let closer = Arc::new(Closer { handle, timeout_ms, turn: Mutex::new(()), has_closed: AtomicBool::new(false) });
        exit::register(&closer);
        closer
    }

    /// Whether a process that has been exiting for the time `waited` should keep waiting for this client's releases.
    pub(crate) fn should_delay_exit(&self, waited: Duration) -> bool {
        let has_time = u64::try_from(self.timeout_ms).map_or(true, |limit_ms| waited < Duration::from_millis(limit_ms));
        let is_any_left = || self.handle.pursue_releases().is_ok_and(|left| left.unconfirmed > 0 || left.needs_nodes);
        has_time && !self.has_closed.load(Ordering::SeqCst) && is_any_left()
    }

    /// Blocks until the nodes have confirmed the releases, or until the timeout.
    pub(crate) fn close(&self) -> Result<(), engine::Error> {
        let _turn = self.turn.lock().unwrap_or_else(PoisonError::into_inner);
        // With no guard left, the only held leases are those that were granted to a future a moment ago.
        let closed = self.handle.close(true, self.timeout_ms);

        // `Status::Unknown` means that locks may stay taken. The library has a report for that, which is logged below.
        if let Err(error) = &closed
            && error.status != Status::Unknown
        {
            log!(warn, "closing the client: {error}");
        }
        #[cfg(feature = "tracing")]
        crate::reporter::log_reports(&self.handle, |_| None);

        self.has_closed.store(true, Ordering::SeqCst);
        closed
    }

    /// Starts closing the handle in a new thread. The close continues if the returned future is dropped.
    pub(crate) fn close_in_background(self: &Arc<Closer>) -> impl Future<Output = Result<(), engine::Error>> + use<> {
        let closer = Arc::clone(self);
        let closing = if self.has_closed.load(Ordering::SeqCst) {
            None
        } else {
            match spawn_blocking("redlock-close", move || closer.close()) {
                Ok(thread) => Some(Ok(thread)),
                // If no thread can be started, close without waiting, which still writes the releases to the sockets.
                Err(_) => Some(Err(self.handle.close(true, 0))),
            }
        };

        async move {
            match closing {
                None => Ok(()),
                Some(Ok(thread)) => thread.await,
                Some(Err(result)) => result,
            }
        }
    }
}
