//! A semaphore with the highest limit follows the same rules as a small one.

use std::thread;
use std::time::Duration;

use super::kinds::limited;
use crate::locking::*;
use crate::test;
use redlock::core::report::Status;
use redlock::engine::{Lease, LeaseState, LockRequest, Redlock};
use support::{Cluster, IS_TIME_VIRTUAL, wait_for};

const LIMIT: u64 = 128;
const LAST_PERMIT: &str = "api:redlock-queue:slot-00000000127";
const SOON: Duration = Duration::from_secs(20);

fn take_all(handle: &Redlock, request: &LockRequest) -> Vec<Lease> {
    (0..request.limit).map(|_| handle.lock(request).expect("room")).collect()
}

#[test(without_moves)]
fn the_last_permit_is_inspected_released_by_its_token_and_freed_by_force() {
    for node_count in [1, 3] {
        let cluster = Cluster::start(node_count);
        let [holder, waiter, operator] = [(); 3].map(|()| connect(&cluster));
        let leases = take_all(&holder, &limited("api", LIMIT, 0));
        assert_eq!(waiter.lock(&limited("api", LIMIT, 0)).expect_err("full").status, Status::NotAcquired);
        assert_eq!(operator.inspect(b"api").expect("an answer").holders.len(), leases.len());

        let value = cluster[0].get(LAST_PERMIT).expect("a holder");
        let last = leases.iter().find(|lease| value.starts_with(lease.token())).expect("one of the leases");
        let successor = thread::scope(|scope| {
            let call = scope.spawn(|| waiter.lock(&limited("api", LIMIT, 20_000)));
            await_waiters(&waiter, 1);
            operator.extend_token(b"api", last.token(), TTL_MS).expect("the right token");
            operator.unlock_token(b"api", last.token()).expect("the right token");
            call.join().expect("no panic").expect("the released permit")
        });
        let is_passed_on = || cluster[0].get(LAST_PERMIT).is_some_and(|value| value.starts_with(successor.token()));
        assert!(wait_for(SOON, is_passed_on));

        assert_eq!(operator.force_unlock(b"api"), Ok(leases.len()));
        assert_gone(&cluster, LAST_PERMIT);
    }
}

/// When its last wait gives up, a client reads all permits with one command of hundreds of words.
#[test(without_moves)]
fn a_wait_that_gives_up_keeps_its_connection() {
    for limit in [48, 64, LIMIT] {
        let cluster = Cluster::start(1);
        let (holder, waiter) = (connect(&cluster), connect(&cluster));
        let _leases = take_all(&holder, &limited("api", limit, 0));
        let reconnects = || waiter.stats().expect("open").nodes[0].reconnects;
        let before = reconnects();

        assert_eq!(waiter.lock(&limited("api", limit, 100)).expect_err("full").status, Status::NotAcquired);
        lock(&waiter, "other").unlock().expect("ours");
        assert_eq!(reconnects(), before, "limit {limit}");
    }
}

#[test(without_moves)]
fn a_restart_gives_no_permit_of_a_full_semaphore_to_a_waiter_or_a_newcomer() {
    let cluster = Cluster::start(1);
    let with_restart_guard = || connect_with(&cluster.urls(), &usual_options());
    let (holder, waiter) = (with_restart_guard(), with_restart_guard());
    let leases = take_all(&holder, &LockRequest { auto_extend: true, ..limited("api", LIMIT, 0) });

    thread::scope(|scope| {
        let call = scope.spawn(|| waiter.lock(&limited("api", LIMIT, 3_000)));
        await_waiters(&waiter, 1);
        thread::sleep(Duration::from_millis(100));
        cluster[0].restart();
        // On a slow machine, the holder may need more than its head start.
        if IS_TIME_VIRTUAL {
            with_restart_guard().lock(&limited("api", LIMIT, 2_000)).expect_err("the holder has restored all permits");
        }
        call.join().expect("no panic").expect_err("the waiter has seen all permits taken");
    });

    assert!(wait_for(SOON, || waiter.inspect(b"api").is_ok_and(|seen| seen.holders.len() == leases.len())));
    assert!(leases.iter().all(|lease| lease.state() == LeaseState::Held));
}
