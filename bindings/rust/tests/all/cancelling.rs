//! Futures, guards and clients that are dropped.

use std::future::pending;
use std::pin::pin;
use std::task::{Context, Waker};
use std::time::{Duration, Instant};

use libredlock::{Client, ErrorKind, block_on};
use support::{Cluster, Proxy, wait_for};

use crate::{LONG, PATIENCE, connect, in_child, patient, soon, until};

#[test]
fn a_future_that_is_dropped_after_any_poll_leaves_no_key() {
    let cluster = Cluster::start(3);
    let locks = connect(&cluster);
    block_on(locks.ready(PATIENCE)).expect("connections");
    for round in 0..300 {
        let mut run = pin!(locks.lock(format!("a{}", round % 7)).ttl(LONG).run(async {}));
        for _ in 0..round % 4 {
            if run.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready() {
                break;
            }
            std::thread::sleep(Duration::from_micros(round * 3));
        }
    }
    // A reply to this comes after all the requests before it.
    block_on(locks.inspect("a0")).expect("answers");
    assert!(wait_for(PATIENCE, || (0..7).all(|name| cluster.holding(&format!("a{name}")) == 0)));
}

#[test]
fn a_lock_that_was_granted_but_never_seen_has_no_minimum_hold_time() {
    let cluster = Cluster::start(1);
    let locks = connect(&cluster);
    block_on(locks.ready(PATIENCE)).expect("a connection");
    cluster[0].stop();
    let mut lock = locks.lock("a").ttl(LONG).min_hold(LONG).wait(LONG).into_future();
    // The first poll may only queue the request.
    (0..2).for_each(|_| assert!(lock.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending()));
    cluster[0].cont();
    assert!(wait_for(PATIENCE, || locks.stats().expect("counters").acquired() == 1));
    drop(lock);
    assert!(wait_for(PATIENCE, || cluster.holding("a") == 0));
}

#[tokio::test]
async fn cancelled_work_is_dropped_while_the_lock_is_still_held() {
    struct Work(libredlock::Lease, std::sync::mpsc::Sender<bool>);
    impl Drop for Work {
        fn drop(&mut self) {
            self.1.send(self.0.check().is_ok()).expect("the test listens");
        }
    }
    let cluster = Cluster::start(1);
    let (locks, (told, was_held)) = (connect(&cluster), std::sync::mpsc::channel());
    let (begun, has_begun) = tokio::sync::oneshot::channel();
    let task = tokio::spawn(locks.lock("a").ttl(LONG).run_with(|lease| async {
        let _work = Work(lease, told);
        begun.send(()).expect("the test listens");
        pending::<()>().await;
    }));
    soon(has_begun).await.expect("the work begins");
    task.abort();
    until("the key is gone", || cluster.holding("a") == 0).await;
    assert_eq!(was_held.try_recv(), Ok(true));
}

#[tokio::test]
async fn an_observer_hears_once_of_a_wait_that_its_caller_gives_up() {
    struct Failures(std::sync::mpsc::Sender<(String, Duration, ErrorKind)>);
    impl libredlock::Observer for Failures {
        fn not_acquired(&self, name: &str, waited: Duration, why: &libredlock::Error) {
            self.0.send((name.to_owned(), waited, why.kind())).expect("the test listens");
        }
    }
    let (cluster, (told, failures)) = (Cluster::start(1), std::sync::mpsc::channel());
    let locks = patient().servers(cluster.urls()).observer(Failures(told)).build().expect("a client");
    let _guard = locks.lock("a").ttl(LONG).await.expect("a lock");
    tokio::time::timeout(Duration::from_millis(50), locks.lock("a")).await.expect_err("the lock is held");
    let (name, waited, kind) = failures.try_recv().expect("a call");
    assert!(name == "a" && waited > Duration::ZERO && kind == ErrorKind::NotAcquired);

    let mut waiting = locks.lock("a").into_future();
    assert!(waiting.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    locks.close().await.expect("a close");
    drop(waiting);
    assert_eq!(locks.lock("a").await.expect_err("closed").kind(), ErrorKind::Closed);
    assert_eq!(failures.try_iter().count(), 0);
}

#[tokio::test]
async fn work_that_panics_releases_its_lock() {
    let cluster = Cluster::start(1);
    let task = tokio::spawn(connect(&cluster).lock("a").ttl(LONG).run(async { panic!("the work fails") }));
    assert!(soon(task).await.is_err_and(|error| error.is_panic()));
    until("the key is gone", || cluster.holding("a") == 0).await;
}

#[test]
fn dropping_a_guard_does_not_wait_for_the_server_even_if_it_is_the_last_owner() {
    let cluster = Cluster::start(1);
    let proxy = Proxy::to(cluster[0].port());
    let locks = patient().server(proxy.url()).node_timeout(LONG / 2).close_timeout(LONG).build().expect("a client");
    let guard = locks.lock("a").ttl(LONG).blocking().expect("a lock");
    proxy.hold_to_server();
    let begun = Instant::now();
    drop(locks);
    drop(guard);
    assert!(begun.elapsed() < PATIENCE && cluster.holding("a") == 1);
    proxy.release();
    assert!(wait_for(PATIENCE, || cluster.holding("a") == 0 && proxy.open() == 0));
}

#[test]
fn a_release_at_the_end_of_main_reaches_a_server_that_must_be_connected_again() {
    let cluster = Cluster::start(1);
    in_child("cancelling::a_program_ends_after_its_connection_was_killed", &[("REDIS_URL", &cluster[0].url())]);
    assert_eq!(cluster.holding("a"), 0);
}

#[test]
#[ignore = "ends its process"]
fn a_program_ends_after_its_connection_was_killed() {
    let server = support::Node::given(&std::env::var("REDIS_URL").expect("a server"));
    {
        let locks = patient().servers_from_env().close_timeout(PATIENCE).build().expect("a client");
        let _guard = locks.lock("a").ttl(LONG).blocking().expect("a lock");
        assert_eq!(server.cli(&["CLIENT", "KILL", "TYPE", "normal"]), "1");
    }
    std::process::exit(0);
}

#[test]
fn the_process_waits_for_the_releases_of_a_client_that_outlives_main() {
    let cluster = Cluster::start(1);
    for owner in ["task", "static"] {
        let proxy = Proxy::to(cluster[0].port());
        // The new connection takes longer than an exit that waits for nothing.
        proxy.delay_to_client(100);
        let variables = [("REDIS_URL", &*proxy.url()), ("SERVER", &cluster[0].url()), ("OWNER", owner)];
        in_child("cancelling::a_client_outlives_main", &variables);
        assert_eq!((cluster.holding(owner), cluster.holding("held")), (0, usize::from(owner == "static")), "{owner}");
    }
}

#[test]
#[ignore = "needs variables"]
fn a_client_outlives_main() {
    let [server, owner] = ["SERVER", "OWNER"].map(|name| std::env::var(name).expect("a value"));
    let locks = patient().servers_from_env().close_timeout(PATIENCE).build().expect("a client");
    let guard = locks.lock(&owner).ttl(LONG).blocking().expect("a lock");
    if owner == "static" {
        std::mem::forget(locks.lock("held").ttl(LONG).blocking().expect("a lock"));
    }
    drop(locks);
    assert_eq!(support::Node::given(&server).cli(&["CLIENT", "KILL", "TYPE", "normal"]), "1");
    drop(guard);
}

#[test]
fn the_process_waits_for_a_release_although_an_attempt_to_connect_fails() {
    let cluster = Cluster::start(1);
    in_child("cancelling::a_program_ends_while_its_server_refuses_connections", &[("REDIS_URL", &cluster[0].url())]);
    assert_eq!(cluster.holding("a"), 0);
}

#[test]
#[ignore = "needs variables"]
fn a_program_ends_while_its_server_refuses_connections() {
    let proxy = Proxy::to(support::Node::given(&std::env::var("REDIS_URL").expect("a server")).port());
    let locks = Client::builder().server(proxy.url()).close_timeout(PATIENCE).build().expect("a client");
    let guard = locks.lock("a").ttl(LONG).blocking().expect("a lock");
    drop(locks);
    proxy.refuse_next(3);
    proxy.reset_all();
    drop(guard);
    std::mem::forget(proxy);
}

#[test]
fn a_silent_server_delays_the_exit_only_until_the_close_timeout() {
    let cluster = Cluster::start(1);
    in_child("cancelling::a_program_ends_while_its_server_is_silent", &[("REDIS_URL", &cluster[0].url())]);
    assert_eq!(cluster.holding("a"), 1, "the program has ended before the key");
}

#[test]
#[ignore = "needs variables"]
fn a_program_ends_while_its_server_is_silent() {
    let proxy = Proxy::to(support::Node::given(&std::env::var("REDIS_URL").expect("a server")).port());
    let locks = patient().server(proxy.url()).close_timeout(Duration::from_millis(100)).build().expect("a client");
    let guard = locks.lock("a").ttl(LONG).blocking().expect("a lock");
    proxy.hold_to_server();
    drop(guard);
    std::mem::forget((locks, proxy));
}

#[test]
fn a_release_is_sent_although_its_future_is_dropped() {
    let cluster = Cluster::start(1);
    let locks = connect(&cluster);
    let [unpolled, polled, detached] = ["a", "b", "c"].map(|name| locks.lock(name).ttl(LONG).blocking().unwrap());
    let mut context = Context::from_waker(Waker::noop());
    drop(unpolled.unlock());
    drop(pin!(polled.unlock()).poll(&mut context));
    drop(pin!(locks.unlock_token("c", detached.detach())).poll(&mut context));
    assert!(wait_for(PATIENCE, || cluster[0].cli(&["EXISTS", "a", "b", "c"]) == "0"));
}

#[test]
fn a_forked_child_leaves_the_locks_of_its_parent_alone() {
    in_child("cancelling::a_program_forks", &[]);
}

#[test]
#[ignore = "must not fork beside other tests"]
fn a_program_forks() {
    let cluster = Cluster::start(1);
    let locks = connect(&cluster);
    let guard = locks.lock("a").ttl(LONG).blocking().expect("a lock");
    // SAFETY: the child uses only the crate and the allocator, which are prepared for a fork, and ends with `_exit`.
    let child = unsafe { libc::fork() };
    if child == 0 {
        let errors = [guard.check().err(), locks.lock("b").blocking().err()];
        drop((guard, locks));
        let is_refused = errors.map(|error| error.map(|error| error.kind())) == [Some(ErrorKind::Forked); 2];
        // SAFETY: it has no preconditions.
        unsafe { libc::_exit(i32::from(!is_refused)) };
    }
    let mut status = -1;
    // SAFETY: `status` is writable.
    assert_eq!((unsafe { libc::waitpid(child, &raw mut status, 0) }, status), (child, 0));
    guard.blocking_unlock().expect("the lock is still held");
}

#[tokio::test]
async fn with_the_default_timeouts_a_dropped_future_does_not_wait_for_a_slow_server() {
    // A patient call would outlast this pause.
    const PAUSE_MS: u64 = 900;
    let cluster = Cluster::start(1);
    for phase in ["acquiring", "working", "releasing"] {
        let proxy = Proxy::to(cluster[0].port());
        let locks = libredlock::Client::builder().server(proxy.url()).build().expect("a valid URL");
        locks.ready(PATIENCE).await.expect("a connection");
        let guard = locks.lock("held").ttl(LONG).await.expect("a lock");
        let begun = Instant::now();
        proxy.pause(PAUSE_MS);
        let call = async {
            match phase {
                "acquiring" => drop(locks.lock("next").ttl(LONG).if_free().await),
                "working" => pending().await,
                _ => drop(guard.unlock().await),
            }
        };
        tokio::time::timeout(Duration::from_millis(20), call).await.expect_err("no answer");
        assert!(begun.elapsed() < Duration::from_millis(PAUSE_MS), "{phase}");
        until("the keys are gone", || cluster.holding("held") + cluster.holding("next") == 0).await;
    }
}
