//! The leases that a package has been granted, but has not yet given to the program. No work runs under them, so a close
//! gives them back. Otherwise a call that is just returning would find the connections closed, and strand its lock.

use slotmap::SecondaryMap;

use crate::core::router::{CallId, RoutedLeaseId};

/// The lock calls whose leases must be accepted, and the leases that have not been accepted yet.
#[derive(Debug, Default)]
pub(crate) struct Provisional {
    calls: SecondaryMap<CallId, ()>,
    leases: SecondaryMap<RoutedLeaseId, ()>,
}

impl Provisional {
    /// Records that the lease of this call will be provisional.
    pub(crate) fn add_call(&mut self, call: CallId) {
        self.calls.insert(call, ());
    }

    /// Records that a call has been granted a lease.
    #[inline(always)]
    pub(super) fn record_grant(&mut self, call: CallId, lease: RoutedLeaseId) {
        if !self.calls.is_empty() && self.calls.remove(call).is_some() {
            self.leases.insert(lease, ());
        }
    }

    /// Records that the program has got the lease, or has freed it.
    #[inline(always)]
    pub(crate) fn remove(&mut self, lease: RoutedLeaseId) {
        if !self.leases.is_empty() {
            self.leases.remove(lease);
        }
    }

    /// Takes the leases that have not been accepted.
    pub(crate) fn withdraw_leases(&mut self) -> Vec<RoutedLeaseId> {
        self.leases.drain().map(|(lease, ())| lease).collect()
    }
}
