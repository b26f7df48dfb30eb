//! Servers that have hash slots, but call themselves standalone: Redis Enterprise, Redis Cloud and Azure Managed Redis.
//!
//! Such a server refuses a script whose keys are in different slots. From its first refusal on, the auxiliary keys of a
//! lock get a hash tag, as in cluster mode, and the refused requests are repeated. Nobody can hold a lock in the
//! untagged form, because the server refuses that form to everybody. A lock name that contains a hash tag already has
//! all its keys in one slot, so their names do not change.

use super::Link;
use crate::core::request::{Cause, Fault, FaultKind, Reply, RequestKind};
use crate::redis::dialect::Dialect;
use crate::redis::reply::{Incoming, RetryReason};

impl Link {
    /// Turns a CROSSSLOT error into a retry if the request was sent without hash tags. `awaited` is the kind of the
    /// refused request.
    pub(super) fn retry_with_tags(&self, awaited: Option<RequestKind>, incoming: Incoming) -> Incoming {
        let (Incoming::Reply(Reply::Refused(fault)), Some(connection)) = (&incoming, &self.connection) else {
            return incoming;
        };
        let was_untagged = connection.dialect != Dialect::LuaInCluster
            && !self.dialer.login.has_tag()
            && self.tagged_from.is_none_or(|first| connection.relogin.answered <= first);
        // A request for a fencing token is not retried, because the key of its counter always has a hash tag already.
        if fault.cause == Cause::CrossSlot && was_untagged && !matches!(awaited, Some(RequestKind::Fenced(_))) {
            Incoming::Retry(RetryReason::NeedsTags, Fault::new(FaultKind::Refused, fault.text.clone()))
        } else {
            incoming
        }
    }
}
