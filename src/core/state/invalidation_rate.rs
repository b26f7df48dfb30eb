//! Detects a full client tracking table on a node. Such a node keeps evicting keys from the table, and sends an
//! invalidation message for each. The client then gets more messages about the keys of its leases than its own
//! extensions can explain.

use crate::core::time::{NS_PER_MS, Now};

/// The number of invalidation messages per second that counts as normal for each lock that this handle holds. A real
/// deletion causes a message from each node, and these messages count until the key checks have been answered.
pub(crate) const MESSAGES_PER_LOCK_PER_S: usize = 4;

/// The number of invalidation messages per second that counts as normal in addition to the allowance for each held
/// lock. It covers the changes that the handle does not expect, such as extensions by token.
const BASE_MESSAGES_PER_S: usize = 100;

/// Counts the invalidation messages that the nodes have sent in the current second about the keys of held leases.
#[derive(Debug, Clone, Copy, Default)]
pub struct InvalidationRate {
    since_mono_ns: u64,
    count: usize,
    /// How many invalidation messages this handle's own extensions are yet to cause. They are not added to `count`.
    expected: usize,
}

impl InvalidationRate {
    /// Records that an extension will cause `count` invalidation messages. Some may never arrive, so at most `limit`
    /// are expected in total.
    pub(crate) fn expect_invalidations(&mut self, count: usize, limit: usize) {
        self.expected = (self.expected + count).min(limit);
    }

    /// Counts an invalidation message. Returns true if more messages have arrived in the current second than is normal
    /// for `resource_count` held locks.
    pub fn record_invalidation(&mut self, now: Now, resource_count: usize) -> bool {
        if self.expected > 0 {
            self.expected -= 1;
            return false;
        }

        if now.mono_ns.saturating_sub(self.since_mono_ns) >= 1_000 * NS_PER_MS {
            self.since_mono_ns = now.mono_ns;
            self.count = 0;
        }

        self.count += 1;
        self.count > BASE_MESSAGES_PER_S + MESSAGES_PER_LOCK_PER_S * resource_count
    }

    /// Stops counting one invalidation message, after the lease's key has turned out to be really deleted or replaced.
    /// The count is meant to detect the false alarms that a node sends when its client tracking table is full.
    pub fn discount_invalidation(&mut self) {
        self.count = self.count.saturating_sub(1);
    }
}
