//! Tests that waiters of different handles, which are different processes to a server, get the lock in turn.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::locking::*;
use crate::test;
use redlock::engine::{Options, Redlock};
use support::{Cluster, Node, Proxy, wait_for};

/// The names of all keys on a cluster.
fn keys(cluster: &Cluster) -> String {
    cluster.iter().map(|node| node.cli(&["KEYS", "*"])).collect::<Vec<_>>().join(" ").trim().to_owned()
}

/// The number of places in queues.
fn places(cluster: &Cluster) -> usize {
    keys(cluster).matches(":redlock-queue:").count()
}

/// A move of the slot can change the order.
#[test(without_moves)]
fn first_come_first_served() {
    let cluster = Cluster::start(5);
    let holder = connect(&cluster);
    let waiters: Vec<Redlock> = (0..8).map(|_| connect(&cluster)).collect();
    let lease = lock(&holder, "ordered");
    let turns = Mutex::new(Vec::new());
    thread::scope(|scope| {
        for (number, waiter) in waiters.iter().enumerate() {
            let turns = &turns;
            scope.spawn(move || {
                let lease = waiter.lock(&request("ordered", 30_000)).expect("its turn");
                turns.lock().expect("no panic").push(number);
                lease.unlock().expect("ours");
            });
            assert!(wait_for(Duration::from_secs(5), || places(&cluster) == number + 1), "{}", keys(&cluster));
        }
        lease.unlock().expect("ours");
    });
    assert_eq!(turns.into_inner().expect("no panic"), (0..8).collect::<Vec<_>>());
    assert!(wait_for(Duration::from_secs(1), || keys(&cluster).is_empty()), "{}", keys(&cluster));
}

/// A handle that releases a lock and requests it again at once is faster than any client that learns of the release. It
/// has to find out by itself that others wait. A move of the slot can keep a waiter out of the queue for longer.
#[test(without_moves)]
fn a_handle_that_wants_its_lock_back_at_once_keeps_nobody_waiting() {
    let cluster = Cluster::start(3);
    let (greedy, modest) = (connect(&cluster), connect(&cluster));
    let is_over = AtomicBool::new(false);
    let take_turn = |handle: &Redlock| {
        let lease = handle.lock(&request("wanted", 30_000)).expect("its turn");
        thread::sleep(Duration::from_millis(1));
        lease.unlock_nowait().expect("ours");
    };
    let longest = thread::scope(|scope| {
        let _stop = OnDrop(|| is_over.store(true, Ordering::Relaxed));
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                take_turn(&greedy);
            }
        });
        let wait = |_| {
            // Long enough for the other handle to assume that no other client waits.
            thread::sleep(Duration::from_millis(50));
            let begun = Instant::now();
            take_turn(&modest);
            begun.elapsed()
        };
        (0..20).map(wait).max().expect("some")
    });
    assert!(longest < Duration::from_millis(500), "{longest:?}");
}

/// Three waiters in the middle of the queue lose their connections to all servers. The others are not told.
#[test(with_moves)]
fn waiters_that_are_gone_are_skipped() {
    let cluster = Cluster::start(3);
    let proxies: Vec<Proxy> = cluster.iter().map(|node| Proxy::to(node.port())).collect();
    let urls: Vec<String> = proxies.iter().map(Proxy::url).collect();
    let holder = connect(&cluster);
    let lost: Vec<Redlock> = (0..3).map(|_| connect_with(&urls, &options())).collect();
    let last = connect(&cluster);
    let lease = lock(&holder, "skipped");
    thread::scope(|scope| {
        for (number, waiter) in lost.iter().enumerate() {
            scope.spawn(move || drop(waiter.lock(&request("skipped", 8_000))));
            assert!(wait_for(Duration::from_secs(5), || places(&cluster) == number + 1));
        }
        let waiting = scope.spawn(|| {
            last.lock(&request("skipped", 30_000)).expect("its turn").unlock().expect("ours");
            Instant::now()
        });
        assert!(wait_for(Duration::from_secs(5), || places(&cluster) == 4));
        proxies.iter().for_each(Proxy::drop_to_server);
        let released = Instant::now();
        lease.unlock().expect("ours");
        let took = waiting.join().expect("no panic").saturating_duration_since(released);
        assert!(took < Duration::from_secs(6), "{took:?}");
    });
}

/// Every renewal of every waiter reads and writes the whole queue.
#[test(without_moves)]
fn the_queue_forgets_dead_waiters_although_its_first_one_stays() {
    let cluster = Cluster::start(1);
    let proxy = Proxy::to(cluster[0].port());
    let holder = connect(&cluster);
    let _lease = lock(&holder, "long");
    let waiters = [cluster[0].url(), proxy.url(), proxy.url()].map(|url| connect_with(&[url], &options()));
    let is_long = |tickets: usize| {
        let length = || cluster[0].cli(&["STRLEN", "long:redlock-queue"]);
        assert!(wait_for(Duration::from_secs(10), || length() == (16 * tickets).to_string()), "{}", length());
    };
    thread::scope(|scope| {
        for (before, waiter) in waiters.iter().enumerate() {
            scope.spawn(|| drop(waiter.lock(&request("long", 60_000))));
            is_long(before + 1);
        }
        proxy.drop_to_server();
        is_long(1);
        waiters.iter().for_each(Redlock::end);
    });
}

/// Four clients wait for a lock when this happens to the node that keeps their queue. Returns the time from the release
/// to the last of their turns.
fn turns_without_the_queue(disturb: fn(&Node)) -> Duration {
    let cluster = Cluster::start(5);
    let holder = connect(&cluster);
    let waiters: Vec<Redlock> = (0..4).map(|_| connect_with(&cluster.urls(), &short_options(100, 1_000))).collect();
    let lease = lock(&holder, "moved");
    // Otherwise a waiter could be faster on two nodes, and the holder would depend on the node that fails.
    assert!(wait_for(Duration::from_secs(5), || cluster.holding("moved") == 5));
    thread::scope(|scope| {
        let wait = |waiter: &Redlock| {
            waiter.lock(&request("moved", 30_000)).expect("its turn").unlock().expect("ours");
            Instant::now()
        };
        let waiting: Vec<_> = waiters.iter().map(|waiter| scope.spawn(move || wait(waiter))).collect();
        assert!(wait_for(Duration::from_secs(5), || places(&cluster) == 4));
        let keeper = cluster.iter().find(|node| node.cli(&["KEYS", "*"]).contains(":redlock-queue:"));
        disturb(keeper.expect("one of them"));
        let released = Instant::now();
        lease.unlock().expect("ours");
        let last = waiting.into_iter().map(|waiting| waiting.join().expect("no panic")).max().expect("four");
        last.saturating_duration_since(released)
    })
}

/// The first waiter watches the lock on the other nodes. Those behind it must notice that nobody will call them: at
/// once if the connection ends, otherwise when the node does not answer the next renewal of their places.
#[test]
fn a_queue_whose_node_fails_continues_at_another_node() {
    let took = turns_without_the_queue(Node::kill);
    println!("killed: {took:?}");
    assert!(took < Duration::from_millis(300), "{took:?}");
    let took = turns_without_the_queue(Node::stop);
    println!("stopped: {took:?}");
    assert!(took < Duration::from_secs(2), "{took:?}");
}

#[test(with_moves)]
fn without_the_queue_no_key_but_the_lock_is_written() {
    let cluster = Cluster::start(3);
    let without = Options { queue: false, ..options() };
    let (holder, waiter) = (connect_with(&cluster.urls(), &without), connect_with(&cluster.urls(), &without));
    let lease = lock(&holder, "alone");
    thread::scope(|scope| {
        let waiting = scope.spawn(|| waiter.lock(&request("alone", 30_000)).expect("its turn").unlock());
        thread::sleep(Duration::from_millis(300));
        assert_eq!(places(&cluster), 0);
        lease.unlock().expect("ours");
        waiting.join().expect("no panic").expect("ours");
    });
}
