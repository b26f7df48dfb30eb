//! Windows has no signals. The handlers of Ctrl-C run in threads of their own, and interrupt no call.

use std::convert::Infallible;

/// Has no effect.
#[derive(Debug, Default)]
pub struct SignalsBlocked;

impl SignalsBlocked {
    /// Has no effect.
    #[must_use]
    pub fn new() -> SignalsBlocked {
        SignalsBlocked
    }
}

/// No thread has a mask.
pub(super) fn sleeping_mask() -> Option<Infallible> {
    None
}

pub(super) fn let_in(mask: &Infallible) -> bool {
    match *mask {}
}
