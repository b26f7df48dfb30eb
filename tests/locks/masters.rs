//! A cluster of several masters as the only node, without a hash tag in the prefix: each lock is on the master of its slot.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::thread;

use redlock::core::report::Status;
use redlock::engine::{Credentials, LockRequest, Options, Protocol, Redlock};

use super::cluster_mode::{fail_over, members};
use super::credentials::{provided_with, rotate, with_provider};
use super::replicas::confirming_with;
use crate::behaviour::event_loop::{next_lease, submit};
use crate::behaviour::kinds;
use crate::locking::*;
use support::cluster_mode::{begin_move, join, members_with, move_slot};
use support::{Cluster, Node, SOON, wait_for};

/// A name for each of three masters, in their order. The slots are 3300, 7365 and 15495.
const NAMES: [&str; 3] = ["b", "c", "a"];

/// Connects through the first member.
fn enter(cluster: &Cluster) -> Redlock {
    connect_with(&cluster.urls()[..1], &options())
}

fn address(node: &Node) -> String {
    format!("127.0.0.1:{}", node.port())
}

#[track_caller]
fn assert_taken(handle: &Redlock, name: &str) {
    let error = handle.lock(&request(name, 0)).expect_err("it is held");
    assert_eq!(error.status, Status::NotAcquired, "{error}");
}

#[test]
fn each_lock_is_under_its_own_name_on_the_master_of_its_slot() {
    let Some(cluster) = members(3) else { return };
    let handles = [0, 2].map(|at| connect_with(&cluster.urls()[at..=at], &options()));
    for (name, master) in NAMES.into_iter().zip(cluster.iter()) {
        let lease = lock(&handles[0], name);
        assert_eq!(master.get(name).as_deref(), Some(lease.token()));
        assert_taken(&handles[1], name);
        assert_eq!(handles[1].inspect(name.as_bytes()).expect("answered").holders.len(), 1);
        handles[1].extend_token(name.as_bytes(), lease.token(), 2 * TTL_MS).expect("the right token");
        assert!(master.pttl_ms(name) > TTL_MS as i64);
        handles[1].unlock_token(name.as_bytes(), lease.token()).expect("the right token");
        // This is how other libraries lock.
        assert_eq!(master.cli(&["SET", name, "theirs", "NX", "PX", "60000"]), "OK");
        assert_taken(&handles[0], name);
    }
}

#[test]
fn every_kind_of_lock_works_on_every_master() {
    let Some(cluster) = members(3) else { return };
    let [one, other] = [(); 2].map(|()| enter(&cluster));
    for name in NAMES {
        let fenced = LockRequest { fence: true, ..request(name, 0) };
        let fences = [&one, &other].map(|handle| {
            let lease = handle.lock(&fenced).expect("free");
            lease.unlock().expect("ours");
            lease.fence().expect("requested")
        });
        assert!(fences[0] < fences[1], "{fences:?}");
        for kind in [LockRequest { shared: true, ..request(name, 0) }, LockRequest { limit: 2, ..request(name, 0) }] {
            let leases = [&one, &other].map(|handle| handle.lock(&kind).expect("there is room"));
            assert_taken(&one, name);
            leases.iter().for_each(|lease| lease.extend(TTL_MS).and_then(|()| lease.unlock()).expect("ours"));
        }
        let beside = format!("{{{name}}}:beside");
        let both = one.lock(&kinds::names(name, &[&beside], 0)).expect("they share a slot");
        assert_taken(&other, &beside);
        both.unlock().expect("ours");
        submit(&one, name, 1, 0);
        next_lease(&one).1.unlock().expect("ours");
    }
}

#[test]
fn a_master_gets_a_connection_when_it_is_first_needed() {
    let Some(cluster) = members(3) else { return };
    let connections = |node: &Node| node.client_list().len();
    // A connection of the fixture stays open for as long as a process that another test is starting has a copy of it.
    assert!(wait_for(SOON, || connections(&cluster[2]) == 0));
    let handle = enter(&cluster);
    lock(&handle, NAMES[1]).unlock().expect("ours");
    assert_eq!(connections(&cluster[2]), 0);
    lock(&handle, NAMES[2]).unlock().expect("ours");
    assert_eq!(connections(&cluster[2]), 1);
}

#[test]
fn a_multi_lock_over_several_slots_is_refused_at_once_and_leaves_no_key() {
    let Some(cluster) = members(3) else { return };
    let error = enter(&cluster).lock(&kinds::names("a", &["b"], ENDLESS_MS)).expect_err("two slots");
    assert!(error.status == Status::Config && error.message.contains("hash tag"), "{error}");
    assert!(cluster.iter().all(|node| node.cli(&["DBSIZE"]) == "0"));
}

/// No other key can be put into the slot of such a name.
#[test]
fn a_name_with_a_brace_but_no_tag_has_plain_locks_and_is_refused_the_others() {
    let Some(cluster) = members(3) else { return };
    let [holder, waiter] = [(); 2].map(|()| enter(&cluster));
    let name = "odd}name";
    let lease = lock(&holder, name);
    thread::scope(|scope| {
        let waiting = scope.spawn(|| waiter.lock(&request(name, ENDLESS_MS)));
        await_waiters(&waiter, 1);
        lease.unlock().expect("ours");
        waiting.join().expect("no panic").expect("released").unlock().expect("ours");
    });
    let plain = || request(name, ENDLESS_MS);
    for kind in [
        LockRequest { fence: true, ..plain() },
        LockRequest { shared: true, ..plain() },
        LockRequest { limit: 2, ..plain() },
    ] {
        let error = holder.lock(&kind).expect_err("it needs a second key");
        assert!(error.status == Status::Config && error.message.contains('}'), "{error}");
    }
    assert!(cluster.iter().all(|node| node.cli(&["DBSIZE"]) == "0"));
}

#[test]
fn a_dead_master_affects_only_its_own_names_even_if_it_is_in_the_url() {
    let Some(cluster) = members(3) else { return };
    let handle = enter(&cluster);
    let held = lock(&handle, NAMES[1]);
    cluster[0].kill();
    for _ in 0..2 {
        let error = handle.lock(&request(NAMES[0], 0)).expect_err("its master is dead");
        assert!(error.status == Status::NoQuorum && error.message.contains(&address(&cluster[0])), "{error}");
        // The handle has never been connected to this master.
        lock(&handle, NAMES[2]).unlock().expect("ours");
        held.extend(TTL_MS).expect("its master lives");
    }
}

#[test]
fn a_master_that_hangs_does_not_slow_the_others_down() {
    let Some(cluster) = members(3) else { return };
    let handle = enter(&cluster);
    lock(&handle, NAMES[0]).unlock().expect("ours");
    cluster[0].stop();
    thread::scope(|scope| {
        let _resume = OnDrop(|| cluster[0].cont());
        let hanging = scope.spawn(|| handle.lock(&request(NAMES[0], 0)));
        while !hanging.is_finished() {
            at_the_speed_of_the_others(|| lock(&handle, NAMES[1]).unlock().expect("ours"));
            thread::sleep(std::time::Duration::from_millis(100));
        }
        let error = hanging.join().expect("no panic").expect_err("its master is silent");
        assert!(error.status == Status::NoQuorum && error.message.contains(&address(&cluster[0])), "{error}");
    });
}

/// A long pause may change the order of the waiters, so `tests/engine/masters/waiters.rs` checks it in virtual time.
#[test]
fn a_lease_and_its_waiters_survive_the_move_of_their_slot() {
    let Some(cluster) = members(3) else { return };
    let name = NAMES[0];
    let holder = enter(&cluster);
    let lease = holder.lock(&LockRequest { fence: true, ..request(name, 0) }).expect("free");
    let waiters = [(); 3].map(|()| enter(&cluster));
    thread::scope(|scope| {
        let mut calls = Vec::new();
        for waiter in &waiters {
            calls.push(scope.spawn(|| {
                let lease = waiter.lock(&LockRequest { fence: true, ..request(name, 60_000) }).expect("released");
                lease.unlock().expect("ours");
                lease.fence()
            }));
            await_waiters(waiter, 1);
        }
        move_slot(name, &cluster[0], &cluster[2]);
        lease.extend(TTL_MS).expect("the key has moved");
        assert_eq!(cluster[2].get(name).as_deref(), Some(lease.token()));
        lease.unlock().expect("ours");
        let fences: BTreeSet<_> = calls.into_iter().map(|call| call.join().expect("no panic")).collect();
        assert!(fences.len() == waiters.len() && fences.iter().all(|&fence| fence > lease.fence()), "{fences:?}");
    });
}

/// The cluster accepts the script because the writer flag exists, but refuses the set of readers once that is empty.
#[test]
fn the_last_reader_frees_its_lock_for_a_writer_while_their_slot_is_half_moved() {
    let Some(cluster) = members(2) else { return };
    let (handle, name) = (enter(&cluster), NAMES[0]);
    let reader = handle.lock(&LockRequest { shared: true, ..request(name, 0) }).expect("free");
    assert_eq!(cluster[0].cli(&["SET", &format!("{{{name}}}:redlock-queue:a-writer-waiting"), ""]), "OK");
    begin_move(name, &cluster[0], &cluster[1]);
    reader.unlock().expect("the source has all keys");
    lock(&handle, name).unlock().expect("ours");
}

#[test]
fn no_call_fails_while_a_master_joins_and_leaves() {
    let Some(cluster) = members(3) else { return };
    let [holder, worker, idler] = [(); 3].map(|()| enter(&cluster));
    let lease = lock(&holder, NAMES[0]);
    let (is_over, rounds) = (AtomicBool::new(false), AtomicU64::new(0));
    thread::scope(|scope| {
        let _end = OnDrop(|| is_over.store(true, SeqCst));
        scope.spawn(|| {
            while !is_over.load(SeqCst) {
                lock(&worker, "{b}:free").unlock().expect("ours");
                assert_taken(&worker, NAMES[0]);
                rounds.fetch_add(1, SeqCst);
                thread::sleep(std::time::Duration::from_millis(5));
            }
        });
        let added = join(&cluster);
        move_slot(NAMES[0], &cluster[0], &added);
        lease.extend(TTL_MS).expect("on a master that the handle did not know");
        assert_taken(&idler, NAMES[0]);
        move_slot(NAMES[0], &added, &cluster[1]);
        lease.extend(TTL_MS).expect("on the second master");
        // A request that is in flight when its server is killed may fail.
        let begun = rounds.load(SeqCst);
        assert!(wait_for(SOON, || rounds.load(SeqCst) > begun + 1), "the worker has stopped");
    });
    // The master that had joined is gone, and one handle has not heard that its slot has left.
    assert_taken(&idler, NAMES[0]);
    lease.unlock().expect("ours");
    lock(&worker, NAMES[0]).unlock().expect("ours");
}

#[test]
fn a_cluster_with_one_master_can_grow() {
    let Some(cluster) = members(1) else { return };
    let handle = enter(&cluster);
    let [stays, moves] = ["a", "b"].map(|name| lock(&handle, name));
    let added = join(&cluster);
    move_slot("b", &cluster[0], &added);
    assert!(wait_for(SOON, || moves.extend(TTL_MS).is_ok()), "{moves:?}");
    [stays, moves].iter().for_each(|lease| lease.unlock().expect("ours"));
    assert_eq!([&cluster[0], &added].map(|node| node.cli(&["DBSIZE"])), ["0", "0"]);
}

#[test]
fn a_lease_survives_the_crash_of_its_master() {
    let Some(cluster) = members_with(3, 3) else { return };
    let (master, replica) = (&cluster[1], &cluster[4]);
    let handle = confirming_with(&cluster.urls()[..1], options());
    let lease = handle.lock(&request(NAMES[1], 20_000)).expect("free");
    fail_over(&cluster, master, replica);
    master.restart();
    assert!(wait_for(2 * SOON, || lease.extend(TTL_MS).is_ok()), "the replica has the lock: {lease:?}");
    assert_eq!(replica.get(NAMES[1]).as_deref(), Some(lease.token()));
    lease.unlock().expect("ours");
}

#[test]
fn the_replicas_of_a_lock_s_own_master_confirm_it() {
    let Some(cluster) = members_with(3, 2) else { return };
    let handle = confirming_with(&cluster.urls()[..1], options());
    for (name, replica) in NAMES.into_iter().zip(cluster.iter().skip(3)) {
        let _confirmed = handle.lock(&request(name, 20_000)).expect("its master has a replica");
        assert_eq!(replica.cli(&["KEYS", "*"]), name);
    }
    let error = handle.lock(&request(NAMES[2], 0)).expect_err("its master has none");
    assert!(error.message.contains("replica") && error.message.contains(&address(&cluster[2])), "{error}");
}

#[test]
fn the_provider_is_asked_once_for_all_masters() {
    let Some(cluster) = members(3) else { return };
    rotate(&cluster, "secret");
    let handle = provided_with(&cluster.urls()[..1], options());
    let work = || {
        for name in NAMES {
            handle.lock(&request(name, 20_000)).expect("free").unlock().expect("ours");
        }
    };
    assert_eq!(with_provider(&handle, || Ok(Credentials::password("secret")), work), 1);
}

/// With RESP2, such a user learns of the cluster only from a redirection.
#[test]
fn a_user_with_the_minimum_of_permissions_keeps_a_connection_to_each_master() {
    let Some(cluster) = members(3) else { return };
    let command: Vec<&str> =
        "ACL SETUSER locker on >secret ~* +set +eval +get +del +cluster|nodes".split(' ').collect();
    cluster.iter().for_each(|node| assert_eq!(node.cli(&command), "OK"));
    let url = cluster[0].url().replace("//", "//locker:secret@");
    for protocol in [Protocol::Resp2, Protocol::Auto] {
        let handle = Redlock::new(&[&url], &Options { protocol, ..options() }).expect("valid");
        let leases = NAMES.map(|name| lock(&handle, name));
        leases.iter().for_each(|lease| lease.unlock().expect("ours"));
        let is_connected = |node: &Node| node.client_list().iter().any(|client| client.contains("user=locker"));
        assert!(cluster.iter().all(is_connected), "{protocol:?}");
        drop((leases, handle));
        assert!(wait_for(SOON, || !cluster.iter().any(is_connected)));
    }
}
