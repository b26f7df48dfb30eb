//! Servers that have hash slots, but call themselves standalone: Redis Enterprise, Redis Cloud and Azure Managed Redis.
//!
//! Such a server refuses a script whose keys are in different hash slots. After the first such refusal, the client adds
//! a hash tag to the names of a lock's auxiliary keys, as in cluster mode, and sends the refused requests again.
//! Changing the key names is safe: no client can hold a lock under the names without hash tags, because the server
//! refuses those scripts for every client. If a lock name already contains a hash tag, all keys of the lock are in one
//! slot, so their names do not change.

use super::Link;
use crate::core::request::{Cause, Fault, FaultKind, Reply, RequestKind};
use crate::redis::dialect::Dialect;
use crate::redis::reply::{Incoming, RetryReason};

impl Link {
    /// If `incoming` is a CROSSSLOT error for a request whose keys had no hash tags, returns an instruction to retry
    /// the request with hash tags. Otherwise returns `incoming` unchanged. `awaited` is the kind of the answered
    /// request.
    pub(super) fn retry_if_cross_slot(&self, awaited: Option<RequestKind>, incoming: Incoming) -> Incoming {
        let (Incoming::Reply(Reply::Refused(fault)), Some(connection)) = (&incoming, &self.connection) else {
            return incoming;
        };

        let was_untagged = connection.dialect != Dialect::LuaInCluster
            && !self.dialer.login.has_tag()
            && self.tagged_from.is_none_or(|first| connection.relogin.answered <= first);
        // A request for a fencing token is not retried with hash tags. That would not avoid the CROSSSLOT error,
        // because the key of the fencing counter always has a hash tag already.
        if fault.cause == Cause::CrossSlot && was_untagged && !matches!(awaited, Some(RequestKind::Fenced(_))) {
            Incoming::Retry(RetryReason::NeedsTags, Fault::new(FaultKind::Refused, fault.text.clone()))
        } else {
            incoming
        }
    }
}
