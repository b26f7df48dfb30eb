//! Counts system calls, for tests that compare the counts before and after a step.

use std::cell::Cell;

std::thread_local! {
    pub(super) static INSTANT_POLLS: Cell<u64> = const { Cell::new(0) };
}

/// How often the modelled threads have polled without waiting so far.
#[must_use]
pub fn instant_polls() -> u64 {
    INSTANT_POLLS.get()
}
