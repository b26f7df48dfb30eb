//! Forced unlocks that need more than the model of a server offers. `behaviour/forced_unlock.rs` has the others.

use crate::locking::*;
use redlock::core::report::Status;
use redlock::engine::{Lease, LockRequest};
use support::{Cluster, Node, Sentinel};

#[test]
fn a_key_of_another_type_is_an_error_and_stays() {
    let cluster = Cluster::start(1);
    cluster[0].cli(&["HSET", "cart", "apples", "3"]);

    let error = connect(&cluster).force_unlock(b"cart").expect_err("it is no lock");
    assert!(error.status == Status::Config && error.message.contains("WRONGTYPE"), "{error}");
    assert_eq!(cluster[0].cli(&["HGET", "cart", "apples"]), "3");
}

#[test]
fn readers_beyond_those_that_an_inspection_lists_are_reported() {
    let cluster = Cluster::start(1);
    let holder = connect(&cluster);
    let operator = connect(&cluster);
    let reader = LockRequest { shared: true, ..request("catalog", 0) };
    let read = |count: usize| -> Vec<Lease> { (0..count).map(|_| holder.lock(&reader).expect("no writer")).collect() };

    let _too_many = read(503);
    let error = operator.force_unlock(b"catalog").expect_err("three remain");
    assert!(error.status == Status::Unknown && error.message.contains("removed 500 holders and left 3,"), "{error}");

    let _just_enough = read(497);
    assert_eq!(operator.force_unlock(b"catalog"), Ok(500));
    assert_eq!(cluster.holding("catalog"), 0);
}

#[test]
fn a_user_who_may_not_list_holders_frees_exclusive_locks_and_is_told_of_permits() {
    let cluster = Cluster::start(1);
    cluster[0].cli(&["ACL", "SETUSER", "default", "-time"]);
    let handle = connect(&cluster);
    for more_resources in [vec![], vec![b"other".to_vec()]] {
        let _lease = handle.lock(&LockRequest { more_resources, ..request("job", 0) }).expect("a free lock");
        assert_eq!(handle.force_unlock(b"job"), Ok(1));
        assert_eq!(handle.force_unlock(b"job"), Ok(0));
    }

    let _permits = [(); 2].map(|()| handle.lock(&LockRequest { limit: 2, ..request("job", 0) }).expect("room"));
    cluster[0].cli(&["DEL", "job"]);
    assert_eq!(handle.force_unlock(b"job").expect_err("the second permit is held").status, Status::Config);
}

#[test]
fn the_smallest_user_frees_a_plain_lock_and_is_told_of_permits() {
    // The second key pattern hides the further permits, so that user cannot tell that a name is free.
    for (keys, for_free_name) in [("~*", Ok(0)), ("~job", Err(Status::Config))] {
        let cluster = Cluster::start(1);
        let user = format!("ACL SETUSER least on >pw {keys} +set +eval +get +del +pttl +pexpire +getrange");
        cluster[0].cli(&user.split(' ').collect::<Vec<_>>());
        let holder = connect(&cluster);
        let operator = connect_with(&[cluster[0].url().replace("://", "://least:pw@")], &options());
        let force = || operator.force_unlock(b"job").map_err(|error| error.status);

        cluster[0].cli(&["SET", "job", "5f0c1c0e6c1b4f0f9a3d7e52b8a4c611@web-3:812"]);
        assert_eq!(force(), Ok(1));
        assert_eq!(force(), for_free_name);

        let _permits = [(); 3].map(|()| holder.lock(&LockRequest { limit: 3, ..request("job", 0) }).expect("room"));
        assert_eq!(force(), Err(Status::Config));
        assert_eq!(holder.force_unlock(b"job"), Ok(3));
    }
}

#[test]
fn all_permits_are_freed_through_a_sentinel_and_in_memory() {
    let master = Node::start(&[]);
    let sentinel = Sentinel::start(&master, "sentinel down-after-milliseconds main 30000");
    let permit = LockRequest { limit: 3, min_hold_ms: 50_000, ..request("job", 0) };

    for url in [format!("redis+sentinel://127.0.0.1:{}/main", sentinel.port()), "memory://per-process/forced".into()] {
        let [holder, operator] = [(); 2].map(|()| connect_with(std::slice::from_ref(&url), &options()));
        let leases = [(); 3].map(|()| holder.lock(&permit).expect("room"));
        for lease in &leases[1..] {
            lease.unlock().expect("a release");
        }

        assert_eq!(operator.force_unlock(b"job"), Ok(3), "{url}");
        assert_eq!(operator.inspect(b"job").expect("an answer").holders, []);
    }
}
