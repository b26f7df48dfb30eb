//! The state of automatic extension.

use crate::core::operation::OpId;
use crate::core::time::{NS_PER_MS, Now};

/// The automatic extension of one lease.
#[derive(Debug, Clone, Default, Hash)]
pub struct Auto {
    /// The TTL that each automatic extension requests.
    pub ttl_ms: u64,
    /// The maximum time for which the lease may be held, from its acquisition.
    pub max_hold_ms: Option<u64>,
    /// When the maximum hold time ends, on the wait clock. Automatic extension does not extend the lease beyond this
    /// time. `None` if there is no maximum.
    pub hold_until_mono_ns: Option<u64>,
    /// When the next extension is due, on the wait clock.
    pub next_mono_ns: u64,
    /// The lease has been extended up to its maximum hold time, and is not extended again.
    pub is_at_maximum: bool,
    /// The extension in progress.
    pub op: Option<OpId>,
    /// The lease was acquired through the event-loop API. Its automatic extension therefore pauses if the application's
    /// event loop stops.
    pub is_of_loop: bool,
    /// The event loop that acquired the lease has ended, so the lease is not extended until another loop runs.
    pub is_paused: bool,
    /// When a new event loop last resumed the paused extension, on the wait clock. 0 if that has never happened.
    pub resumed_mono_ns: u64,
}

impl Auto {
    /// Creates the state for a lease that is acquired now.
    #[must_use]
    pub fn new(ttl_ms: u64, max_hold_ms: Option<u64>, now: Now) -> Auto {
        let hold_until_mono_ns = max_hold_ms.map(|max_hold_ms| now.mono_after_ms(max_hold_ms));
        Auto { ttl_ms, max_hold_ms, hold_until_mono_ns, next_mono_ns: u64::MAX, ..Auto::default() }
    }

    /// The TTL to request in an extension that starts now, shortened so that the lease does not outlast its maximum
    /// hold time. Returns `None` if that time is used up.
    #[must_use]
    pub fn next_extension_ttl_ms(&self, now: Now) -> Option<u64> {
        let left_ns = self.hold_until_mono_ns.map_or(u64::MAX, |until| until.saturating_sub(now.mono_ns));
        let ttl_ms = self.ttl_ms.min(left_ns / NS_PER_MS);
        (ttl_ms > 0).then_some(ttl_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_extension_reaches_beyond_the_longest_hold() {
        let at = |ms| Now { mono_ns: ms * NS_PER_MS, lease_ns: 0 };
        let auto = Auto::new(300, Some(1_000), at(50));
        assert_eq!(auto.next_extension_ttl_ms(at(50)), Some(300));
        assert_eq!(auto.next_extension_ttl_ms(at(750)), Some(300));
        assert_eq!(auto.next_extension_ttl_ms(at(850)), Some(200));
        assert_eq!(auto.next_extension_ttl_ms(at(1_049)), Some(1));
        assert_eq!(auto.next_extension_ttl_ms(at(1_050)), None);
        assert_eq!(Auto::new(300, None, at(50)).next_extension_ttl_ms(at(1 << 40)), Some(300));
    }
}
