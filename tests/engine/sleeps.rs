//! A main thread that waits as a follower, and finds no free descriptor to sleep on.

use std::thread;
use std::time::{Duration, Instant};

use crate::locking::*;
use crate::test;
use redlock::core::report::Status;
use redlock::engine::{Canceller, LockRequest, Options, Redlock, Term};
use redlock::net::sys;
use support::Cluster;

/// Runs `test` while another thread polls the sockets. The lock "taken" belongs to another client.
fn as_follower(test: impl FnOnce(&Cluster, &Redlock)) {
    let cluster = Cluster::start(1);
    let handle = connect_with(&cluster.urls(), &Options { interruptible: true, ..options() });
    cluster[0].cli(&["SET", "taken", "other", "PX", "600000"]);
    // The background thread gets its descriptor with the first lock that is extended.
    let extended = handle.lock(&LockRequest { auto_extend: true, ..request("first", 0) });
    extended.expect("a free lock").unlock().expect("ours");
    sys::refuse_eventfds(true);
    thread::scope(|scope| {
        scope.spawn(|| handle.lock(&request("taken", 60_000)).expect_err("it stays taken"));
        await_waiters(&handle, 1);
        test(&cluster, &handle);
    });
    sys::refuse_eventfds(false);
}

/// Runs `event` when `wait` has lasted for `after_ms`, and returns how many milliseconds later the wait ends.
fn delay_ms(after_ms: u64, event: impl FnOnce() + Send, wait: impl FnOnce()) -> u128 {
    thread::scope(|scope| {
        let begun = Instant::now();
        scope.spawn(|| {
            thread::sleep(Duration::from_millis(after_ms));
            event();
        });
        wait();
        begun.elapsed().as_millis() - u128::from(after_ms)
    })
}

#[test]
fn a_release_and_a_canceller_end_a_wait_at_once() {
    as_follower(|cluster, handle| {
        let lease = lock(handle, "job");
        let wait = || drop(handle.lock(&request("job", -1)).expect("its turn"));
        assert!(delay_ms(1_234, || lease.unlock().expect("ours"), wait) <= (5 + replica_allowance_ms(cluster)).into());

        let canceller = Canceller::new();
        let wanted = LockRequest { canceller: Some(canceller.clone()), ..request("taken", -1) };
        let wait = || assert_eq!(handle.lock(&wanted).expect_err("taken").status, Status::Cancelled);
        assert_eq!(delay_ms(1_234, || canceller.cancel(), wait), 0);
    });
}

#[test]
fn a_signal_ends_a_wait_within_200_ms() {
    as_follower(|_, handle| {
        let waiter = thread::current().id();
        let wait = || assert_eq!(handle.lock(&request("taken", -1)).expect_err("taken").status, Status::Interrupted);
        for after_ms in (1..1_500).step_by(70) {
            assert!(delay_ms(after_ms, || sys::raise(waiter), wait) <= 200);
        }
    });
}

#[test]
fn a_term_keeps_its_deadlines_however_often_its_thread_is_woken() {
    for wake_ups in [0, 1_000] {
        as_follower(|cluster, handle| {
            let candidacy = LockRequest { ttl_ms: 15_000, ..request("job", 0) };
            let (lease, term) = Term::begin(handle, candidacy).expect("a term");
            let waker = thread::spawn(move || {
                for _ in 0..wake_ups {
                    thread::sleep(Duration::from_millis(30));
                    sys::wake_spuriously();
                }
            });
            let begun = Instant::now();
            term.wait(&lease, 777).expect("it goes on");
            assert!((777..=778).contains(&begun.elapsed().as_millis()));
            cluster[0].stop();
            assert_eq!(term.wait(&lease, -1).expect_err("no extensions").status, Status::Lost);
            assert!((4_990..=5_000).contains(&lease.remaining_ms()), "{lease:?}");
            cluster[0].cont();
            waker.join().expect("no panic");
        });
    }
}
