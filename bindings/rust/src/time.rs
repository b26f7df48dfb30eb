//! Converts durations to the library's milliseconds.

use std::time::Duration;

/// The library's value for a wait without limit.
pub(crate) const NO_LIMIT: i64 = -1;

/// Converts a duration to milliseconds. Rounds up, so that a short duration does not become 0.
pub(crate) fn ms(time: Duration) -> u64 {
    u64::try_from(time.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

/// Converts a wait limit to milliseconds. A duration that is too large, such as [`Duration::MAX`], becomes
/// [`NO_LIMIT`].
pub(crate) fn wait_ms(limit: Duration) -> i64 {
    i64::try_from(ms(limit)).unwrap_or(NO_LIMIT)
}
