//! What becomes of an attempt on a master that is *cut off* (`state/known_replicas.rs`), where no answer counts.
//!
//! Other clients may not know of that state, because they are new or have seen it end. They would take the key of a doomed
//! attempt for a holder. So a client that knows of it sets no key, and only *probes* the master with a read.

use super::{Replication, is_new_lock_worth_confirming};
use crate::core::quorum::NodeSet;
use crate::core::request::{Cause, Fault, FaultKind, GrantMode, NodeId, PROBE_TTL_MS, Reply, Request};
use crate::core::state::pending::ReplyTo;
use crate::core::state::sending;

const CUT_OFF: &str = "the master has lost all of its replicas, so a failover may be in progress";

/// Why a master that is cut off does not grant a lock that is free there.
pub(super) fn cut_off_fault() -> Fault {
    Fault::new(FaultKind::Refused, CUT_OFF).because(Cause::NoReplicas)
}

/// The key may be that of another attempt, which is about to fail. So it says nothing about the lock, like a timeout.
fn void_refusal_fault() -> Fault {
    Fault::new(FaultKind::Timeout, CUT_OFF)
}

impl Replication<'_> {
    pub(super) fn is_cut_off(&self, at: NodeId) -> bool {
        self.nodes[at].process.replicas.is_cut_off(self.now)
    }

    /// Sends a probe in place of an attempt's request to those nodes that are cut off, and returns them. `to` are the
    /// nodes whose replicas it awaits. The count that precedes the probe shows whether they are still cut off.
    pub fn probe_cut_off_masters(&mut self, to: NodeSet, request: &Request, reply_to: &ReplyTo) -> NodeSet {
        let (Request::Grant { claim, how: GrantMode::Lock, .. }, &ReplyTo::Vote { lease, .. }) = (request, reply_to)
        else {
            return NodeSet::EMPTY;
        };
        // A call for a scheduled job must hear that its run is over, because a new master may not know that.
        let is_scheduled = claim.run().is_some();
        let cut_off = to.filter(|at| self.is_cut_off(at) && !is_scheduled);
        if !cut_off.is_empty() {
            let read = Request::Remaining { claim: claim.key().clone().into(), closes: false };
            let reply_to = ReplyTo::Vote { lease, ttl_ms: PROBE_TTL_MS };
            sending::send(self.nodes, self.out, self.now, cut_off, read, reply_to);
        }
        cut_off
    }

    /// Why the attempt whose probe the node has answered fails, if the node is cut off.
    pub fn probe_fault(&self, from: NodeId, shows_holder: bool) -> Option<Fault> {
        self.is_cut_off(from).then(if shows_holder { void_refusal_fault } else { cut_off_fault })
    }

    /// Returns what replaces this answer to the node's oldest request, if it is a refusal by a master that is cut off.
    pub fn void_refusal(&self, from: NodeId, reply: &Reply) -> Option<Reply> {
        let is_void = reply.shows_holder()
            && self.is_cut_off(from)
            && is_new_lock_worth_confirming(&self.nodes[from].connection.in_flight.front()?.reply_to);
        is_void.then(|| Reply::Refused(void_refusal_fault()))
    }
}
