//! The program's event loop is busy, or has ended.

use super::scripted::{Scripted, one_attempt};
use crate::core::config::Config;
use crate::core::operation::{LeaseState, LockParams, LossNotice, OpId, Operation};
use crate::core::request::{Reply, Request};

const TTL_MS: u64 = 30_000;

/// Begins a lock of the event loop.
fn submit_loop_lock(script: &mut Scripted, resource: &[u8], wait_ms: u64) -> OpId {
    let claim = resource.into();
    let wait_ms = Some(wait_ms);
    let params = LockParams { claim, wait_ms, notice: LossNotice::AtOnce, auto_extend: true, ..one_attempt(TTL_MS) };
    script.submit(Operation::Lock(params))
}

fn grant_on_all_nodes(script: &mut Scripted) {
    script.reply_each(0..3, &Reply::Done);
}

fn is_extension_sent(script: &Scripted) -> bool {
    script.asked.iter().flatten().any(|request| matches!(request, Request::Grant { .. }))
}

#[test]
fn a_busy_loop_gets_no_lock_that_it_could_not_use() {
    let mut script = Scripted::connected(Config::new(3));
    let late = submit_loop_lock(&mut script, b"asked", 0);
    script.machine.loop_stands_still();
    grant_on_all_nodes(&mut script);
    let waiting = submit_loop_lock(&mut script, b"not asked", 100);
    script.pass_ms(1_000);
    assert!(script.completed.is_empty() && script.asked.iter().all(|asked| asked.is_empty()));
    // A lock call from a thread still gets its lock.
    let of_thread = script.lock(TTL_MS);
    grant_on_all_nodes(&mut script);
    script.lease(of_thread);

    script.machine.loop_runs(script.now);
    script.pass_ms(1);
    script.lease(late);
    grant_on_all_nodes(&mut script);
    script.lease(waiting);
}

#[test]
fn the_driver_acquires_no_lock_for_a_loop_that_keeps_its_places() {
    let mut script = Scripted::connected(Config::new(3));
    script.machine.loop_runs(script.now);
    let op = submit_loop_lock(&mut script, b"r", 0);
    script.machine.loop_stands_still();
    grant_on_all_nodes(&mut script);
    script.pass_ms(5_000);
    assert!(script.completed.is_empty() && script.machine.needs_loop());

    script.machine.loop_runs(script.now);
    script.pass_ms(1);
    script.lease(op);
}

#[test]
fn a_loop_keeps_its_places_only_for_a_limited_time() {
    let mut script = Scripted::connected(Config::new(3));
    script.machine.loop_runs(script.now);
    script.machine.loop_stands_still();
    submit_loop_lock(&mut script, b"r", 60_000);
    let params = LockParams { claim: b"r".as_slice().into(), wait_ms: Some(60_000), ..one_attempt(TTL_MS) };
    let of_thread = script.submit(Operation::Lock(params));
    script.pass_ms(1_900);
    assert!(script.asked.iter().all(|asked| asked.is_empty()));

    script.pass_ms(200);
    grant_on_all_nodes(&mut script);
    script.lease(of_thread);
}

#[test]
fn the_leases_of_a_loop_that_has_ended_extend_themselves_only_when_the_next_one_runs() {
    let mut script = Scripted::connected(Config::new(3));
    let op = submit_loop_lock(&mut script, b"r", 0);
    grant_on_all_nodes(&mut script);
    script.lease(op);
    let first = script.machine.take_first_extension().expect("it extends itself");
    assert_eq!((script.machine.take_first_extension(), script.machine.next_extension()), (None, Some(first)));

    script.machine.loop_ended(script.now);
    assert_eq!((script.machine.has_leases_that_extend(), script.machine.next_extension()), (false, None));
    script.pass_ms(TTL_MS / 2);
    assert!(script.asked.iter().all(|asked| asked.is_empty()));

    script.machine.loop_runs(script.now);
    assert!(script.machine.has_leases_that_extend() && script.machine.take_first_extension().is_some());
    script.pass_ms(TTL_MS / 5);
    assert!(script.asked.iter().all(|asked| !asked.is_empty()));
}

#[test]
fn an_extension_that_is_reserved_for_the_loop_waits_until_it_runs() {
    for does_loop_run in [true, false] {
        let mut script = Scripted::connected(Config::new(3));
        let params = LockParams { notice: LossNotice::AtExpiry, auto_extend: true, ..one_attempt(TTL_MS) };
        let op = script.submit(Operation::Lock(params));
        grant_on_all_nodes(&mut script);
        script.lease(op);

        script.machine.reserve_extensions_for_loop(true);
        script.pass_ms(TTL_MS / 2);
        assert!(script.machine.needs_loop() && !is_extension_sent(&script));

        if does_loop_run {
            script.machine.reserve_extensions_for_loop(false);
            script.machine.loop_runs(script.now);
            script.pass_ms(1);
            assert!(!script.machine.needs_loop() && is_extension_sent(&script));
        } else {
            script.pass_until_due(TTL_MS);
            assert!(script.views.last().is_some_and(|(_, view)| view.state == LeaseState::Lost));
            assert!(!is_extension_sent(&script));
        }
    }
}

#[test]
fn the_lease_of_a_thread_is_found_among_those_of_the_loop() {
    let mut script = Scripted::connected(Config::new(3));
    let mut acquire = |name: &[u8], notice| {
        let params = LockParams { claim: name.into(), notice, auto_extend: true, ..one_attempt(TTL_MS) };
        let op = script.submit(Operation::Lock(params));
        grant_on_all_nodes(&mut script);
        script.lease(op)
    };
    let leases =
        [acquire(b"a", LossNotice::AtOnce), acquire(b"b", LossNotice::Never), acquire(b"c", LossNotice::AtOnce)];
    assert!(script.machine.has_leases_that_extend_without_loop());

    script.submit(Operation::Unlock { lease: leases[1] });
    assert!(!script.machine.has_leases_that_extend_without_loop() && script.machine.has_leases_that_extend());
}
