//! What clients cost a server that is loading its data, running a slow script or out of memory, and how soon they are
//! back afterwards.

use std::thread::{self, JoinHandle, sleep};
use std::time::{Duration, Instant};

use modelled::engine::{LockRequest, Options, Redlock};
use modelled::explore::explore;
use modelled::fixture::{Cluster, Node};
use modelled::servers;

use crate::{SOON_MS, request};

fn client_of(cluster: &Cluster) -> Redlock {
    Redlock::new(&cluster.urls(), &Options::default()).expect("valid URLs")
}

fn set_loading(node: &Node, is_loading: bool) {
    node.cli(&["CONFIG", "SET", "key-load-delay", if is_loading { "1" } else { "0" }]);
}

fn set_busy(node: &Node, is_busy: bool) {
    node.cli(if is_busy { &["EVAL", "while true do end", "0"] } else { &["SCRIPT", "KILL"] });
}

/// Waits for the lock `taken`, which somebody else holds, while the first server restarts and loads for three seconds.
/// It is still loading when this returns. The thread returns when it got the lock.
fn wait_across_a_restart(handle: &Redlock, cluster: &Cluster) -> JoinHandle<Instant> {
    cluster.iter().for_each(|node| drop(node.cli(&["SET", "taken", "another", "PX", "600000"])));
    let (handle, node) = (handle.clone(), &cluster[0]);
    let waiter = thread::spawn(move || handle.lock(&request("taken")).map(|_| Instant::now()).expect("a lock"));
    sleep(Duration::from_secs(1));
    node.kill();
    servers::start(node.port().into());
    set_loading(node, true);
    sleep(Duration::from_secs(3));
    waiter
}

/// A waiter that misses the release cannot tell it from a lost key, and would wait for the rest of the TTL.
#[test]
fn a_waiter_sees_a_release_just_after_the_loading() {
    explore(5, || {
        let cluster = Cluster::start(1);
        let waiter = wait_across_a_restart(&client_of(&cluster), &cluster);
        set_loading(&cluster[0], false);
        let loaded = Instant::now();
        sleep(Duration::from_millis(SOON_MS));
        cluster[0].cli(&["DEL", "taken"]);
        let took = waiter.join().expect("no panic") - loaded;
        // The waiter leaves the first 750 ms after the loading to the holders.
        assert!(took < Duration::from_millis(750 + SOON_MS), "{took:?}");
    });
}

#[test]
fn a_holder_that_also_waits_restores_its_key_as_soon_as_a_server_has_loaded() {
    for (node_count, auto_extend, longer_ms) in [(1, true, 0), (1, false, 500), (3, true, 0), (3, true, 500)] {
        explore(5, move || {
            let cluster = Cluster::start(node_count);
            let handle = client_of(&cluster);
            let _held = handle.lock(&LockRequest { auto_extend, ..request("job") }).expect("a lock");
            let waiter = wait_across_a_restart(&handle, &cluster);
            cluster[0].cli(&["DEL", "job"]);
            sleep(Duration::from_millis(longer_ms));
            set_loading(&cluster[0], false);
            sleep(Duration::from_millis(150));
            assert_eq!(cluster.holding("job"), node_count);
            cluster.iter().for_each(|node| drop(node.cli(&["DEL", "taken"])));
            waiter.join().expect("no panic");
        });
    }
}

#[test]
fn a_waiter_connects_once_a_second_while_the_server_loads() {
    explore(5, || {
        let cluster = Cluster::start(1);
        let waiter = wait_across_a_restart(&client_of(&cluster), &cluster);
        let before = servers::connects();
        sleep(Duration::from_secs(5));
        // Without any new connection, it would not follow an address that has moved.
        let connects = servers::connects() - before;
        assert!((4..=5).contains(&connects), "{connects} connections");
        set_loading(&cluster[0], false);
        sleep(Duration::from_millis(SOON_MS));
        cluster[0].cli(&["DEL", "taken"]);
        waiter.join().expect("no panic");
    });
}

#[test]
fn waiters_take_turns_again_after_a_loading_or_a_slow_script() {
    for set_refusing in [set_loading, set_busy] {
        explore(3, move || {
            let cluster = Cluster::start(1);
            let clients = [(); 5].map(|()| client_of(&cluster));
            let queue_up = |name: &'static str| {
                cluster[0].cli(&["SET", name, "another", "PX", "600000"]);
                clients.clone().map(|client| {
                    sleep(Duration::from_millis(SOON_MS));
                    thread::spawn(move || {
                        let (lease, locked) = (client.lock(&request(name)).expect("a lock"), Instant::now());
                        lease.unlock().map(|()| locked).expect("a release")
                    })
                })
            };
            let earlier = queue_up("taken");
            sleep(Duration::from_millis(SOON_MS));
            set_refusing(&cluster[0], true);
            sleep(Duration::from_secs(2));
            set_refusing(&cluster[0], false);
            sleep(Duration::from_secs(1));
            let later = queue_up("job");
            sleep(Duration::from_millis(SOON_MS));
            assert!(cluster[0].cli(&["KEYS", "*"]).contains("job:redlock-queue"));
            cluster[0].cli(&["DEL", "job"]);
            assert!(later.map(|waiter| waiter.join().expect("no panic")).is_sorted());
            cluster[0].cli(&["DEL", "taken"]);
            earlier.into_iter().for_each(|waiter| _ = waiter.join().expect("no panic"));
        });
    }
}

#[test]
fn a_holder_whose_check_was_refused_still_notices_a_loss_at_once() {
    for set_refusing in [set_loading, set_busy] {
        explore(5, move || {
            let cluster = Cluster::start(1);
            let handle = client_of(&cluster);
            let lease = handle.lock(&request("job")).expect("a lock");
            set_refusing(&cluster[0], true);
            assert!(!lease.wait_lost(500, None).expect("a wait"));
            set_refusing(&cluster[0], false);
            assert!(!lease.wait_lost(1_100, None).expect("a wait"));
            cluster[0].cli(&["DEL", "job"]);
            assert!(lease.wait_lost(100, None).expect("a wait"));
        });
    }
}

#[test]
fn a_waiter_sends_few_commands_while_the_memory_is_full() {
    explore(3, || {
        let cluster = Cluster::start(1);
        let handle = client_of(&cluster);
        let total = || -> u64 {
            let stats = cluster[0].cli(&["INFO", "stats"]);
            stats.trim().trim_start_matches("total_commands_processed:").parse().expect("a number")
        };
        cluster[0].cli(&["SET", "taken", "another", "PX", "600000"]);
        cluster[0].cli(&["CONFIG", "SET", "maxmemory", "1"]);
        let before = total();
        handle.lock(&LockRequest { wait_ms: 50_000, ..request("taken") }).expect_err("a busy lock");
        let commands = total() - before;
        assert!(commands <= 5 * 50, "{commands} commands in 50 seconds");
    });
}
