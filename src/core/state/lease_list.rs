//! A list of some of a machine's leases, which costs little to keep.

use slotmap::SlotMap;

use super::lease::Lease;
use crate::core::operation::LeaseId;
use crate::core::time::Now;

/// The leases, oldest first. Those that have left the table are removed lazily.
#[derive(Debug, Clone, Default)]
pub struct LeaseList(Vec<LeaseId>);

impl LeaseList {
    /// Adds a lease of `table`. The list never has more than twice as many entries as the table then has.
    #[inline]
    pub fn add(&mut self, table: &SlotMap<LeaseId, Lease>, lease: LeaseId) {
        if self.0.len() >= 2 * table.len() {
            self.0.retain(|&listed| table.contains_key(listed));
        }
        self.0.push(lease);
    }

    /// Whether any of the leases is held.
    #[must_use]
    pub fn is_any_held(&self, table: &SlotMap<LeaseId, Lease>, now: Now) -> bool {
        self.0.iter().rev().filter_map(|&listed| table.get(listed)).any(|lease| lease.is_held(now))
    }
}
