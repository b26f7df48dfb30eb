//! Leases that extend themselves, and the end of leases, which must be noticed at once whatever caused it.

use std::thread;
use std::time::{Duration, Instant};

use crate::locking::*;
use crate::test;
use redlock::core::report::Status;
use redlock::engine::{Lease, LeaseState, LockRequest};
use support::{Cluster, library_threads, ran_in_own_process, wait_for};

pub fn auto(resource: &str, ttl_ms: u64) -> LockRequest {
    LockRequest { ttl_ms, auto_extend: true, ..request(resource, 0) }
}

/// Returns how long it takes until the lease is reported as lost.
pub fn time_to_loss(lease: &Lease) -> Duration {
    let begun = Instant::now();
    assert!(lease.wait_lost(20_000, None).expect("a wait"), "still held");
    begun.elapsed()
}

#[test]
fn an_administrators_deletion_is_known_long_before_the_deadline() {
    let cluster = Cluster::start(5);
    let handle = connect(&cluster);
    for is_extended in [false, true] {
        let key = format!("admin-{is_extended}");
        let lease = handle.lock(&LockRequest { auto_extend: is_extended, ..request(&key, 0) }).expect("free");
        assert!(!lease.wait_lost(300, None).expect("a wait"));
        let took = thread::scope(|scope| {
            let waiting = scope.spawn(|| {
                time_to_loss(&lease);
                Instant::now()
            });
            thread::sleep(Duration::from_millis(100));
            (0..2).for_each(|node| assert_eq!(cluster[node].cli(&["DEL", &key]), "1"));
            thread::sleep(Duration::from_millis(100));
            assert!(!waiting.is_finished(), "three nodes have it still");
            assert!(lease.remaining_ms() > TTL_MS as i64 / 2, "the deadline is far away");
            let deleted = Instant::now();
            assert_eq!(cluster[2].cli(&["DEL", &key]), "1");
            waiting.join().expect("no panic").saturating_duration_since(deleted)
        });
        // This takes one or two round trips.
        assert!(took < Duration::from_secs(1), "{took:?}");
        assert_eq!(lease.state(), LeaseState::Lost);
        assert_eq!(lease.extend(TTL_MS).expect_err("over").status, Status::Lost);
        assert_eq!(lease.unlock().expect_err("over").status, Status::Lost);
        assert_gone(&cluster, &key);
    }
    handle.end();
}

#[test]
fn a_flush_and_a_change_of_the_value_are_losses_too() {
    let cluster = Cluster::start(3);
    let handle = connect(&cluster);
    for command in [&["FLUSHALL"][..], &["FLUSHDB", "ASYNC"], &["SET", "changed", "another", "PX", "60000"]] {
        let lease = lock(&handle, "changed");
        assert!(!lease.wait_lost(200, None).expect("a wait"));
        let took = thread::scope(|scope| {
            let waiting = scope.spawn(|| time_to_loss(&lease));
            thread::sleep(Duration::from_millis(50));
            (0..2).for_each(|node| assert_eq!(cluster[node].cli(command), "OK"));
            waiting.join().expect("no panic")
        });
        assert!(took < Duration::from_secs(1), "{command:?}: {took:?}");
        cluster.iter().for_each(|node| assert_eq!(node.cli(&["FLUSHALL"]), "OK"));
        drop(lease);
    }
}

#[test(with_moves)]
fn waiting_for_loss_ends_at_the_deadline_by_release_and_by_close() {
    let cluster = Cluster::start(3);
    let handle = connect(&cluster);
    let short = handle.lock(&LockRequest { ttl_ms: 500, ..request("short", 0) }).expect("free");
    let took = time_to_loss(&short);
    assert!(took > Duration::from_millis(300) && took < Duration::from_millis(900), "{took:?}");

    let released = lock(&handle, "released");
    let closed = lock(&handle, "closed");
    thread::scope(|scope| {
        let waiting = scope.spawn(|| time_to_loss(&released));
        thread::sleep(Duration::from_millis(50));
        released.unlock().expect("ours");
        assert!(waiting.join().expect("no panic") < Duration::from_secs(1));
        let waiting = scope.spawn(|| closed.wait_lost(ENDLESS_MS, None));
        thread::sleep(Duration::from_millis(50));
        handle.end();
        assert_eq!(waiting.join().expect("no panic").expect_err("closed").status, Status::Closed);
    });
}

/// The loss is also reported if all nodes hang.
#[test(with_moves)]
fn the_deadline_needs_no_answer_from_anybody() {
    let cluster = Cluster::start(3);
    let handle = connect_with(&cluster.urls(), &short_options(200, 5_000));
    let lease = handle.lock(&auto("hung", 1_000)).expect("free");
    thread::sleep(Duration::from_millis(500));
    cluster.iter().for_each(support::Node::stop);
    let took = time_to_loss(&lease);
    assert!(took < Duration::from_millis(1_300), "{took:?}");
    cluster.iter().for_each(support::Node::cont);
    assert_gone(&cluster, "hung");
    handle.end();
}

#[test]
fn a_lease_outlives_its_ttl_survives_a_hung_node_and_ends_with_its_owner() {
    if ran_in_own_process() {
        return;
    }
    let cluster = Cluster::start(5);
    let handle = connect_with(&cluster.urls(), &short_options(200, 1_000));
    let leases: Vec<Lease> = (0..20).map(|i| handle.lock(&auto(&format!("hang-{i}"), 1_000)).expect("free")).collect();
    assert!(wait_for(Duration::from_secs(2), || library_threads() == 1), "{} drivers", library_threads());
    cluster[0].stop();
    cluster[3].kill();
    thread::sleep(Duration::from_secs(3));
    assert!(leases.iter().all(|lease| lease.state() == LeaseState::Held), "three nodes are enough");
    cluster[0].cont();
    cluster[3].restart();
    // Nodes that lost their keys get them again, so that the leases also survive the next failure.
    assert!(wait_for(Duration::from_secs(20), || leases.iter().all(|lease| lease.node_count_held() == 5)));
    cluster[1].stop();
    cluster[2].stop();
    thread::sleep(Duration::from_secs(2));
    assert!(leases.iter().all(|lease| lease.state() == LeaseState::Held));
    cluster[1].cont();
    cluster[2].cont();
    // Dropped leases are no longer extended, and expire. Unlocked ones are released at once.
    for (i, lease) in leases.into_iter().enumerate() {
        if i % 2 == 0 {
            lease.unlock().expect("ours");
            drop(lease);
        }
    }
    assert!(wait_for(Duration::from_millis(2_500), || (0..20).all(|i| cluster.holding(&format!("hang-{i}")) == 0)));
    handle.end();
    assert!(wait_for(Duration::from_secs(2), || library_threads() == 0), "{} drivers", library_threads());
}

#[test(with_moves)]
fn the_longest_hold_is_kept() {
    let cluster = Cluster::start(3);
    let handle = connect(&cluster);
    let begun = Instant::now();
    let lease = handle.lock(&LockRequest { max_hold_ms: Some(2_000), ..auto("max", 600) }).expect("free");
    assert!(!lease.wait_lost(1_600, None).expect("a wait"));
    time_to_loss(&lease);
    let held = begun.elapsed();
    assert!(held > Duration::from_millis(1_650) && held < Duration::from_millis(2_300), "{held:?}");
    assert!(wait_for(Duration::from_millis(300), || cluster.holding("max") == 0));
    handle.end();
}

#[test(with_moves)]
fn a_driver_ends_soon_after_the_last_lease_that_extends_itself_and_comes_back() {
    if ran_in_own_process() {
        return;
    }
    let cluster = Cluster::start(3);
    let handle = connect(&cluster);
    for _ in 0..2 {
        let lease = handle.lock(&auto("idle", 600)).expect("free");
        thread::sleep(Duration::from_millis(1_500));
        assert_eq!((lease.state(), library_threads()), (LeaseState::Held, 1));
        lease.unlock().expect("ours");
        assert!(wait_for(Duration::from_secs(10), || library_threads() == 0), "{} drivers", library_threads());
    }
    handle.end();
}

/// The driver ends a second after the last lease that extends itself.
#[test(with_moves)]
fn a_lease_is_extended_although_the_driver_was_about_to_end() {
    let cluster = Cluster::start(3);
    thread::scope(|scope| {
        for pause_ms in [900, 990, 1_000, 1_010, 1_100] {
            let handle = connect(&cluster);
            scope.spawn(move || {
                let key = format!("idle-{pause_ms}");
                handle.lock(&auto(&key, 300)).expect("free").unlock().expect("ours");
                thread::sleep(Duration::from_millis(pause_ms));
                let lease = handle.lock(&auto(&key, 300)).expect("free");
                thread::sleep(Duration::from_millis(700));
                assert_eq!(lease.state(), LeaseState::Held, "after {pause_ms} ms");
                lease.unlock().expect("ours");
                handle.end();
            });
        }
    });
}

#[test(with_moves)]
fn drivers_come_and_go_with_their_handles() {
    if ran_in_own_process() {
        return;
    }
    let cluster = Cluster::start(3);
    for _ in 0..50 {
        let handle = connect(&cluster);
        let lease = handle.lock(&auto("come-and-go", 1_000)).expect("free");
        assert!(wait_for(Duration::from_secs(2), || library_threads() == 1), "{} drivers", library_threads());
        lease.unlock().expect("ours");
        handle.end();
        assert!(wait_for(Duration::from_secs(2), || library_threads() == 0), "{} drivers", library_threads());
    }
}

/// The driver must not keep the handle alive.
#[test(with_moves)]
fn a_handle_that_is_dropped_without_close_ends_its_driver_with_its_last_lease() {
    if ran_in_own_process() {
        return;
    }
    let cluster = Cluster::start(3);
    let before = support::open_descriptors();
    let handle = connect(&cluster);
    let clone = handle.clone();
    handle.fd().expect("a descriptor for an event loop, too");
    let (kept, released) = (handle.lock(&auto("kept", 1_000)).expect("free"), lock(&handle, "released"));
    released.unlock_nowait().expect("open");
    drop((handle, released));
    assert!(wait_for(Duration::from_secs(2), || library_threads() == 1), "{} drivers", library_threads());
    drop(clone);
    thread::sleep(Duration::from_millis(1_500));
    assert_eq!((kept.state(), library_threads()), (LeaseState::Held, 1), "a lease keeps its handle");
    assert_gone(&cluster, "released");
    drop(kept);
    assert_eq!(support::open_descriptors(), before);
    assert!(wait_for(Duration::from_secs(2), || library_threads() == 0), "{} drivers", library_threads());
}

#[test]
fn the_owner_of_a_lost_lock_learns_why_and_is_warned_while_there_is_time() {
    let lose = |request: LockRequest, how: &dyn Fn(&Cluster)| {
        let cluster = Cluster::start(3);
        let handle = connect_with(&cluster.urls(), &short_options(100, 500));
        let lease = handle.lock(&request).expect("free");
        lease.check().expect("held");
        assert_eq!(lease.extension_error(), None);
        how(&cluster);
        let mut warning = None;
        while lease.check().is_ok() {
            warning = lease.extension_error().or(warning);
            thread::sleep(Duration::from_millis(10));
        }
        let why = lease.check().expect_err("over");
        assert_eq!((why.status, lease.unlock().expect_err("over")), (Status::Lost, why.clone()));
        (why.message.clone(), warning.map(|warning| warning.message.clone()))
    };
    let delete = |cluster: &Cluster| (0..2).for_each(|node| assert_eq!(cluster[node].cli(&["DEL", "job"]), "1"));
    let (why, _) = lose(auto("job", 2_000), &delete);
    assert!(
        why.starts_with(
            "lock lost: \"job\": its key was deleted or replaced; missing or taken by another owner on nodes 1,2"
        ),
        "{why}"
    );
    let (why, warning) = lose(auto("job", 2_000), &|cluster| (1..3).for_each(|node| cluster[node].kill()));
    assert!(why.starts_with("lock lost: \"job\": too few nodes have extended it for 1."), "{why}");
    assert!(why.contains("; node 2: ") && why.contains("; node 3: "), "{why}");
    let warning = warning.expect("a warning");
    assert!(warning.starts_with("no quorum for \"job\": node 2: "), "{warning}");
    let (why, _) = lose(LockRequest { max_hold_ms: Some(300), ..auto("job", 2_000) }, &|_| {});
    assert_eq!(why, "lock lost: \"job\": it reached its maximum hold time of 300 ms");
}
