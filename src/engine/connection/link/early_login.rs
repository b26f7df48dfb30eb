//! Repeats the handshake of a connection on which a port check has logged in before the user had all its permissions.
//!
//! Such a connection would lack `INFO` or notifications for as long as it lasts. But it must not be refused either,
//! because a holder has to restore its key before another client asks for the lock. So it is used until the next regular
//! attempt is due. That attempt accepts whatever the server permits, so there is no loop. It uses the same connection,
//! because the server might refuse a new one: the password may have changed, or `maxclients` may have been reached.

use super::{Link, LinkEvent};
use crate::core::request::{Fault, FaultKind};
use crate::core::time::Now;

impl Link {
    /// When to repeat the handshake, on the wait clock. `None` also while the server owes any replies.
    #[inline]
    pub(super) fn second_handshake_mono_ns(&self) -> Option<u64> {
        let due_mono_ns = self.dialer.second_handshake_mono_ns?;
        let counts = &self.connection.as_ref()?.relogin;
        (counts.asked == counts.answered && !counts.is_next()).then_some(due_mono_ns)
    }

    /// Gives the connection back to the dialer if that time has come. To the state machine, this is a reconnection.
    #[inline]
    pub(super) fn repeat_early_handshake(&mut self, now: Now) -> Option<LinkEvent> {
        self.second_handshake_mono_ns().filter(|&due_mono_ns| due_mono_ns <= now.mono_ns)?;
        self.registration.withdraw();
        self.dialer.take_back(now, self.connection.take()?.channel);
        let text = "repeating the handshake, because the user lacked some permissions";
        Some(LinkEvent::Down(Fault::new(FaultKind::Unreachable, text)))
    }
}
