//! After many cycles, the process has as many descriptors, threads and bytes as before. Each test has its own process,
//! because other tests would open descriptors at the same time.

use crate::behaviour::loss;
use crate::locking::*;
use redlock::core::report::Status;
use redlock::engine::{LockRequest, Redlock};
use support::{Cluster, SOON, ran_in_own_process, wait_for};

fn threads() -> usize {
    std::fs::read_dir("/proc/self/task").expect("procfs").count()
}

/// Performs each operation of a handle once: success, contention, extension, refusal, queries, releases by token.
fn cycle(handle: &Redlock, turn: usize) {
    let key = format!("leak-{}", turn % 17);
    let lease = lock(handle, &key);
    match turn % 8 {
        0 => lease.extend(TTL_MS).expect("ours"),
        1 => {
            let error = handle.lock(&LockRequest { report_remaining: true, ..request(&key, 0) }).expect_err("held");
            assert_eq!(error.status, Status::NotAcquired);
        }
        2 => assert!(handle.inspect(key.as_bytes()).expect("answered").holder.is_some()),
        3 => {
            handle.unlock_token(key.as_bytes(), lease.token()).expect("ours");
            return;
        }
        4 => assert_eq!(handle.lock(&request(&key, 1)).expect_err("held").status, Status::NotAcquired),
        _ => {}
    }
    lease.unlock().expect("ours");
}

#[test]
fn many_cycles_leave_nothing_behind() {
    if ran_in_own_process() {
        return;
    }
    let default = if support::is_thorough() { 20_000 } else { 4_000 };
    let cycles = std::env::var("REDLOCK_TEST_CYCLES").map_or(default, |cycles| cycles.parse().expect("a number"));
    let cluster = Cluster::start(3);
    let own_threads = threads();
    // The library ends its threads when it has finished its releases.
    let descriptors = || {
        assert!(wait_for(SOON, || threads() == own_threads), "a background thread stays");
        support::open_descriptors()
    };
    let handle = connect(&cluster);
    (0..500).for_each(|turn| cycle(&handle, turn));
    // A slow node can make any release start the background thread, whose descriptor then stays with the handle.
    handle.lock(&loss::auto("first", TTL_MS)).expect("free").unlock().expect("ours");
    let (counted, resident) = (descriptors(), resident_bytes());
    (0..cycles).for_each(|turn| cycle(&handle, turn));
    assert_eq!(descriptors(), counted);
    assert!(resident_bytes() < resident + (2 << 20), "{} kB more", (resident_bytes() - resident) >> 10);
    assert_eq!(pending_releases(&handle), 0);

    // Also creates and drops handles.
    for _ in 0..50 {
        let handle = connect(&cluster);
        cycle(&handle, 0);
        handle.end();
    }
    for _ in 0..50 {
        cycle(&connect(&cluster), 0);
    }
    assert_eq!(descriptors(), counted);
    assert!(resident_bytes() < resident + (4 << 20), "{} kB more", (resident_bytes() - resident) >> 10);
    for node in cluster.iter() {
        assert!(wait_for(SOON, || node.client_list().len() == 1));
    }
}

#[test]
fn a_thread_that_leads_for_ever_keeps_nothing_of_those_who_came_and_went() {
    if ran_in_own_process() {
        return;
    }
    let cluster = Cluster::start(1);
    let handle: Redlock = connect(&cluster);
    let round = |count: usize| {
        for i in 0..count {
            let lease = handle.lock(&loss::auto(&format!("drop-{}", i % 50), TTL_MS)).expect("free");
            if i % 2 == 0 {
                let _ = lease.wait_lost(0, None);
            }
            lease.unlock().expect("ours");
        }
    };
    round(500);
    let before = resident_bytes();
    round(5_000);
    let after = resident_bytes();
    assert!(after < before + (1 << 19), "{} kB more", (after - before) >> 10);
    handle.end();
}
