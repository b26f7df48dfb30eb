//! Counts the votes of an attempt, and decides it as soon as the missing replies cannot change the result.

use crate::core::machine::Context;
use crate::core::machine::calls::runs::awaits_news_of_run;
use crate::core::machine::calls::{Calls, NodeReply};
use crate::core::machine::leases::Leases;
use crate::core::machine::leases::attempts::Terms;
use crate::core::machine::runtime::Runtime;
use crate::core::operation::{Completion, LeaseId, OpId};
use crate::core::request::{Fault, NodeId, Reply};
use crate::core::state::lease::{Lease, Stage};
use crate::core::state::ops::{Op, Phase};

impl Calls {
    /// Handles a node's vote for the attempt of a lock operation, which the attempt has already recorded.
    #[inline(always)]
    pub(in crate::core::machine) fn on_vote(
        &mut self,
        runtime: &mut Runtime,
        leases: &mut Leases,
        cx: &mut Context<'_>,
        op: OpId,
        attempt: LeaseId,
        NodeReply { from, reply, .. }: NodeReply<'_>,
    ) {
        if matches!(reply, Reply::Taken(_) | Reply::Free(_) | Reply::Run(_))
            && let Some(Op::Lock(lock)) = runtime.ops.get_mut(op)
        {
            match *reply {
                Reply::Taken(place) => {
                    let holder = lock.holder.get_or_insert_default(from);
                    holder.resource = leases[attempt].claim.resource(place);
                    holder.run = None;
                }
                Reply::Run(ref news) => lock.record_run_news(cx.now, from, news),
                Reply::Free(ref permits) => lock.permit_search.get_or_insert_default().free.set(from, Some(**permits)),
                _ => {}
            }
        }
        self.decide_attempt_if_ready(runtime, leases, cx, op, attempt);
    }

    /// Counts the node as failed in the undecided attempts that it has granted.
    pub(in crate::core::machine) fn withdraw_attempt_votes(
        &mut self,
        runtime: &mut Runtime,
        leases: &mut Leases,
        cx: &mut Context<'_>,
        node: NodeId,
        fault: &Fault,
    ) {
        for key in leases.leases_matching(|lease| matches!(lease.stage(), Stage::Attempt(_))) {
            if let Some(op) = leases.withdraw_vote(cx.now, key, node, fault) {
                self.decide_attempt_if_ready(runtime, leases, cx, op, key);
            }
        }
    }

    /// Decides the attempt as soon as the missing replies cannot change the result.
    pub(super) fn decide_attempt_if_ready(
        &mut self,
        runtime: &mut Runtime,
        leases: &mut Leases,
        cx: &mut Context<'_>,
        op: OpId,
        attempt: LeaseId,
    ) {
        let Some(votes) = leases.get(attempt).map(Lease::votes) else { return };
        if !votes.is_undecided(runtime.quorum) {
            self.decide_attempt(runtime, leases, cx, op, attempt);
        } else if !votes.not.is_empty() {
            self.schedule_cutoff(runtime, leases, op);
        }
    }

    // Not inlined, because this runs for only one of an attempt's votes.
    #[inline(never)]
    fn decide_attempt(
        &mut self,
        runtime: &mut Runtime,
        leases: &mut Leases,
        cx: &mut Context<'_>,
        op: OpId,
        attempt: LeaseId,
    ) {
        // Discard the votes that the restart guard excludes or whose fencing counter is implausibly high. This is done
        // now, and not as each vote arrives, because both checks need the clocks of a quorum of nodes. The clock of
        // every node that has voted is known by now.
        leases.discard_invalid_votes(runtime, cx.now, attempt, runtime.nodes.all_nodes());

        let tally = leases[attempt].votes().tally();
        if tally.done >= runtime.quorum {
            if self.suspend_if_loop_blocked(runtime, leases, cx, op, Phase::Voting(attempt)) {
                return;
            }
            if !leases.try_settle_fencing_token(runtime, cx, attempt) {
                return self.decide_attempt_if_ready(runtime, leases, cx, op, attempt);
            }

            let Some(Op::Lock(lock)) = runtime.ops.get(op) else { return };
            match leases.grant(runtime, cx.now, attempt, Terms::of(lock)) {
                Some(locked) => self.complete_acquisition(runtime, leases, cx, op, attempt, locked),
                None => self.on_attempt_failed(runtime, leases, cx, op, attempt),
            }
        } else if tally.done + tally.awaited < runtime.quorum && !awaits_news_of_run(&leases[attempt], &runtime.nodes) {
            self.on_attempt_failed(runtime, leases, cx, op, attempt);
        }
    }

    fn complete_acquisition(
        &mut self,
        runtime: &mut Runtime,
        leases: &mut Leases,
        cx: &mut Context<'_>,
        op: OpId,
        acquired: LeaseId,
        locked: Completion,
    ) {
        if let Some(Op::Lock(lock)) = runtime.ops.get(op) {
            for ticket in lock.tickets.iter().rev() {
                let was_free = lock.holder.values().all(|by| by.left_ms.is_none());
                self.others.record_acquired_via_queue(&ticket.key, ticket.node, was_free);
            }
            runtime.stats.acquire_ns_sum += cx.now.mono_ns.saturating_sub(lock.submitted.mono_ns);
        }

        if leases[acquired].claim.is_shared() {
            self.invite_readers(runtime, cx.now, op);
        }
        self.leave_all_queues(runtime, leases, cx, op);
        if runtime.quorum > 1 {
            leases.ask_skipped_nodes(runtime, cx.now, acquired);
        }
        runtime.complete_op(op, Ok(locked));
    }
}
