//! Which clients check between their connection attempts whether a server is back, and how often.

use std::thread::sleep;
use std::time::Duration;

use modelled::engine::{Lease, LockRequest, Options, Redlock};
use modelled::explore::explore;
use modelled::fixture::{Cluster, Node, library_threads};
use modelled::servers;

use crate::request;

/// Takes a lock for 20 seconds, stops all servers, and lets the back-off reach its maximum.
fn in_an_outage(node_count: usize, auto_extend: bool) -> (Redlock, Lease) {
    let cluster = Cluster::start(node_count);
    let handle = Redlock::new(&cluster.urls(), &Options::default()).expect("valid URLs");
    let lease = handle.lock(&LockRequest { ttl_ms: 20_000, auto_extend, ..request("job") }).expect("a lock");
    cluster.iter().for_each(Node::kill);
    sleep(Duration::from_secs(3));
    (handle, lease)
}

fn connects_in_a_second() -> u64 {
    let before = servers::connects();
    sleep(Duration::from_secs(1));
    servers::connects() - before
}

#[test]
fn a_holder_checks_its_only_server_every_50_ms_until_its_lease_expires() {
    explore(5, || {
        let _held = in_an_outage(1, true);
        let count = connects_in_a_second();
        assert!((18..=22).contains(&count), "{count}");
        sleep(Duration::from_secs(20));
        assert_eq!((connects_in_a_second(), library_threads()), (0, 0));
    });
}

#[test]
fn a_release_ends_the_checks() {
    explore(5, || {
        let (_handle, lease) = in_an_outage(1, true);
        lease.unlock().expect_err("the server is gone");
        assert!(connects_in_a_second() <= 1);
    });
}

#[test]
fn other_clients_only_back_off() {
    for (node_count, auto_extend) in [(1, false), (3, true)] {
        explore(5, move || {
            let _held = in_an_outage(node_count, auto_extend);
            assert!(connects_in_a_second() <= node_count as u64);
        });
    }
}
