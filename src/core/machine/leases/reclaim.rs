//! Frees a lease's lock on a new master from the key of its predecessor, after a scout has led the client there.
//!
//! The new master lacks the old one's last releases. A client that has ended cannot repeat its release, so its key would
//! end the job of the next holder, who never had a rival. Such a key was written before the lease's grant and before
//! the replica left, so it expires earlier than any key with the same TTL that the new master has granted since.
//! `reclaim.lua` replaces it. The renewal that follows shows whether the lease has the key, and gives it its full TTL.

use crate::core::machine::leases::Leases;
use crate::core::machine::runtime::Runtime;
use crate::core::operation::LeaseId;
use crate::core::request::{GrantMode, NodeId, Request};
use crate::core::state::pending::ReplyTo;
use crate::core::time::{NS_PER_MS, Now};

impl Leases {
    /// Call this before the request that restores the lease's key.
    ///
    /// A lease with a fencing token yields to any key, because a rival has the higher token, and both jobs would end.
    pub(super) fn replace_released_key(&mut self, runtime: &mut Runtime, now: Now, lease_id: LeaseId, node: NodeId) {
        let lease = &self.table[lease_id];
        let has_moved = runtime.nodes.len() == 1 && runtime.nodes[node].connection.follows_scout;
        let is_simple = lease.claim.plain().is_some() && lease.fencing.is_none() && !lease.is_callers_token;

        // Extensions do not count, because a rival's key can be older than they are.
        let alone_mono_ns = runtime.nodes[node].search.left_alone_mono_ns.unwrap_or(u64::MAX);
        let age_ms = now.mono_ns.saturating_sub(lease.votes().asked.mono_ns.min(alone_mono_ns)).div_ceil(NS_PER_MS);
        let left_ms = lease.granted_ttl_ms.saturating_sub(age_ms);

        if has_moved && is_simple && left_ms > 0 && lease.is_held(now) {
            let request = Request::grant(GrantMode::Reclaim, lease.claim.clone(), lease.token.clone(), left_ms);
            self.send_or_park(runtime, now, node, request, ReplyTo::Nobody);
        }
    }
}
