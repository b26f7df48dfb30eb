//! How often clients connect to a server that is loading its data, and how soon they are back afterwards.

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

/// Waits for the lock `taken`, which somebody else holds, while the server restarts and loads for three seconds. It is
/// still loading when this returns. The thread returns when it got the lock.
fn wait_across_a_restart(handle: &Redlock, node: &Node) -> JoinHandle<Instant> {
    node.cli(&["SET", "taken", "another", "PX", "600000"]);
    let handle = handle.clone();
    let waiter = thread::spawn(move || handle.lock(&request("taken")).map(|_| Instant::now()).expect("a lock"));
    sleep(Duration::from_secs(1));
    node.kill();
    servers::start(node.port().into());
    set_loading(node, true);
    sleep(Duration::from_secs(3));
    waiter
}

fn connects_in_five_seconds() -> u64 {
    let before = servers::connects();
    sleep(Duration::from_secs(5));
    servers::connects() - before
}

#[test]
fn a_waiter_connects_to_a_loading_server_once_a_second_and_is_notified_afterwards() {
    explore(5, || {
        let cluster = Cluster::start(1);
        let waiter = wait_across_a_restart(&client_of(&cluster), &cluster[0]);
        let count = connects_in_five_seconds();
        assert!(count <= 6, "{count}");

        set_loading(&cluster[0], false);
        sleep(Duration::from_millis(1_500));
        let released = Instant::now();
        cluster[0].cli(&["DEL", "taken"]);
        let took = waiter.join().expect("no panic") - released;
        assert!(took < Duration::from_millis(SOON_MS), "{took:?}");
    });
}

#[test]
fn a_holder_that_also_waits_restores_its_key_as_soon_as_its_only_server_has_loaded() {
    for (auto_extend, longer_ms) in [(true, 0), (true, 500), (false, 0), (false, 500)] {
        explore(5, move || {
            let cluster = Cluster::start(1);
            let handle = client_of(&cluster);
            let _held = handle.lock(&LockRequest { auto_extend, ..request("job") }).expect("a lock");
            let waiter = wait_across_a_restart(&handle, &cluster[0]);
            cluster[0].cli(&["DEL", "job"]);
            sleep(Duration::from_millis(longer_ms));
            set_loading(&cluster[0], false);
            sleep(Duration::from_millis(150));
            assert_eq!(cluster.holding("job"), 1);
            cluster[0].cli(&["DEL", "taken"]);
            waiter.join().expect("no panic");
        });
    }
}
