//! Estimates the current time on a node: its last reply to `TIME`, plus the time that has passed on the wait clock.
//!
//! The lease clock is not suitable for this, because it jumps forward with the local wall clock. A jump would be added
//! to the estimates for nodes that were read before it, but not for nodes that were read after it. The nodes' clocks
//! would then seem to disagree.

use crate::core::time::{NS_PER_MS, Now};

/// A reading of a node's clock counts as recent for this long. A clock that is wrong by 500 ppm drifts by 5 ms in this
/// time.
const RECENT_NS: u64 = 10_000 * NS_PER_MS;

/// A reading of one node's clock.
#[derive(Debug, Clone, Copy, Default, Hash)]
pub struct ServerTime {
    /// The node's time in microseconds since 1970. 0 if the clock was never read, or if ACLs do not permit `TIME`.
    time_us: u64,
    /// When the clock was read, on the wait clock.
    read_mono_ns: u64,
    /// How far the node's clock may be ahead of the estimate, because the reply with the reading was late.
    max_lag_us: u64,
}

impl ServerTime {
    /// Creates a reading of `time_us` taken at `read_mono_ns` on the wait clock.
    #[must_use]
    pub fn new(time_us: u64, read_mono_ns: u64) -> ServerTime {
        ServerTime { time_us, read_mono_ns, max_lag_us: 0 }
    }

    /// Returns this reading for a clock that may be ahead of it by up to `max_lag_us`.
    #[must_use]
    pub(crate) fn with_max_lag_us(self, max_lag_us: u64) -> ServerTime {
        ServerTime { max_lag_us, ..self }
    }

    /// How far the node's clock may be ahead of the estimate.
    #[must_use]
    pub(crate) fn max_lag_us(self) -> u64 {
        self.max_lag_us
    }

    /// The estimated current time of the node, in microseconds since 1970. `None` if its clock was never read.
    #[must_use]
    pub fn estimate_us(self, now: Now) -> Option<u64> {
        let passed_us = now.mono_ns.saturating_sub(self.read_mono_ns) / 1_000;
        (self.time_us != 0).then(|| self.time_us.saturating_add(passed_us))
    }

    /// Whether the node's clock was read less than `RECENT_NS` ago, so that it cannot have drifted far since.
    #[must_use]
    pub fn is_recent(self, now: Now) -> bool {
        self.time_us != 0 && now.mono_ns.saturating_sub(self.read_mono_ns) < RECENT_NS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_servers_time_goes_on_from_its_reading() {
        let now = Now { mono_ns: 7_000_000, lease_ns: 0 };
        assert_eq!(ServerTime::new(1_000_000, 4_000_000).estimate_us(now), Some(1_003_000));
        assert_eq!(ServerTime::new(0, 4_000_000).estimate_us(now), None, "never read");
    }
}
