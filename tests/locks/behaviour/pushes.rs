//! Waiting without the pushes that make it fast: they are dropped, interrupted, not requested or not permitted.

use std::thread;
use std::time::{Duration, Instant};

use crate::locking::*;
use crate::test;
use redlock::engine::{Options, Protocol, Redlock};
use support::{Cluster, Node, Proxy, wait_for};

/// Returns how long after its release the lock is acquired by a waiter of another handle. `disturb` runs during the
/// wait.
pub fn hand_over(holder: &Redlock, waiter: &Redlock, key: &str, disturb: impl FnOnce()) -> Duration {
    let lease = lock(holder, key);
    thread::scope(|scope| {
        let waiting = scope.spawn(|| {
            let lease = waiter.lock(&request(key, 30_000)).expect("its turn");
            let had = Instant::now();
            lease.unlock().expect("ours");
            had
        });
        await_waiters(waiter, 1);
        thread::sleep(Duration::from_millis(300));
        assert!(!waiting.is_finished());
        disturb();
        let released = Instant::now();
        lease.unlock().expect("ours");
        waiting.join().expect("no panic").saturating_duration_since(released)
    })
}

#[test]
fn with_pushes_a_waiter_does_not_poll() {
    let cluster = Cluster::start(3);
    let (holder, waiter) = (connect(&cluster), connect(&cluster));
    let lease = lock(&holder, "quiet");
    thread::scope(|scope| {
        let waiting = scope.spawn(|| waiter.lock(&request("quiet", 30_000)).expect("its turn"));
        thread::sleep(Duration::from_millis(300));
        let before = waiter.stats().expect("open").attempts;
        thread::sleep(Duration::from_secs(5));
        assert_eq!(waiter.stats().expect("open").attempts, before, "a waiter only waits");
        let released = Instant::now();
        lease.unlock().expect("ours");
        waiting.join().expect("no panic").unlock().expect("ours");
        assert!(released.elapsed() < Duration::from_millis(500), "{:?}", released.elapsed());
    });
}

#[test]
fn whoever_deletes_the_keys_wakes_the_waiters() {
    let cluster = Cluster::start(3);
    let (holder, waiter) = (connect(&cluster), connect(&cluster));
    let lease = lock(&holder, "deleted");
    thread::scope(|scope| {
        let waiting = scope.spawn(|| waiter.lock(&request("deleted", 30_000)).expect("its turn"));
        thread::sleep(Duration::from_millis(300));
        let deleted = Instant::now();
        cluster.iter().for_each(|node| assert_eq!(node.cli(&["DEL", "deleted"]), "1"));
        waiting.join().expect("no panic").unlock().expect("ours");
        assert!(deleted.elapsed() < Duration::from_millis(1_000), "{:?}", deleted.elapsed());
    });
    drop(lease);
}

#[test]
fn a_waiter_whose_pushes_are_all_dropped_looks_again_by_itself() {
    let cluster = Cluster::start(3);
    let proxies: Vec<Proxy> = cluster.iter().map(|node| Proxy::to(node.port())).collect();
    let holder = connect(&cluster);
    let waiter = connect_with(&proxies.iter().map(Proxy::url).collect::<Vec<_>>(), &options());
    let quick = hand_over(&holder, &waiter, "dropped", || {});
    assert!(quick < Duration::from_millis(1_000), "{quick:?}");
    proxies.iter().for_each(Proxy::drop_pushes);
    let slow = hand_over(&holder, &waiter, "dropped", || {});
    println!("with pushes {quick:?}, without {slow:?}");
    assert!(slow > Duration::from_millis(1_000), "the pushes are really dropped: {slow:?}");
    assert!(slow < Duration::from_millis(3_000), "{slow:?}");
}

#[test(with_moves)]
fn connections_that_are_reset_in_the_middle_of_a_wait_are_watched_again() {
    let cluster = Cluster::start(3);
    let proxies: Vec<Proxy> = cluster.iter().map(|node| Proxy::to(node.port())).collect();
    let holder = connect(&cluster);
    let waiter = connect_with(&proxies.iter().map(Proxy::url).collect::<Vec<_>>(), &options());
    for _ in 0..5 {
        let took = hand_over(&holder, &waiter, "reset", || {
            proxies.iter().for_each(Proxy::reset_all);
            thread::sleep(Duration::from_millis(300));
        });
        assert!(took < Duration::from_millis(1_000), "{took:?}");
        // At the same time as the release: the push is sent on a connection that no longer exists.
        let took = hand_over(&holder, &waiter, "reset", || proxies.iter().for_each(Proxy::reset_all));
        assert!(took < Duration::from_millis(3_000), "{took:?}");
    }
    let took = hand_over(&holder, &waiter, "reset", || {
        for node in cluster.iter() {
            node.cli(&["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]);
        }
        thread::sleep(Duration::from_millis(300));
    });
    assert!(took < Duration::from_millis(1_000), "{took:?}");
}

#[test(with_moves)]
fn a_waiter_that_is_not_woken_tries_again_after_its_retry_delay() {
    let cluster = Cluster::start(3);
    let holder = connect(&cluster);
    for options in [Options { protocol: Protocol::Resp2, ..options() }, Options { wake: false, ..options() }] {
        let took = hand_over(&holder, &connect_with(&cluster.urls(), &options), "fallback", || {});
        assert!(took < Duration::from_millis(1_000), "{took:?}");
    }
}

/// Half of the servers send pushes, and half of the waiters can receive them.
#[test(with_moves)]
fn waiters_of_all_kinds_take_turns() {
    let cluster = Cluster::start(3);
    let urls = cluster.urls();
    let handles: Vec<Redlock> = (0..6)
        .map(|i| match i % 3 {
            0 => connect_with(&urls, &Options { protocol: Protocol::Resp2, ..options() }),
            1 => connect_with(&urls, &Options { wake: false, ..options() }),
            _ => connect(&cluster),
        })
        .collect();
    let end = Instant::now() + Duration::from_secs(4);
    let each: Vec<u32> = thread::scope(|scope| {
        let run = |handle: &Redlock| {
            let mut rounds = 0;
            while Instant::now() < end {
                let lease = handle.lock(&request("kinds", ENDLESS_MS)).expect("its turn");
                thread::sleep(Duration::from_millis(3));
                lease.unlock().expect("ours");
                rounds += 1;
                thread::sleep(Duration::from_millis(30));
            }
            rounds
        };
        let threads: Vec<_> = handles.iter().map(|handle| scope.spawn(move || run(handle))).collect();
        threads.into_iter().map(|thread| thread.join().expect("no panic")).collect()
    });
    println!("{each:?}");
    assert!(each.iter().all(|&rounds| rounds > 0), "{each:?}");
    assert!(wait_for(Duration::from_secs(5), || cluster.holding("kinds") == 0));
}

/// A node that hangs for a moment still notifies the waiters afterwards.
#[test]
fn a_node_that_hung_wakes_waiters_again() {
    let cluster = Cluster::start(3);
    let holder = connect(&cluster);
    let waiter = connect_with(&cluster.urls(), &short_options(100, 20_000));
    for round in 0..2 {
        let took = hand_over(&holder, &waiter, "hung", || {
            for node in cluster.iter() {
                node.stop();
            }
            // In the meantime the waiter sends a query, and gets no answer in time.
            let _ = waiter.inspect(b"hung");
            cluster.iter().for_each(support::Node::cont);
            assert!(wait_for(Duration::from_secs(5), || up_count(&waiter) == 3));
        });
        println!("round {round}: {took:?}");
        assert!(took < Duration::from_millis(2_800), "{took:?}");
    }
    let took = hand_over(&holder, &waiter, "hung", || {});
    assert!(took < Duration::from_millis(500), "{took:?}");
}

/// The servers hang while the waiter asks them to watch the key again. The missing answer says nothing about their
/// capabilities: the waiter must not start to poll.
#[test]
fn servers_that_are_late_to_watch_a_key_are_relied_on_again() {
    let cluster = Cluster::start(3);
    let holder = connect(&cluster);
    let waiter = connect_with(&cluster.urls(), &short_options(100, 20_000));
    hand_over(&holder, &waiter, "late", || {
        cluster.iter().for_each(Node::stop);
        let is_late = || waiter.stats().expect("live").nodes[..3].iter().all(|node| node.timeouts > 0);
        assert!(wait_for(Duration::from_secs(20), is_late), "the keys are read again every two seconds");
        cluster.iter().for_each(Node::cont);
        assert!(wait_for(Duration::from_secs(5), || up_count(&waiter) == 3));
        let attempts = || waiter.stats().expect("live").attempts;
        let is_quiet = || {
            let before = attempts();
            thread::sleep(Duration::from_millis(500));
            attempts() == before
        };
        assert!(wait_for(Duration::from_secs(10), is_quiet), "it tries again and again");
    });
}

/// Two clients that alternate as fast as possible often lose races. What they had read from the nodes is then out of date.
/// Without reading it again, they would wait two seconds for the fallback.
#[test]
fn a_lost_race_is_not_slept_over() {
    let cluster = Cluster::start(5);
    let handles = [connect(&cluster), connect(&cluster)];
    let slowest = thread::scope(|scope| {
        let threads = handles.each_ref().map(|handle| {
            scope.spawn(move || {
                let mut slowest = Duration::ZERO;
                for _ in 0..400 {
                    let asked = Instant::now();
                    let lease = handle.lock(&request("ping-pong", 30_000)).expect("its turn");
                    slowest = slowest.max(asked.elapsed());
                    lease.unlock().expect("ours");
                    thread::sleep(Duration::from_micros(500));
                }
                slowest
            })
        });
        threads.map(|thread| thread.join().expect("no panic")).into_iter().max()
    });
    assert!(slowest < Some(Duration::from_millis(1_500)), "{slowest:?}");
}

/// The key of a crashed client, an undelivered release, or a key that is not a lock stays on one node, which may be any
/// of them. It is not a quorum and must not prevent a waiter from getting the lock.
#[test]
fn a_foreign_key_on_any_one_node_keeps_no_waiter() {
    let cluster = Cluster::start(3);
    let (holder, waiter) = (connect(&cluster), connect(&cluster));
    for node in cluster.iter() {
        node.query(&[b"SET", b"haunted", b"another's", b"PX", b"600000"]);
        for round in 0..3 {
            let lease = lock(&holder, "haunted");
            let took = thread::scope(|scope| {
                let waiting = scope.spawn(|| waiter.lock(&request("haunted", 20_000)).expect("a quorum is free"));
                thread::sleep(Duration::from_millis(50));
                // By then competitors have been seen, so that the node is asked in a separate stage.
                lease.extend(TTL_MS + 1 + round).expect("held by two");
                thread::sleep(Duration::from_millis(50));
                let released = Instant::now();
                lease.unlock().expect("ours");
                waiting.join().expect("no panic").unlock().expect("ours");
                released.elapsed()
            });
            assert!(took < Duration::from_millis(1_500), "{took:?}");
        }
        node.query(&[b"DEL", b"haunted"]);
    }
}

/// An extension changes the key just like a release. The first waiter in the queue may mistake one extension for a
/// release. After that, it reads the key again and continues to sleep. The other waiters do not notice the extensions.
#[test]
fn extensions_of_the_holder_make_no_waiter_contend() {
    let cluster = Cluster::start(3);
    let holder = connect(&cluster);
    let waiters: Vec<Redlock> = (0..4).map(|_| connect(&cluster)).collect();
    let lease = lock(&holder, "extended");
    let attempts = || waiters.iter().map(|waiter| waiter.stats().expect("open").attempts).sum::<u64>();
    thread::scope(|scope| {
        let take = |waiter: &Redlock| {
            let lease = waiter.lock(&request("extended", 20_000)).expect("its turn");
            lease.unlock().expect("ours");
        };
        let waiting: Vec<_> = waiters.iter().map(|waiter| scope.spawn(move || take(waiter))).collect();
        assert!(wait_for(Duration::from_secs(5), || attempts() >= 4));
        thread::sleep(Duration::from_millis(100));
        let before = attempts();
        for longer in 1..=20 {
            lease.extend(TTL_MS + longer).expect("held");
            thread::sleep(Duration::from_millis(10));
        }
        assert!(attempts() <= before + 1, "{} attempts at what is held", attempts() - before);
        lease.unlock().expect("ours");
        for waiter in waiting {
            waiter.join().expect("no panic");
        }
    });
}
