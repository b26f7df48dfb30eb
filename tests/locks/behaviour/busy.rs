//! "Busy" means that somebody holds the lock, and no lock stays out of reach without a holder.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use crate::locking::*;
use crate::test;
use redlock::core::report::Status;
use redlock::engine::{LockRequest, Options, RestartGuard};
use support::{Cluster, Proxy, resource};

fn sleep_ms(ms: u64) {
    thread::sleep(Duration::from_millis(ms));
}

/// Calls `call` for all items at the same moment, each in a thread of its own.
fn at_once<T: Sync, R: Send>(items: &[T], call: impl Fn(&T) -> R + Sync) -> Vec<R> {
    thread::scope(|scope| {
        let threads: Vec<_> = items.iter().map(|item| scope.spawn(|| call(item))).collect();
        threads.into_iter().map(|thread| thread.join().expect("no panic")).collect()
    })
}

#[test]
fn one_of_three_clients_in_different_zones_gets_a_free_lock() {
    let cluster = Cluster::start(3);
    let far: Vec<Proxy> = cluster.iter().map(|node| Proxy::to(node.port())).collect();
    far.iter().for_each(|proxy| proxy.delay(10));
    let clients = [0, 1, 2].map(|near| {
        let urls = [0, 1, 2].map(|node| if node == near { cluster[node].url() } else { far[node].url() });
        connect_with(&urls, &options())
    });
    let is_skipped_by_all = |_: &u32| {
        let job = request(&resource("job"), 0);
        let results = at_once(&clients, |client| client.lock(&job).map_err(|error| error.status));
        assert!(results.iter().all(|result| matches!(result, Ok(_) | Err(Status::NotAcquired))), "{results:?}");
        results.iter().all(Result::is_err)
    };
    // The pauses are random, so a round may still have no winner.
    assert!((0..20).filter(is_skipped_by_all).count() <= 2);
}

#[test]
fn a_limit_on_retries_also_applies_to_split_votes() {
    let cluster = Cluster::start(3);
    cluster[1].cli(&["SET", "split", "one client", "PX", "60000"]);
    cluster[2].cli(&["SET", "split", "another client", "PX", "60000"]);
    for (retries, attempts) in [(Some(0), 1), (Some(1), 2), (None, 4)] {
        // The refusals come last, because they end an attempt that has not yet heard of its grant.
        let far = [1, 2].map(|node| Proxy::to(cluster[node].port()));
        far.iter().for_each(|proxy| proxy.delay(20));
        let handle = connect_with(&[cluster[0].url(), far[0].url(), far[1].url()], &options());
        let error = handle.lock(&LockRequest { retries, ..request("split", 0) }).expect_err("no quorum is free");
        assert_eq!(error.status, Status::NotAcquired, "{error}");
        assert_eq!(handle.stats().expect("an open handle").attempts, attempts);
    }
}

#[test]
fn threads_behind_an_unanswered_attempt_get_no_quorum_and_behind_a_holder_busy() {
    let cluster = Cluster::start(1);
    let handle = connect_with(&cluster.urls(), &Options::default());
    let failures = |name| at_once(&[(); 8], |()| handle.lock(&request(name, 500)).expect_err("not to be had").status);
    let _lease = lock(&handle, "held");
    assert_eq!(failures("held"), [Status::NotAcquired; 8]);
    cluster[0].stop();
    assert_eq!(failures("free"), [Status::NoQuorum; 8]);
}

#[test]
fn threads_that_take_many_inner_locks_do_not_starve_a_waiter_for_the_outer_one() {
    let cluster = Cluster::start(1);
    let (worker, waiter) = (connect(&cluster), connect(&cluster));
    let (turns, is_over) = (AtomicUsize::new(0), AtomicBool::new(false));
    let work = || {
        while !is_over.load(Ordering::SeqCst) {
            let batch = worker.lock(&request("batch", ENDLESS_MS)).expect("its turn");
            for _ in 0..10 {
                let record = lock(&worker, &resource("record"));
                sleep_ms(10);
                record.unlock().expect("ours");
            }
            turns.fetch_add(1, Ordering::SeqCst);
            batch.unlock().expect("ours");
        }
    };
    let overtaken = thread::scope(|scope| {
        let _stop = OnDrop(|| is_over.store(true, Ordering::SeqCst));
        scope.spawn(work);
        scope.spawn(work);
        [(); 3].map(|()| {
            sleep_ms(1_000);
            let before = turns.load(Ordering::SeqCst);
            let lease = waiter.lock(&request("batch", 8_000));
            let overtaken = turns.load(Ordering::SeqCst) - before;
            lease.and_then(|lease| lease.unlock()).map(|()| overtaken)
        })
    });
    assert!(overtaken.iter().all(|turns| matches!(turns, Ok(..=6))), "{overtaken:?}");
}

#[test]
fn a_refusal_is_remembered_through_an_empty_restart() {
    let cluster = Cluster::start(1);
    let rival = connect_with(&cluster.urls(), &Options { restart_guard: RestartGuard::Auto, ..options() });
    cluster[0].cli(&["SET", "report", "a holder that has not reconnected yet", "PX", "60000"]);
    assert_eq!(rival.lock(&request("report", 0)).expect_err("held").status, Status::NotAcquired);
    sleep_ms(5_000);
    cluster[0].restart();
    rival.lock(&request("other", 5_000)).expect("only that lock is avoided");
    let error = rival.lock(&request("report", 0)).expect_err("its holder may still work");
    assert!(error.status == Status::NoQuorum && error.message.contains("previous holder"), "{error}");
}

#[test]
fn a_wait_outlasts_a_stall_after_an_idle_minute_also_with_a_chosen_token() {
    let cluster = Cluster::start(1);
    let [first, second] = [(); 2].map(|()| connect_with(&cluster.urls(), &Options::default()));
    sleep_ms(61_000);
    let chosen = LockRequest { token: Some("chosen".into()), ..request("with a token", 10_000) };
    cluster[0].stop();
    thread::scope(|scope| {
        for (handle, request) in [(first, request("plain", 10_000)), (second, chosen)] {
            scope.spawn(move || handle.lock(&request).expect("free").unlock().expect("ours"));
        }
        // After the stall timeout, any connection is abandoned, and a key with a chosen token must then stay.
        sleep_ms(1_700);
        cluster[0].cont();
    });
}
