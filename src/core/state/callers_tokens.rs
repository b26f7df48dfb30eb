//! The leases whose tokens were chosen by callers.

use std::collections::HashMap;

use foldhash::quality::RandomState;

use crate::core::claim::Claim;
use crate::core::operation::LeaseId;
use crate::core::request::Bytes;

/// An index of the leases and attempts whose token was chosen by the caller, by lock key and token. It is needed
/// because a caller may reuse its token: a delayed release from an earlier attempt could then delete the key of a later
/// one.
#[derive(Debug, Clone, Default)]
pub struct CallersTokens {
    users: HashMap<(Bytes, Bytes), Vec<LeaseId>, RandomState>,
    /// How many attempts have had a token that the caller chose.
    pub attempts: u64,
    /// Whether hash slots have moved here from another cluster master. `attempts` does not include the attempts that
    /// were made on that master.
    pub has_adopted: bool,
}

impl CallersTokens {
    /// Adds a new attempt to the index, under `token` and each lock key of `claim`. The cleanup after an earlier use of
    /// the token can then find the attempt, or the lease that it becomes, and avoid deleting its keys.
    pub fn insert(&mut self, claim: &Claim, token: &Bytes, lease: LeaseId) {
        for key in claim.names() {
            self.users.entry((key.clone(), token.clone())).or_default().push(lease);
        }
    }

    /// Removes a lease or attempt from the index, when the machine discards it.
    pub fn remove(&mut self, claim: &Claim, token: &Bytes, lease: LeaseId) {
        for key in claim.names() {
            let key_and_token = (key.clone(), token.clone());
            let mut others = self.users.remove(&key_and_token).unwrap_or_default();
            others.retain(|&other| other != lease);
            if !others.is_empty() {
                self.users.insert(key_and_token, others);
            }
        }
    }

    /// Returns the leases and attempts that use `token` for any lock key of `claim`. A lease that shares several keys
    /// with the claim is returned once for each of them.
    pub fn leases_using(&self, claim: &Claim, token: &Bytes) -> impl Iterator<Item = LeaseId> {
        claim.names().filter_map(|key| self.users.get(&(key.clone(), token.clone()))).flatten().copied()
    }

    /// The number of distinct pairs of lock key and token in the index.
    #[must_use]
    pub fn len(&self) -> usize {
        self.users.len()
    }
}
