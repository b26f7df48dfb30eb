//! Tests the queries for a lock's holder, and how their replies are reported.

use super::scripted::{Scripted, one_attempt};
use crate::core::config::{Config, NODE_TIMEOUT_MS};
use crate::core::operation::{Completion, LockParams, OpId, Operation};
use crate::core::report::{Failure, HeldBy, Outcome, Status};
use crate::core::request::{Bytes, Cause, Fault, FaultKind, GrantMode, Remaining, Reply, Request, ServerInfo};

const TTL_MS: u64 = 10_000;
const LEFT_MS: u64 = 7_000;
const ANOTHER: &[u8] = b"0123456789abcdef0123456789abcdef@web-3:812";

fn refused_reply(cause: Cause, kind: FaultKind) -> Reply {
    Reply::Refused(Fault::new(kind, "no").because(cause))
}

/// Three nodes on which another client holds the resource; `Remaining` is answered by `remaining`.
fn answer_as_held(script: &mut Scripted, remaining: &Reply) {
    while let Some(node) = script.asked.iter().position(|asked| !asked.is_empty()) {
        let reply = match script.asked[node][0] {
            Request::Grant { how: GrantMode::Lock, .. } => Reply::Not,
            Request::Holder { .. } => Reply::Holder(ANOTHER.into()),
            Request::Remaining { .. } => remaining.clone(),
            Request::Holders { .. } => refused_reply(Cause::Other, FaultKind::Permanent),
            _ => Reply::Done,
        };
        script.reply(node, reply);
    }
}

fn outcomes(failure: Failure) -> Vec<Outcome> {
    failure.nodes.into_iter().map(|report| report.outcome).collect()
}

#[test]
fn an_inspection_tells_token_and_time_of_each_node() {
    let mut script = Scripted::connected(Config::new(3));
    let op = script.submit(Operation::Inspect { key: Bytes::from(&b"r"[..]) });
    answer_as_held(&mut script, &Reply::Remaining(Remaining::Ms(LEFT_MS)));
    let Some(Ok(Completion::Inspected(views))) = script.result(op) else { panic!("it was answered") };
    assert_eq!(views.len(), 3);
    for view in views {
        assert_eq!(view.report.outcome, Outcome::Done);
        assert_eq!(view.token.as_deref(), Some(ANOTHER));
        assert_eq!(view.remaining, Some(Remaining::Ms(LEFT_MS)));
    }
}

#[test]
fn a_key_that_ends_between_the_two_queries_has_no_holder() {
    let mut script = Scripted::connected(Config::new(3));
    let op = script.submit(Operation::Inspect { key: Bytes::from(&b"r"[..]) });
    answer_as_held(&mut script, &Reply::Remaining(Remaining::Absent));
    let Some(Ok(Completion::Inspected(views))) = script.result(op) else { panic!("it was answered") };
    assert!(views.iter().all(|view| view.token.is_none()));
}

#[test]
fn a_failed_attempt_tells_who_holds_the_lock_and_how_long_where_that_is_wanted() {
    for (explain, left_ms) in [(true, Some(LEFT_MS)), (false, None)] {
        let mut script = Scripted::connected(Config::new(3));
        let op = script.submit(Operation::Lock(LockParams { explain, ..one_attempt(TTL_MS) }));
        answer_as_held(&mut script, &Reply::Remaining(Remaining::Ms(LEFT_MS)));
        let failure = script.failure(op);
        assert_eq!(failure.status, Status::NotAcquired);
        let holder = HeldBy { left_ms, label: left_ms.map(|_| "web-3:812".into()), ..HeldBy::default() };
        let held = outcomes(failure).into_iter().filter(|outcome| *outcome == Outcome::Held(holder.clone())).count();
        assert!(held >= 2, "{held} nodes, {left_ms:?}");
    }
}

/// Waits for a lock that others hold, on nodes that announce changes and keep no queue.
fn script_with_waiter() -> (Scripted, OpId) {
    let mut script = Scripted::new(Config { queue: false, ..Config::new(3) });
    for node in 0..3 {
        let run_id = format!("process {node}");
        script.up_with(node, ServerInfo { run_id, uptime_s: 86_400, can_track: true, ..ServerInfo::default() });
    }
    let op = script.submit(Operation::Lock(LockParams { wait_ms: Some(5_000), ..one_attempt(TTL_MS) }));
    (script, op)
}

#[test]
fn a_waiter_gives_up_over_a_key_of_another_type_and_not_over_a_server_that_is_loading() {
    let (mut script, op) = script_with_waiter();
    answer_as_held(&mut script, &refused_reply(Cause::Busy, FaultKind::Refused));
    assert!(script.result(op).is_none(), "it waits");
    script.run_for_ms(1_000, |_| {});
    assert!(
        script.asked.iter().flatten().any(|request| matches!(request, Request::Grant { how: GrantMode::Lock, .. })),
        "it tries again"
    );

    let (mut script, op) = script_with_waiter();
    answer_as_held(&mut script, &refused_reply(Cause::WrongType, FaultKind::Permanent));
    assert_eq!(script.failure(op).status, Status::Config);
}

#[test]
fn a_question_about_the_holder_that_is_refused_ends_the_attempt_all_the_same() {
    for (reply, status) in [
        (refused_reply(Cause::Busy, FaultKind::Refused), Status::NotAcquired),
        (refused_reply(Cause::Other, FaultKind::Permanent), Status::NotAcquired),
        (refused_reply(Cause::WrongType, FaultKind::Permanent), Status::Config),
    ] {
        let mut script = Scripted::connected(Config::new(3));
        let op = script.submit(Operation::Lock(LockParams { explain: true, ..one_attempt(TTL_MS) }));
        answer_as_held(&mut script, &reply);
        assert_eq!(script.failure(op).status, status, "{reply:?}");
    }
}

/// The timer that limits the wait for the third node's connection would expire now.
#[test]
fn an_attempt_is_not_repeated_while_the_holder_is_asked_for() {
    let mut script = Scripted::connected(Config::new(3));
    script.down(2);
    let op = script.submit(Operation::Lock(LockParams { explain: true, retries: Some(0), ..one_attempt(TTL_MS) }));
    script.reply(0, Reply::Not);
    script.reply(1, Reply::Done);
    script.pass_ms(NODE_TIMEOUT_MS / 2);
    script.down(2);
    assert!(matches!(script.asked[0].front(), Some(Request::Holder { .. })), "{:?}", script.asked[0]);

    script.pass_ms(NODE_TIMEOUT_MS / 2);
    assert_eq!(script.machine.stats().attempts, 1);
    answer_as_held(&mut script, &Reply::Remaining(Remaining::Ms(LEFT_MS)));
    assert_eq!(script.failure(op).status, Status::NotAcquired);
}

#[test]
fn a_lock_whose_permits_cannot_be_read_at_the_moment_is_not_called_free() {
    for (kind, is_answered) in [(FaultKind::Refused, false), (FaultKind::Permanent, true)] {
        let mut script = Scripted::connected(Config::new(1));
        let op = script.submit(Operation::Inspect { key: b"r"[..].into() });
        script.reply(0, Reply::Holder(Bytes::default()));
        script.reply(0, Reply::Remaining(Remaining::Absent));
        script.reply(0, refused_reply(Cause::Other, kind));
        assert_eq!(script.result(op).expect("it has ended").is_ok(), is_answered);
    }
}

/// Begins a single attempt whose refusal names the holder. Returns it, and how many requests the first node has got.
fn try_and_explain(script: &mut Scripted) -> (OpId, usize) {
    let op = script.submit(Operation::Lock(LockParams { explain: true, ..one_attempt(TTL_MS) }));
    (op, script.asked[0].len())
}

#[test]
fn after_a_refusal_the_only_node_is_asked_for_the_holder_with_the_attempt() {
    let remaining = Reply::Remaining(Remaining::Ms(LEFT_MS));
    for (node_count, expected) in [(1, 3), (3, 1)] {
        let mut script = Scripted::connected(Config::new(node_count));
        let (first, sent) = try_and_explain(&mut script);
        assert_eq!(sent, 1, "a new handle asks for no holder");
        answer_as_held(&mut script, &remaining);

        let (second, sent) = try_and_explain(&mut script);
        assert_eq!(sent, expected);
        script.reply(0, Reply::Not);
        assert!(script.asked[0].len() <= 2, "the holder is asked for twice");
        answer_as_held(&mut script, &remaining);
        assert_eq!(outcomes(script.failure(second)), outcomes(script.failure(first)));
    }
}

#[test]
fn a_grant_ends_the_queries_that_go_with_an_attempt() {
    let mut script = Scripted::connected(Config::new(1));
    try_and_explain(&mut script);
    answer_as_held(&mut script, &Reply::Remaining(Remaining::Ms(LEFT_MS)));

    let (op, _) = try_and_explain(&mut script);
    script.reply(0, Reply::Done);
    let lease = script.lease(op);
    script.submit(Operation::Unlock { lease });
    answer_as_held(&mut script, &Reply::Remaining(Remaining::Ms(LEFT_MS)));

    assert_eq!(try_and_explain(&mut script).1, 1);
}
