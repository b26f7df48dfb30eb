//! What waiting calls do, and report, while their only server refuses writes or has just restarted.

use super::guard::server_info;
use super::scripted::{Scripted, one_attempt};
use crate::core::claim::{Claim, ClaimSpec};
use crate::core::config::{Config, RestartGuard};
use crate::core::event::MachineEvent;
use crate::core::operation::{LockParams, OpId, Operation};
use crate::core::report::Status;
use crate::core::request::{Cause, Fault, FaultKind, Push, Remaining, Reply, Request, RequestKind, ServerInfo};
use crate::core::waiting::RENEWAL_MS;

const HELD: Remaining = Remaining::Ms(60_000);

fn waiter(restart_guard: RestartGuard, claim: Claim, wait_ms: u64) -> (Scripted, OpId) {
    let mut script = Scripted::new(Config { restart_guard, ..Config::new(1) });
    script.up_with(0, ServerInfo { can_track: true, uptime_s: 86_400, ..server_info("a process") });
    let op = script.submit(Operation::Lock(LockParams { claim, wait_ms: Some(wait_ms), ..one_attempt(60_000) }));
    (script, op)
}

/// Answers as a server on which the lock has this much time left, and which refuses to change its queue. Returns how
/// many requests it has refused.
fn refuse_queue(script: &mut Scripted, left: Remaining) -> usize {
    let mut refused = 0;
    while let Some(request) = script.asked[0].front() {
        let reply = match request {
            Request::Enqueue { .. } | Request::Leave { .. } => {
                refused += 1;
                Reply::Refused(Fault::new(FaultKind::Refused, "OOM").because(Cause::Busy))
            }
            Request::Remaining { .. } => Reply::Remaining(left),
            Request::Track => Reply::Done,
            _ => Reply::Not,
        };
        script.reply(0, reply);
    }
    refused
}

#[test]
fn a_waiter_without_a_place_rejoins_the_queue_when_the_lock_changes_hands() {
    let (mut script, _) = waiter(RestartGuard::Auto, b"r"[..].into(), 60_000);
    refuse_queue(&mut script, HELD);
    let mut has_rejoined = false;
    for _ in 0..400 {
        script.pass_ms(10);
        script.push(0, Push::Key(b"r".to_vec()));
        while let Some(request @ (Request::Track | Request::Remaining { .. })) = script.asked[0].front() {
            let reply = if *request == Request::Track { Reply::Done } else { Reply::Remaining(HELD) };
            script.reply(0, reply);
        }
        has_rejoined |= script.asked[0].iter().any(|request| matches!(request, Request::Enqueue { .. }));
        refuse_queue(&mut script, HELD);
    }
    assert!(has_rejoined);
}

#[test]
fn a_refused_request_to_leave_a_queue_is_repeated_less_and_less_often() {
    let (mut script, op) = waiter(RestartGuard::Auto, b"r"[..].into(), 60_000);
    script.reply(0, Reply::Not);
    assert!(matches!(script.reply(0, Reply::Count(1)), Request::Enqueue { .. }));
    script.handle(MachineEvent::Cancel { op, status: Status::Cancelled });

    let mut refused = 0;
    script.run_for_ms(5_000, |script| refused += refuse_queue(script, HELD));
    assert!((3..=8).contains(&refused), "{refused}");
}

#[test]
fn a_call_that_saw_a_minimum_hold_time_is_told_busy_if_the_guard_prevents_its_last_attempt() {
    for (guard, min_hold_ms, expected) in [
        (RestartGuard::Auto, 60_000, Status::NotAcquired),
        (RestartGuard::Auto, 0, Status::NoQuorum),
        // What the call saw may have been an attempt whose vote did not count.
        (RestartGuard::Seen, 60_000, Status::NoQuorum),
    ] {
        let spec = ClaimSpec { names: vec![b"r"[..].into()], min_hold_ms, ..ClaimSpec::default() };
        let (mut script, op) = waiter(guard, spec.claim().expect("a valid claim"), 3_000);
        script.run_for_ms(2_800, |script| _ = refuse_queue(script, HELD));

        script.down(0);
        script.up_with(0, ServerInfo { can_track: true, ..server_info("another process") });
        script.run_for_ms(1_000, |script| _ = refuse_queue(script, Remaining::Absent));
        assert_eq!(script.failure(op).status, expected);
    }
}

#[test]
fn a_call_behind_a_waiter_that_cannot_read_the_key_is_not_told_busy() {
    for is_restart in [false, true] {
        let (mut script, _) = waiter(RestartGuard::Auto, b"r"[..].into(), 60_000);
        script.run_for_ms(100, |script| _ = refuse_queue(script, HELD));
        let refuse_all = |script: &mut Scripted| {
            while !script.asked[0].is_empty() {
                script.reply(0, Reply::Refused(Fault::new(FaultKind::Refused, "LOADING").because(Cause::Busy)));
            }
        };
        if is_restart {
            script.down(0);
        } else {
            script.push(0, Push::Key(b"r".to_vec()));
            refuse_all(&mut script);
        }

        script.pass_ms(1);
        let behind = script.submit(Operation::Lock(LockParams { wait_ms: Some(50), ..one_attempt(60_000) }));
        if is_restart {
            script.up_with(0, ServerInfo { can_track: true, ..server_info("another process") });
        }
        script.run_for_ms(2_000, refuse_all);
        assert_eq!(script.failure(behind).status, Status::NoQuorum, "{is_restart}");
    }
}

/// A waiter that is first in the queue, and watches the holder's key.
fn first_waiter() -> Scripted {
    let (mut script, _) = waiter(RestartGuard::Auto, b"r"[..].into(), 60_000);
    script.run_for_ms(100, |script| {
        while let Some(request) = script.asked[0].front() {
            let reply = match request {
                Request::Enqueue { .. } => Reply::Count(0),
                Request::Remaining { .. } => Reply::Remaining(HELD),
                Request::Track | Request::Turn { .. } => Reply::Done,
                _ => Reply::Not,
            };
            script.reply(0, reply);
        }
    });
    script
}

/// How a call ends that waits briefly behind the first waiter, if the node answers nothing more.
fn status_of_call_behind(script: &mut Scripted) -> Status {
    let behind = script.submit(Operation::Lock(LockParams { wait_ms: Some(50), ..one_attempt(60_000) }));
    script.run_for_ms(2_000, |_| {});
    script.failure(behind).status
}

#[test]
fn a_call_behind_a_waiter_that_loses_its_place_but_can_read_the_key_is_told_busy() {
    let mut script = first_waiter();
    script.run_for_ms(RENEWAL_MS, |script| _ = refuse_queue(script, HELD));
    assert_eq!(status_of_call_behind(&mut script), Status::NotAcquired);
}

#[test]
fn a_first_waiter_whose_renewal_is_lost_with_its_connection_goes_on_watching() {
    let mut script = first_waiter();
    while script.asked[0].is_empty() {
        script.pass_ms(1);
    }
    assert!(matches!(script.asked[0][0], Request::Enqueue { .. }));
    script.down(0);
    script.up_with(0, ServerInfo { can_track: true, uptime_s: 86_400, ..server_info("a process") });
    script.run_for_ms(RENEWAL_MS, |script| {
        assert!(
            !script.asked[0].iter().any(|request| matches!(request.kind(), RequestKind::Grant(_))),
            "{:?}",
            script.asked[0]
        );
        refuse_queue(script, HELD);
    });
    assert_eq!(status_of_call_behind(&mut script), Status::NotAcquired);
}
