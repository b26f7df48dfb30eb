//! Windows has no signals. The handlers of Ctrl-C run in threads of their own, and interrupt no call.

use std::convert::Infallible;

/// A placeholder for the guard that blocks signals on Unix.
#[derive(Debug, Default)]
pub struct SignalsBlocked;

impl SignalsBlocked {
    /// Creates the guard, which has no effect on Windows.
    #[must_use]
    pub fn new() -> SignalsBlocked {
        SignalsBlocked
    }
}

/// Always `None`, because Windows has no signal masks.
pub(super) fn sleeping_mask() -> Option<Infallible> {
    None
}

pub(super) fn handle_pending_signals(mask: &Infallible) -> bool {
    match *mask {}
}
