//! Counts system calls, for tests that compare the counts before and after a step.

use std::cell::RefCell;

#[derive(Debug, Clone, Copy, Default)]
pub struct Counts {
    /// Polls that do not wait.
    pub instant_polls: u64,
}

std::thread_local! {
    pub(super) static COUNTS: RefCell<Counts> = RefCell::default();
}

/// The system calls of all modelled threads so far.
#[must_use]
pub fn counts() -> Counts {
    COUNTS.with_borrow(|counts| *counts)
}
