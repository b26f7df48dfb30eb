//! How soon clients are back when a restarted server has loaded its data. A back-off during the loading would fail these tests.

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
        sleep(Duration::from_millis(SOON_MS));
        let released = Instant::now();
        cluster[0].cli(&["DEL", "taken"]);
        let took = waiter.join().expect("no panic") - released;
        // The waiter may be in the pause that follows a failed attempt.
        let Options { retry_delay_ms, retry_jitter_ms, .. } = Options::default();
        assert!(took < Duration::from_millis(retry_delay_ms + retry_jitter_ms + SOON_MS), "{took:?}");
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
