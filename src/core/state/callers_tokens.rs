//! The leases whose tokens were chosen by callers.

use std::collections::HashMap;

use foldhash::quality::RandomState;

use crate::core::claim::Claim;
use crate::core::operation::LeaseId;
use crate::core::request::Bytes;

/// The leases and attempts with callers' tokens, by lock key and token. A caller may use its token again, so that a
/// pending release of an earlier attempt can concern a later one.
#[derive(Debug, Clone, Default)]
pub struct CallersTokens {
    users: HashMap<(Bytes, Bytes), Vec<LeaseId>, RandomState>,
}

impl CallersTokens {
    /// Adds a lease or attempt.
    pub fn insert(&mut self, claim: &Claim, token: &Bytes, lease: LeaseId) {
        claim.names().for_each(|key| self.users.entry((key.clone(), token.clone())).or_default().push(lease));
    }

    /// Removes a lease or attempt that no longer exists.
    pub fn remove(&mut self, claim: &Claim, token: &Bytes, lease: LeaseId) {
        for both in claim.names().map(|key| (key.clone(), token.clone())) {
            let mut others = self.users.remove(&both).unwrap_or_default();
            others.retain(|&other| other != lease);
            if !others.is_empty() {
                self.users.insert(both, others);
            }
        }
    }

    /// The leases and attempts with this token, once for each lock key that they have in common with the claim.
    pub fn of(&self, claim: &Claim, token: &Bytes) -> impl Iterator<Item = LeaseId> {
        claim.names().filter_map(|key| self.users.get(&(key.clone(), token.clone()))).flatten().copied()
    }

    /// The number of entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.users.len()
    }
}
