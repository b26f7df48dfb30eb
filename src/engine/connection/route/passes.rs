//! Limits how often one connection attempt starts again at the URL before it reports its failure.
//!
//! If an address fails, the next one is tried at once, so that one unusable Sentinel, member or server fails no call.
//! That does not apply to a *retry*, which closely follows a failed attempt. Retries take the addresses in turn anyway,
//! and further passes would multiply the load on servers that are in the middle of a failover.

use crate::core::time::{NS_PER_MS, Now};

/// The maximum number of a host name's IP addresses that one attempt tries, if they answer but are unusable.
pub(super) const ADDRESSES_TRIED_MAX: usize = 3;

/// A connection attempt counts as a retry if it begins within this time after a failed attempt. The value is twice the
/// longest back-off.
const RETRY_NS: u64 = 2_000 * NS_PER_MS;

/// Counts how often the current connection attempt has started again at the URL. Each start is a *pass*.
#[derive(Default)]
pub(super) struct Passes {
    /// When the last connection attempt failed, on the wait clock. Cleared when the next attempt begins.
    failed_mono_ns: Option<u64>,
    is_retry: bool,
    /// How many times the connection attempt has started again at the URL.
    repeated: usize,
}

impl Passes {
    /// Returns the state that follows a connection attempt that has failed at the time `now`.
    pub(super) fn after_failure(now: Now) -> Passes {
        Passes { failed_mono_ns: Some(now.mono_ns), ..Passes::default() }
    }

    /// Records that a connection is being opened.
    pub(super) fn record_dial(&mut self, now: Now) {
        if let Some(failed_mono_ns) = self.failed_mono_ns.take() {
            self.is_retry = now.mono_ns.saturating_sub(failed_mono_ns) < RETRY_NS;
        }
    }

    pub(super) fn is_retry(&self) -> bool {
        self.is_retry
    }

    /// Whether the attempt may start again at the URL. `useful` is the total number of passes that could have different
    /// results.
    pub(super) fn has_another(&self, useful: usize) -> bool {
        !self.is_retry && self.repeated + 1 < useful.min(ADDRESSES_TRIED_MAX)
    }

    /// Starts the connection attempt again at the URL, if another pass is allowed. Returns whether a new pass has
    /// begun.
    pub(super) fn try_begin_another(&mut self, useful: usize) -> bool {
        if !self.has_another(useful) {
            return false;
        }
        self.repeated += 1;
        true
    }
}
