//! Connections, and attempts to connect, that nobody has attended for a long time.

use super::scripted::Scripted;
use crate::core::config::{Config, PATIENT_REPLY_MS, Patience};
use crate::core::operation::{Input, LeaseId, Operation};
use crate::core::report::Status;
use crate::core::request::{How, Reply, Request};

const TTL_MS: u64 = 3_600_000;

/// Acquires a lock on one node, and then does nothing for this time.
fn idle_for(idle_ms: u64, patience: Patience) -> (Scripted, LeaseId) {
    let mut script = Scripted::connected(Config::new(1));
    script.machine.set_patience(patience);
    let op = script.lock(TTL_MS);
    script.reply(0, Reply::Done);
    let lease = script.lease(op);
    script.pass_ms(idle_ms);
    (script, lease)
}

fn reconnect_after_silence(script: &mut Scripted) {
    script.attend_for_ms(PATIENT_REPLY_MS + 1, |_| {});
    assert!(!script.machine.is_connected(0) && script.completed.is_empty());
    script.up(0, "process 0", 86_400, 0);
}

#[test]
fn a_single_attempt_replaces_a_forgotten_connection() {
    let (mut script, _) = idle_for(600_000, Patience::Full);
    let op = script.lock(TTL_MS);
    reconnect_after_silence(&mut script);
    assert!(matches!(script.reply(0, Reply::Not), Request::Release { .. }), "the first SET may have arrived");
    script.reply(0, Reply::Done);
    script.lease(op);
}

#[test]
fn an_extension_replaces_a_forgotten_connection() {
    let (mut script, lease) = idle_for(600_000, Patience::Full);
    let op = script.submit(Operation::Extend { lease, ttl_ms: TTL_MS });
    reconnect_after_silence(&mut script);
    assert!(matches!(script.reply(0, Reply::Done), Request::Grant { how: How::Extend, .. }));
    assert!(matches!(script.result(op), Some(Ok(_))));
}

#[test]
fn a_connection_is_kept_if_it_was_used_recently_or_the_timeout_is_exact() {
    for (idle_ms, patience) in [(10_000, Patience::Full), (600_000, Patience::None)] {
        let (mut script, _) = idle_for(idle_ms, patience);
        let op = script.lock(TTL_MS);
        script.attend_for_ms(PATIENT_REPLY_MS, |_| {});
        assert_eq!(script.failure(op).status, Status::NoQuorum);
        assert!(script.machine.is_connected(0));
    }
}

#[test]
fn an_old_refusal_fails_no_call_whether_it_is_read_before_the_call_or_in_it() {
    for is_read_before in [true, false] {
        let mut script = Scripted::new(Config::new(1));
        script.handle(Input::Dialing { node: 0 });
        let dialled_mono_ns = script.now.mono_ns;
        script.pass_ms(6_000);
        let early = (!is_read_before).then(|| script.lock(10_000));
        script.machine.backdate_failure(0, dialled_mono_ns);
        script.down(0);
        let op = early.unwrap_or_else(|| script.lock(10_000));
        assert_eq!(script.dialled, [0]);
        script.up(0, "process 0", 86_400, 0);
        script.reply(0, Reply::Done);
        script.lease(op);
    }
}
