//! What a close does with a lease under which a block of work runs.

use std::thread;
use std::time::{Duration, Instant};

use crate::behaviour::closing::warnings;
use crate::locking::*;
use crate::test;
use redlock::core::report::Status;
use redlock::engine::{Lease, LockRequest, Redlock};
use support::Cluster;

const TTL_MS: u64 = 3_000;

fn extended(handle: &Redlock, name: &str) -> Lease {
    handle.lock(&LockRequest { ttl_ms: TTL_MS, auto_extend: true, ..request(name, 0) }).expect("a free lock")
}

fn block(handle: &Redlock, name: &str) -> Lease {
    let lease = extended(handle, name);
    lease.begin_block().expect("an open handle");
    lease
}

fn outlast_ttl() {
    thread::sleep(Duration::from_millis(3 * TTL_MS));
}

#[test]
fn a_close_tells_a_block_and_goes_on_extending_only_its_lease() {
    for (releases, timeout_ms) in [(false, 0), (false, -1), (true, 0), (true, 10_000)] {
        let cluster = Cluster::start(3);
        let handle = connect(&cluster);
        let (lease, plain) = (block(&handle, "block"), extended(&handle, "plain"));
        thread::scope(|scope| {
            let told = scope.spawn(|| lease.wait_lost(-1, None));
            let waiting = scope.spawn(|| handle.lock(&request("plain", -1)));
            thread::sleep(Duration::from_millis(100));

            let begun = Instant::now();
            handle.close(releases, timeout_ms).expect("nothing is left behind");
            assert!(begun.elapsed().as_millis() < 100);
            assert_eq!(told.join().expect("no panic").expect_err("closed").status, Status::Closed);
            assert_eq!(waiting.join().expect("no panic").expect_err("closed").status, Status::Closed);
        });
        assert_eq!(handle.lock(&request("new", 0)).expect_err("closed").status, Status::Closed);
        assert_eq!(plain.begin_block().expect_err("too late").status, Status::Closed);
        thread::sleep(Duration::from_millis(100));
        assert_eq!(cluster.holding("plain"), if releases { 0 } else { 3 });

        outlast_ttl();
        assert_eq!((cluster.holding("block"), cluster.holding("plain")), (3, 0));
        lease.check().expect("still held");
        assert_eq!(lease.unlock().expect_err("closed").status, Status::Closed);
        assert!(cluster.holding("block") <= 1 && warnings(&handle).is_empty());
    }
}

#[test]
fn a_close_gives_back_a_provisional_lease_unless_it_was_accepted() {
    let cluster = Cluster::start(3);
    let handle = connect(&cluster);
    let [unused, accepted, of_block] = ["unused", "accepted", "block"].map(|name| {
        handle.lock(&LockRequest { provisional: true, min_hold_ms: 50_000, ..request(name, 0) }).expect("a free lock")
    });
    accepted.accept().expect("an open handle");
    of_block.begin_block().expect("an open handle");

    handle.close(false, 1_000).expect("nothing is left behind");
    assert_eq!(unused.accept().expect_err("too late").status, Status::Closed);
    thread::sleep(Duration::from_millis(100));
    assert_eq!(["unused", "accepted", "block"].map(|name| cluster.holding(name)), [0, 3, 3]);
}

#[test]
fn a_block_hears_of_a_loss_after_the_close() {
    let cluster = Cluster::start(1);
    let handle = connect(&cluster);
    let lease = block(&handle, "job");
    handle.close(false, 1_000).expect("nothing is left behind");
    cluster[0].cli(&["DEL", "job"]);
    outlast_ttl();
    assert_eq!(lease.unlock().expect_err("the key was deleted").status, Status::Lost);
}

#[test]
fn a_release_after_the_close_is_repeated_until_the_server_has_it() {
    let cluster = Cluster::start(1);
    let handle = connect(&cluster);
    let lease = handle.lock(&LockRequest { ttl_ms: 600_000, ..request("job", 0) }).expect("a free lock");
    lease.begin_block().expect("an open handle");
    handle.close(true, 1_000).expect("nothing is left behind");
    outlast_ttl();

    cluster[0].stop();
    assert_eq!(lease.unlock_nowait().expect_err("closed").status, Status::Closed);
    outlast_ttl();
    cluster[0].cont();
    outlast_ttl();
    assert_eq!(cluster.holding("job"), 0);
}

#[test]
fn a_second_close_spares_a_block_too_but_the_end_of_the_handle_does_not() {
    let cluster = Cluster::start(1);
    let handle = connect(&cluster);
    let _lease = block(&handle, "job");
    for releases in [false, true] {
        handle.close(releases, 1_000).expect("nothing is left behind");
        outlast_ttl();
        assert_eq!(cluster.holding("job"), 1);
    }

    handle.end();
    outlast_ttl();
    assert_eq!(cluster.holding("job"), 0);
}
