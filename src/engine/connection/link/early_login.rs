//! Replaces a connection on which a port check has logged in before the user had all its permissions.
//!
//! Such a connection would lack `INFO` or notifications for as long as it lasts. But it must not be refused either,
//! because a holder has to restore its key before another client asks for the lock. So it is used until the next regular
//! attempt would have been due. That attempt accepts whatever the server permits, so there is no loop.

use super::{Link, LinkEvent};
use crate::core::request::{Fault, FaultKind};
use crate::core::time::Now;

impl Link {
    /// When to replace the connection, on the wait clock. `None` also while requests are in flight, which would fail.
    #[inline]
    pub(super) fn replacement_mono_ns(&self) -> Option<u64> {
        let due_mono_ns = self.dialer.replace_mono_ns?;
        let counts = &self.connection.as_ref()?.relogin;
        (counts.asked == counts.answered).then_some(due_mono_ns)
    }

    /// Ends the connection if that time has come.
    #[inline]
    pub(super) fn replace_early_login(&mut self, now: Now) -> Option<LinkEvent> {
        self.replacement_mono_ns().filter(|&due_mono_ns| due_mono_ns <= now.mono_ns)?;
        // The server works, so the next attempt needs no back-off.
        self.dialer.redial.was_of_use();
        self.fail(now, Fault::new(FaultKind::Unreachable, "reconnecting, because the user lacked some permissions"))
    }
}
