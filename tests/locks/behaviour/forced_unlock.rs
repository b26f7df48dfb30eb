//! A forced unlock frees a lock by its name, and spares the next holder.

use std::thread;
use std::time::{Duration, Instant};

use crate::locking::*;
use crate::test;
use redlock::core::claim::RESTING;
use redlock::core::report::Status;
use redlock::engine::{Error, Force, Lease, LeaseState, LockRequest, Redlock};
use support::{Cluster, IS_TIME_VIRTUAL, Proxy, wait_for};

const SOON: Duration = Duration::from_secs(20);

fn job() -> LockRequest {
    request("job", 0)
}

fn scheduled_job() -> LockRequest {
    LockRequest { min_hold_ms: 50_000, ..job() }
}

fn take(handle: &Redlock, request: &LockRequest, count: usize) -> Vec<Lease> {
    (0..count).map(|_| handle.lock(request).expect("room")).collect()
}

fn set_everywhere(cluster: &Cluster, value: &str) {
    for node in cluster.iter() {
        assert_eq!(node.cli(&["SET", "job", value]), "OK");
    }
}

fn force_any_token(handle: &Redlock) -> Result<usize, Error> {
    Ok(handle.force_unlock_with(b"job", Force { any_token: true, retry_ms: 0 })?.len())
}

#[track_caller]
fn assert_free(handle: &Redlock, name: &str) {
    let holders = handle.inspect(name.as_bytes()).expect("answers").holders;
    assert!(holders.iter().all(|holder| !holder.is_quorum), "{name}: {holders:?}");
}

#[track_caller]
fn assert_fails(handle: &Redlock, status: Status, words: &str) {
    let error = force_any_token(handle).expect_err("something remains");
    assert!(error.status == status && error.message.contains(words), "{error}");
}

#[test]
fn every_lock_type_is_freed_and_its_holders_are_counted() {
    let cluster = Cluster::start(3);
    let holder = connect(&cluster);
    let operator = connect(&cluster);
    let others = vec![b"a".to_vec(), b"z".to_vec()];
    let types = [
        (job(), 1),
        (LockRequest { fence: true, ..job() }, 1),
        (scheduled_job(), 1),
        (LockRequest { more_resources: others.clone(), ..scheduled_job() }, 1),
        (LockRequest { shared: true, ..job() }, 20),
        (LockRequest { shared: true, more_resources: others, ..job() }, 2),
        (LockRequest { limit: 4, ..scheduled_job() }, 4),
    ];

    for (request, count) in types {
        for caller in [&operator, &holder] {
            let leases = take(&holder, &request, count);
            assert_eq!(caller.force_unlock(b"job"), Ok(count), "{request:?}");

            for name in ["a", "job", "z"] {
                assert_free(&operator, name);
            }
            for lease in leases {
                assert_eq!(lease.extend(TTL_MS).expect_err("it was removed").status, Status::Lost);
            }
            assert_eq!(caller.force_unlock(b"job"), Ok(0));
        }
    }
}

#[test]
fn minimum_hold_times_of_released_locks_and_permits_are_ended() {
    let cluster = Cluster::start(3);
    let handle = connect(&cluster);
    for (limit, released) in [(1, 1), (4, 4), (4, 2)] {
        let leases = take(&handle, &LockRequest { limit, ..scheduled_job() }, limit as usize);
        for lease in &leases[..released] {
            lease.unlock().expect("a release");
        }

        assert_eq!(handle.force_unlock(b"job"), Ok(leases.len()));
        assert_free(&handle, "job");
    }
}

#[test(without_moves)]
fn permits_with_the_same_token_are_all_freed() {
    let cluster = Cluster::start(1);
    let permit = LockRequest { limit: 3, token: Some(b"worker".to_vec()), ..job() };
    let handles = [(); 3].map(|()| connect(&cluster));
    let _leases = handles.each_ref().map(|handle| handle.lock(&permit).expect("room"));

    assert_eq!(force_any_token(&connect(&cluster)), Ok(3));
    assert_free(&handles[0], "job");
}

#[test]
fn a_key_that_may_be_data_is_spared() {
    let cluster = Cluster::start(3);
    let handle = connect(&cluster);
    let assert_spared = || {
        let error = handle.force_unlock(b"job").expect_err("it may be data");
        assert!(error.status == Status::Config && error.message.ends_with("use any_token"), "{error}");
        assert_eq!(cluster.holding("job"), 3);
        assert_eq!(force_any_token(&handle), Ok(1));
    };

    for value in [r#"{"total":120}"#, "", "5f0c1c0e6c1b4f0f9a3d7e52b8a4c611"] {
        set_everywhere(&cluster, value);
        assert_spared();
    }
    // No release makes version 7 UUIDs, so they are data even if they expire.
    for node in cluster.iter() {
        assert_eq!(node.cli(&["SET", "job", "019b7c1c0e6c7f0f9a3d7e52b8a4c611", "PX", "600000"]), "OK");
    }
    assert_spared();
    let _chosen = take(&handle, &LockRequest { token: Some(vec![b'x'; 256]), ..job() }, 1);
    assert!(wait_for(SOON, || cluster.holding("job") == 3));
    assert_spared();
}

#[test]
fn with_any_token_every_string_counts_as_a_lock_unless_it_is_too_long() {
    let cluster = Cluster::start(3);
    let handle = connect(&cluster);
    for value in ["another library's token", "", &"x".repeat(256)] {
        set_everywhere(&cluster, value);
        assert_eq!(force_any_token(&handle), Ok(1), "{value}");
        assert_eq!(cluster.holding("job"), 0);
    }

    set_everywhere(&cluster, &"x".repeat(257));
    assert_fails(&handle, Status::Config, "its value has more than 256 bytes; held on nodes 1,2,3");
    set_everywhere(&cluster, "redlock-shared");
    assert_fails(&handle, Status::Unknown, "lists no readers");
    assert_eq!(cluster.holding("job"), 3);
}

#[test(with_moves)]
fn the_next_waiter_gets_the_lock_at_once_with_a_larger_fencing_token() {
    let cluster = Cluster::start(3);
    let [holder, waiter, operator] = [(); 3].map(|()| connect(&cluster));
    let fenced = LockRequest { fence: true, wait_ms: 20_000, ..job() };

    for caller in [&operator, &waiter, &holder] {
        let stuck = holder.lock(&fenced).expect("a free lock");
        thread::scope(|scope| {
            let waiting = scope.spawn(|| waiter.lock(&fenced));
            await_waiters(&waiter, 1);
            assert_eq!(caller.force_unlock(b"job"), Ok(1));

            let freed = Instant::now();
            let next = waiting.join().expect("no panic").expect("the lock");
            assert!(!IS_TIME_VIRTUAL || freed.elapsed() < Duration::from_millis(100), "{:?}", freed.elapsed());
            assert!(next.fence() > stuck.fence());
            next.unlock().expect("the successor has kept its lock");
        });
    }
}

/// Not while slots move, because a holder restores its key on the new master as after a failover (docs/limits.md).
#[test]
fn a_living_holder_is_told_and_does_not_restore_its_key() {
    let cluster = Cluster::start(3);
    let holder = connect(&cluster);
    let operator = connect(&cluster);
    let lease = holder.lock(&LockRequest { auto_extend: true, ttl_ms: 9_000, ..job() }).expect("a free lock");

    assert_eq!(operator.force_unlock(b"job"), Ok(1));
    assert!(wait_for(Duration::from_secs(2), || lease.state() == LeaseState::Lost));

    thread::sleep(Duration::from_secs(4));
    assert_eq!(cluster.holding("job"), 0);
}

#[test]
fn a_key_on_a_minority_stays_and_is_an_error_if_it_blocks_the_lock() {
    let cluster = Cluster::start(3);
    let handle = connect(&cluster);
    cluster[0].cli(&["SET", "job", "an attempt"]);
    assert_eq!(force_any_token(&handle), Ok(0));

    cluster[1].cli(&["SET", "job", "another attempt"]);
    assert_fails(&handle, Status::Unknown, "by its owner token; held on nodes 1,2");

    cluster[1].kill();
    assert_fails(&handle, Status::Unknown, "by its owner token; held on node 1; node 2: ");
    assert!(cluster[0].get("job").is_some());
}

#[test]
fn a_quorum_is_enough_and_fewer_nodes_are_an_error() {
    let cluster = Cluster::start(3);
    let handle = connect(&cluster);
    set_everywhere(&cluster, "stuck");
    cluster[2].stop();
    assert_eq!(force_any_token(&handle), Ok(1));
    cluster[2].cont();
    assert_gone(&cluster, "job");

    set_everywhere(&cluster, "stuck again");
    cluster[1].kill();
    cluster[2].kill();
    assert_fails(&handle, Status::NoQuorum, "nothing was removed, because too few nodes confirmed who holds");
    assert!(cluster[0].get("job").is_some());
}

/// Lets the key with the value `stuck` be deleted and the reply be lost. The key gets the value `next` during the outage.
fn force_with_lost_reply(stuck: &str, next: &str, retry_ms: u64) -> Result<usize, Status> {
    let cluster = Cluster::start(1);
    let proxy = Proxy::to(cluster[0].port());
    let operator = connect_with(&[proxy.url()], &options());
    set_everywhere(&cluster, stuck);
    proxy.delay_to_client(if IS_TIME_VIRTUAL { 80 } else { 2_000 });

    let result = thread::scope(|scope| {
        let call = scope.spawn(|| operator.force_unlock_with(b"job", Force { any_token: true, retry_ms }));
        assert!(wait_for(SOON, || cluster.holding("job") == 0));
        set_everywhere(&cluster, next);
        proxy.refuse_new(true);
        proxy.reset_all();
        proxy.delay_to_client(0);
        thread::sleep(Duration::from_millis(100));
        proxy.refuse_new(false);
        call.join().expect("no panic")
    });

    assert!(wait_for(SOON, || up_count(&operator) == 1 && pending_releases(&operator) == 0));
    assert_eq!(cluster[0].get("job").as_deref(), Some(next.as_bytes()));
    result.map(|removed| removed.len()).map_err(|error| error.status)
}

#[test(without_moves)]
fn a_release_that_is_repeated_in_the_background_spares_the_successor() {
    assert_eq!(force_with_lost_reply("stuck", "successor", 0), Err(Status::NoQuorum));
}

#[test(without_moves)]
fn a_call_that_outlasts_an_outage_spares_the_successor() {
    assert_eq!(force_with_lost_reply("stuck", "successor", 20_000), Ok(1));
}

#[test(without_moves)]
fn a_call_that_outlasts_an_outage_spares_the_next_minimum_hold_time() {
    let resting = str::from_utf8(RESTING).expect("text");
    assert_eq!(force_with_lost_reply(resting, resting, 20_000), Err(Status::Unknown));
}

#[test]
fn a_minimum_hold_time_that_begins_while_a_node_delays_the_inspection_is_spared() {
    let cluster = Cluster::start(3);
    // The holder's node timeout is added to its minimum hold time, which must end before the operator's timeout.
    let holder = connect_with(&cluster.urls(), &short_options(1_000, 20_000));
    let operator = connect_with(&cluster.urls(), &short_options(6_000, 20_000));
    holder.lock(&LockRequest { min_hold_ms: 2_000, ..job() }).expect("a free lock").unlock().expect("a release");
    cluster[2].stop();

    thread::scope(|scope| {
        let call = scope.spawn(|| operator.force_unlock(b"job"));
        let next = holder.lock(&LockRequest { wait_ms: 20_000, ..scheduled_job() }).expect("the lock");
        next.unlock().expect("a release");
        assert_eq!(call.join().expect("no panic"), Ok(0));
    });
    cluster[2].cont();
    assert_eq!(cluster[0].get("job").as_deref(), Some(RESTING));
}
