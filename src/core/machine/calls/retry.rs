//! Decides what follows a failed attempt: another one at once, a wait, or the end of the call.

use crate::core::claim::Claim;
use crate::core::machine::Context;
use crate::core::machine::calls::Calls;
use crate::core::machine::leases::Leases;
use crate::core::machine::runtime::Runtime;
use crate::core::operation::{LeaseId, OpId};
use crate::core::report::Status;
use crate::core::request::{Bytes, Cause, Fault, FaultKind, NodeId};
use crate::core::state::lease::Stage;
use crate::core::state::ops::{Op, Phase};
use crate::core::state::releases::deletes_keys_of;
use crate::core::state::round::{Answer, Round};

impl Calls {
    pub(in crate::core::machine) fn on_attempt_failed(
        &mut self,
        runtime: &mut Runtime,
        leases: &mut Leases,
        cx: &mut Context<'_>,
        op: OpId,
        attempt: LeaseId,
    ) {
        let votes = leases[attempt].votes().clone();
        leases.abandon_attempt(runtime, cx, attempt);
        let tally = votes.tally();
        let is_cut_off = self.has_failed_by_disconnect(runtime, &votes);
        let was_too_early = self.was_attempt_too_early(runtime, leases, cx.now, &votes);
        let Some(Op::Lock(lock)) = runtime.ops.get_mut(op) else { return };
        let is_first_attempt = !lock.has_failed_attempt();
        lock.last_votes = votes;
        lock.remember_running_job(&runtime.nodes);
        if lock.is_run_over(&runtime.nodes) {
            return self.fail_lock_operation(runtime, leases, cx, op);
        }

        // An error or a late grant is newer than the last sign of a holder, also for the calls behind this one.
        let has_error =
            tally.failure_status(runtime.nodes.len(), runtime.quorum).is_some() && !lock.has_no_news(&runtime.config);
        if has_error || tally.done >= runtime.quorum {
            runtime.resources.forget_seen_held(&lock.params.claim);
            self.lines.forget_seen_full(&lock.params.claim);
        }

        if lock.is_wait_from_retries && !lock.waits_for_permit() {
            self.dispatch_to_waiter(runtime, leases, cx, op, |waiting, lock| waiting.make_time_for_retries(lock));
        }
        if was_too_early {
            // The attempt counts for nothing: neither as one of the caller's retries, nor as the first attempt.
            if let Some(Op::Lock(lock)) = runtime.ops.get_mut(op) {
                lock.allow_extra_attempt();
                lock.last_votes = Round::default();
            }
            return self.start_attempt(runtime, leases, cx, op);
        }
        if is_cut_off && is_first_attempt {
            // The attempt failed only because connections were closed, so it is retried without a pause. The retry goes
            // through a timer that is already due, so that the engine first polls the other connections, which may have
            // been closed as well.
            return self.dispatch_to_waiter(runtime, leases, cx, op, |waiting, lock| {
                waiting.sleep(lock, Phase::Pausing, Some(waiting.now.mono_ns))
            });
        }

        if tally.done >= runtime.quorum && self.prepare_late_grant_retry(runtime, cx.now, op) {
            return self.start_attempt(runtime, leases, cx, op);
        }

        let Some(Op::Lock(lock)) = runtime.ops.get_mut(op) else { return };
        let avoided = runtime.restart_guard.avoided_permits(cx.now, &lock.params.claim);
        if let Some(permit) = lock.choose_next_permit(cx, runtime.nodes.len() - runtime.quorum, avoided) {
            lock.allow_extra_attempt();
            lock.permit = permit;
            return self.start_attempt(runtime, leases, cx, op);
        }

        if tally.not > 0 {
            runtime.stats.contended += 1;
        }

        let is_too_short = lock.is_ttl_too_short(runtime.config.drift_ppm);
        let is_hopeless =
            is_too_short || tally.failure_status(runtime.nodes.len(), runtime.quorum) == Some(Status::Config);
        let has_time = lock.deadline_mono_ns().is_none_or(|deadline| cx.now.mono_ns < deadline);
        if lock.attempts_left == Some(0) || !has_time || is_hopeless {
            self.retry_split_vote_or_fail(runtime, leases, cx, op);
        } else if lock.waits_for_permit() {
            self.return_to_line(runtime, leases, cx, op);
        } else {
            self.dispatch_to_waiter(runtime, leases, cx, op, |waiting, lock| waiting.on_attempt_failed(lock));
        }
    }

    /// Whether the attempt missed its quorum only because connections ended while its requests were in flight, and new
    /// connections are being made. A connection may have been closed while idle, killed by an administrator, cut by a
    /// middlebox, redirected, or dropped for a new master.
    ///
    /// If this happens to an operation's first attempt, the operation makes a second one, even if its caller does not
    /// want to wait. That is equivalent to a lock call made a moment later. Repeating the same requests is not an
    /// option, because the nodes may have executed them. Later attempts need no extra retry, because their operation is
    /// waiting and tries again anyway.
    fn has_failed_by_disconnect(&self, runtime: &Runtime, votes: &Round) -> bool {
        let has_ended = |fault: &Fault| {
            fault.kind == FaultKind::Unreachable || matches!(fault.cause, Cause::Moved | Cause::ReadOnly)
        };
        let is_unreachable = |node: NodeId| matches!(votes.answer_of(node), Answer::Failed(fault) if has_ended(fault));
        let is_cut_off = |&node: &NodeId| runtime.nodes[node].expects_connection() && is_unreachable(node);

        let node_count = runtime.nodes.len();
        let tally = votes.tally();
        let cut_off = (0..node_count).filter(is_cut_off).count();
        tally.failure_status(node_count, runtime.quorum) == Some(Status::NoQuorum)
            && tally.done + tally.awaited + cut_off >= runtime.quorum
    }

    /// Fails this handle's attempts in progress that use the same lock and token as a release that is being sent to all
    /// nodes. That release would delete their keys right after they are set.
    pub(in crate::core::machine) fn fail_attempts_with_token(
        &mut self,
        runtime: &mut Runtime,
        leases: &mut Leases,
        cx: &mut Context<'_>,
        claim: &Claim,
        token: &Bytes,
    ) {
        for user in leases.active_leases_with_token(cx.now, claim, token).collect::<Vec<LeaseId>>() {
            if let Some(lease) = leases.get(user)
                && let Stage::Attempt(op) = lease.stage()
                && deletes_keys_of(claim, &lease.claim)
            {
                self.on_attempt_failed(runtime, leases, cx, op, user);
            }
        }
    }
}
