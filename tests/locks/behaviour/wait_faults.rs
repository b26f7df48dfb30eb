//! A waiting caller loses its connections, its servers or the keys. The wait must end when the lock is free, not only
//! at its timeout or when the crashed holder's TTL expires.

use std::thread;
use std::time::{Duration, Instant};

use crate::locking::*;
use crate::test;
use redlock::core::report::Status;
use redlock::engine::{LockRequest, Options, Redlock};
use support::{Cluster, Node, Proxy, resource, wait_for};

/// Far below the TTL, and above every pause of a waiter.
const SOON: Duration = Duration::from_secs(10);

/// One handle holds the lock and another one waits for it. Then something happens that frees the lock, and the waiter
/// must get it soon.
#[track_caller]
fn assert_served(waiter: &Redlock, key: &str, happens: impl FnOnce()) {
    thread::scope(|scope| {
        let waiting = scope.spawn(|| waiter.lock(&request(key, ENDLESS_MS)));
        thread::sleep(Duration::from_millis(300));
        assert!(!waiting.is_finished(), "held");
        happens();
        let begun = Instant::now();
        let lease = waiting.join().expect("no panic").expect("its turn");
        assert!(begun.elapsed() < SOON, "served after {:?}", begun.elapsed());
        lease.unlock().expect("ours");
    });
}

fn cut(cluster: &Cluster) {
    for node in cluster.iter() {
        node.cli(&["CLIENT", "KILL", "TYPE", "normal"]);
    }
}

#[test(with_moves)]
fn a_release_after_the_waiters_connections_were_cut() {
    let cluster = Cluster::start(3);
    let (holder, waiter) = (connect(&cluster), connect(&cluster));
    let key = resource("cut");
    let lease = lock(&holder, &key);
    assert_served(&waiter, &key, || {
        cut(&cluster);
        thread::sleep(Duration::from_millis(300));
        lease.unlock().expect("ours");
    });
}

#[test(with_moves)]
fn a_release_while_the_waiters_connections_are_cut() {
    let cluster = Cluster::start(3);
    let proxies: Vec<Proxy> = cluster.iter().map(|node| Proxy::to(node.port())).collect();
    let urls: Vec<String> = proxies.iter().map(Proxy::url).collect();
    let (holder, waiter) = (connect(&cluster), connect_with(&urls, &options()));
    let key = resource("cut-off");
    let lease = lock(&holder, &key);
    assert_served(&waiter, &key, || {
        proxies.iter().for_each(|proxy| proxy.refuse_new(true));
        proxies.iter().for_each(Proxy::reset_all);
        lease.unlock().expect("ours");
        thread::sleep(Duration::from_millis(500));
        proxies.iter().for_each(|proxy| proxy.refuse_new(false));
    });
}

#[test(with_moves)]
fn servers_that_restarted_empty() {
    let cluster = Cluster::start(3);
    let (holder, waiter) = (connect(&cluster), connect(&cluster));
    let key = resource("restarted");
    let _lease = lock(&holder, &key);
    assert_served(&waiter, &key, || cluster.iter().for_each(Node::restart));
}

#[test]
fn keys_that_somebody_deleted_or_flushed() {
    let cluster = Cluster::start(3);
    let (holder, waiter) = (connect(&cluster), connect(&cluster));
    // The holder must have the key on every node. Otherwise the waiter could get a node that the command has yet to
    // reach, and lose its own key there. Each command has its own key, because the last release may still be in flight.
    for (key, command) in [("a", &["DEL", "a"][..]), ("b", &["FLUSHALL"]), ("c", &["PEXPIRE", "c", "1"])] {
        let _lease = lock(&holder, key);
        assert!(wait_for(SOON, || cluster.holding(key) == 3));
        assert_served(&waiter, key, || cluster.iter().for_each(|node| _ = node.cli(command)));
    }
}

#[test]
fn a_release_when_a_minority_hangs() {
    let cluster = Cluster::start(5);
    for stopped in 0..5 {
        let holder = connect_with(&cluster.urls(), &short_options(300, 2_000));
        let waiter = connect_with(&cluster.urls(), &short_options(300, 2_000));
        let key = resource("hangs");
        // The lock is to be on all five nodes: three of them must still have it afterwards.
        let lease = lock(&holder, &key);
        // Otherwise the waiter's first attempt could overtake the holder's request on one node.
        assert!(wait_for(SOON, || cluster.holding(&key) == 5));
        let (one, two) = (&cluster[stopped], &cluster[(stopped + 1) % 5]);
        assert_served(&waiter, &key, || {
            one.stop();
            two.stop();
            lease.unlock().expect("three of five nodes");
        });
        one.cont();
        two.cont();
        assert_gone(&cluster, &key);
    }
}

#[test(with_moves)]
fn a_release_while_every_node_hangs_for_a_while() {
    let cluster = Cluster::start(3);
    let (holder, waiter) = (connect(&cluster), connect_with(&cluster.urls(), &short_options(200, 400)));
    let key = resource("all-hang");
    let lease = lock(&holder, &key);
    assert_served(&waiter, &key, || {
        cluster.iter().for_each(Node::stop);
        thread::sleep(Duration::from_millis(1_000));
        cluster.iter().for_each(Node::cont);
        lease.unlock().expect("they answer again");
    });
    assert_gone(&cluster, &key);
}

#[test(with_moves)]
fn a_release_known_only_by_its_expiry() {
    let cluster = Cluster::start(3);
    let waiter = connect_with(&cluster.urls(), &Options { wake: false, ..options() });
    for wakes in [true, false] {
        let waiter = if wakes { &connect(&cluster) } else { &waiter };
        let key = resource("expiry");
        for node in cluster.iter() {
            node.cli(&["SET", &key, "dead holder", "PX", "1500"]);
        }
        assert_served(waiter, &key, || {});
    }
}

#[test]
fn a_wait_ends_at_its_deadline_whatever_the_nodes_do() {
    let cluster = Cluster::start(3);
    let (holder, waiter) = (connect(&cluster), connect_with(&cluster.urls(), &short_options(200, 400)));
    let _lease = lock(&holder, "deadline");
    let assert_punctual = || {
        let begun = Instant::now();
        let error = waiter.lock(&request("deadline", 1_000)).expect_err("held, or nobody there");
        assert!(matches!(error.status, Status::NotAcquired | Status::NoQuorum), "{error}");
        assert!(begun.elapsed() >= Duration::from_millis(900), "{:?}", begun.elapsed());
        assert!(begun.elapsed() < Duration::from_secs(6), "{:?}", begun.elapsed());
    };
    let majority = [&cluster[0], &cluster[1]];
    assert_punctual();
    majority.iter().for_each(|node| node.stop());
    assert_punctual();
    majority.iter().for_each(|node| node.cont());
    assert_punctual();
    majority.iter().for_each(|node| node.kill());
    assert_punctual();
}

#[test]
fn a_key_that_never_expires_is_waited_for_until_somebody_deletes_it() {
    let cluster = Cluster::start(3);
    let waiter = connect(&cluster);
    for node in cluster.iter() {
        node.cli(&["SET", "for-ever", "no client of ours"]);
    }
    let wanted = LockRequest { report_remaining: true, ..request("for-ever", 200) };
    let error = waiter.lock(&wanted).expect_err("held");
    assert_eq!(error.status, Status::NotAcquired, "{error}");
    assert_served(&waiter, "for-ever", || cluster.iter().for_each(|node| _ = node.cli(&["DEL", "for-ever"])));
}
