//! Scheduled jobs on a master that loses its replicas.

use super::by_default::{DESERTED, online, script_with};
use super::{CONFIRMED, TTL_MS, UNCONFIRMED};
use crate::core::claim::ClaimSpec;
use crate::core::machine::tests::scripted::{Scripted, one_attempt};
use crate::core::once::{Run, RunNews, Verdict};
use crate::core::operation::{LockParams, OpId, Operation};
use crate::core::report::Status;
use crate::core::request::{Remaining, Reply, RequestKind};

fn call(script: &mut Scripted, every_ms: u64) -> OpId {
    let run = Some(Run { every_ms, ..Run::default() });
    let claim = ClaimSpec { names: vec![b"r"[..].into()], run, ..ClaimSpec::default() }.claim().unwrap();
    script.submit(Operation::Lock(LockParams { claim, wait_ms: Some(60_000), retries: None, ..one_attempt(TTL_MS) }))
}

/// Runs a job, during which the only replica leaves. Returns the unlock.
fn end_without_replica(every_ms: u64, confirmation: &Reply) -> (Scripted, OpId) {
    let mut script = script_with(online(1));
    let op = call(&mut script, every_ms);
    script.run_for_ms(100, |script| {
        script.answer_inquiry();
        script.serve(online(1), confirmation);
    });
    let lease = script.lease(op);

    script.machine.finish_run(script.now, lease, true);
    let op = script.submit(Operation::Unlock { lease });
    (script, op)
}

fn stay_deserted(script: &mut Scripted) {
    script.serve(DESERTED, &UNCONFIRMED);
    script.answer_inquiry();
}

#[test]
fn the_end_of_a_frequent_job_succeeds_after_a_shorter_search_for_a_successor() {
    let (mut script, op) = end_without_replica(10_000, &CONFIRMED);
    script.run_for_ms(3_500, stay_deserted);
    assert!(script.result(op).is_none());
    script.run_for_ms(1_000, stay_deserted);
    assert!(matches!(script.result(op), Some(Ok(_))));
}

#[test]
fn the_end_of_a_job_that_no_replica_has_confirmed_waits_for_a_successor_too() {
    let (mut script, op) = end_without_replica(3_600_000, &UNCONFIRMED);
    script.run_for_ms(11_000, stay_deserted);
    assert!(script.result(op).is_none());
}

#[test]
fn a_standby_hears_of_the_end_of_its_run_from_a_master_that_is_cut_off() {
    let mut script = script_with(online(2));
    let op = call(&mut script, 3_600_000);
    for (replicas, verdict) in [(online(2), Verdict::Running), (DESERTED, Verdict::Running), (DESERTED, Verdict::Done)]
    {
        assert!(script.result(op).is_none());
        script.run_for_ms(2_000, |script| {
            script.answer_inquiry();
            while let Some(&kind) = script.unanswered_kinds().first() {
                let reply = match kind {
                    RequestKind::Grant(_) => Reply::Run(RunNews { verdict, ago_ms: 0, label: None }.into()),
                    RequestKind::Replicas => Reply::Replicas(replicas),
                    RequestKind::Remaining => Reply::Remaining(Remaining::Ms(500)),
                    RequestKind::Confirm => UNCONFIRMED,
                    RequestKind::Enqueue | RequestKind::Turn => Reply::Count(0),
                    _ => Reply::Done,
                };
                script.reply(0, reply);
            }
        });
    }
    assert_eq!(script.failure(op).status, Status::NotAcquired);
}
