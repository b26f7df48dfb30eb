//! What a call has learned about a semaphore's permits from its refused attempts.

use super::by_node::ByNode;
use crate::core::permit_set::PermitSet;

/// The search for a free permit. It begins when a node refuses a permit, so no other lock type has one.
#[derive(Debug, Clone, Default, Hash)]
pub struct PermitSearch {
    /// The permits that are free on each node that has refused the latest attempt.
    pub free: ByNode<PermitSet>,
    /// The permits that the call has tried since its last pause.
    pub tried: PermitSet,
}
