//! Thousands of locks on one handle: the cost of each must not grow with their number.

use std::collections::{HashMap, VecDeque};
use std::thread;
use std::time::{Duration, Instant};

use crate::behaviour::{closing, event_loop, loss};
use crate::locking::*;
use redlock::core::report::Status;
use redlock::engine::{Error, Event, Lease, LeaseState, LockRequest, Redlock, Value, Work};
use support::{Cluster, SOON, library_threads, ran_in_own_process, wait_for};

/// Returns the results of so many submitted operations, which must succeed.
fn await_all(handle: &Redlock, count: usize) -> Vec<Value> {
    let mut values = Vec::new();
    event_loop::turn(handle, |event| {
        if let Event::Done { result, .. } = event {
            values.push(result.unwrap_or_else(|error| panic!("{error}")));
        }
        values.len() == count
    });
    values
}

/// When a node came back, each pending release was compared with every lease of the handle. With tens of thousands of
/// both, this took half a minute in a single call.
#[test]
#[ignore = "slow"]
fn owed_releases_leave_in_a_time_that_does_not_grow_with_the_square_of_the_leases() {
    const LOCKS: u64 = 20_000;
    /// The nodes answer so many requests within their timeout, even on a busy machine.
    const BATCH: usize = 500;
    if ran_in_own_process() {
        return;
    }
    let cluster = Cluster::start(3);
    let handle = connect_with(&cluster.urls(), &short_options(NODE_TIMEOUT_MS, NODE_TIMEOUT_MS));
    let mut leases = Vec::new();
    while (leases.len() as u64) < LOCKS {
        for number in leases.len()..leases.len() + BATCH {
            let one = LockRequest { ttl_ms: 600_000, ..request(&format!("owed-{number}"), -1) };
            handle.submit_lock(&one).expect("valid");
        }
        leases.extend(await_all(&handle, BATCH).into_iter().map(|value| match value {
            Value::Lease(lease) => lease,
            other => panic!("{other:?}"),
        }));
    }
    cluster[0].stop();
    for batch in leases.chunks(BATCH) {
        batch.iter().for_each(|lease| lease.submit_unlock(1).expect("held"));
        await_all(&handle, BATCH);
    }
    assert!(wait_for(SOON, || pending_releases(&handle) == LOCKS), "all releases on node 1 are pending");
    let begun = cpu_time(libc::CLOCK_PROCESS_CPUTIME_ID);
    cluster[0].cont();
    let is_paid = || pending_releases(&handle) == 0 && cluster[0].cli(&["DBSIZE"]).trim() == "0";
    assert!(wait_for(3 * SOON, is_paid), "{} are owed still", pending_releases(&handle));
    let used = cpu_time(libc::CLOCK_PROCESS_CPUTIME_ID) - begun;
    assert!(used < Duration::from_secs(8), "{used:?}");
}

#[test]
#[ignore = "slow"]
fn a_close_warns_also_of_the_releases_beyond_its_limit() {
    let cluster = Cluster::start(1);
    let handle = connect_with(&cluster.urls(), &options());
    let mut leases = Vec::new();
    while leases.len() < 70_000 {
        for number in leases.len()..leases.len() + 500 {
            handle.submit_lock(&LockRequest { ttl_ms: 600_000, ..request(&number.to_string(), -1) }).expect("valid");
        }
        leases.extend(await_all(&handle, 500));
    }
    cluster[0].kill();
    assert_eq!(handle.close(true, 2_000).expect_err("the server is gone").status, Status::Unknown);
    assert_eq!(closing::warnings(&handle), ["70000 locks may stay taken: too few nodes have confirmed the release"]);
}

#[test]
#[ignore = "slow"]
fn ten_thousand_operations_in_flight_complete_exactly_once_each() {
    const LOCKS: u64 = 10_000;
    /// If all locks were granted in one turn and ended together, their requests would exceed a connection's limit.
    const ENDING_MAX: u64 = 4_000;
    let cluster = Cluster::start(3);
    // The last request waits for all others.
    let handle = connect_with(&cluster.urls(), &short_options(TTL_MS, TTL_MS));
    for tag in 1..=LOCKS {
        // Every tenth operation requests the same resource as another one.
        event_loop::submit(&handle, &format!("flight-{}", tag - u64::from(tag % 10 == 0)), tag, -1);
    }
    let mut seen: HashMap<(u64, Work), u32> = HashMap::new();
    let mut held = VecDeque::new();
    let (mut ending, mut ended) = (0, 0);
    let begun = Instant::now();
    event_loop::turn(&handle, |event| {
        let Event::Done { tag, work, result } = event else { return false };
        *seen.entry((tag, work)).or_default() += 1;
        // A release may overtake the extension that was submitted before it: that extension is then lost or successful.
        let is_overtaken = |error: &Error| work == Work::Extend && error.status == Status::Lost;
        let result = result.or_else(|error| if is_overtaken(&error) { Ok(Value::Nothing) } else { Err(error) });
        match result.unwrap_or_else(|error| panic!("{tag} {work:?}: {error}")) {
            Value::Lease(lease) => held.push_back((tag, lease)),
            _ => ended += u64::from(work == Work::Unlock),
        }
        while ending < ended + ENDING_MAX
            && let Some((tag, lease)) = held.pop_front()
        {
            lease.submit_extend(2 * TTL_MS, tag).expect("held");
            lease.submit_unlock(tag).expect("held");
            ending += 1;
        }
        ended == LOCKS
    });
    println!("{LOCKS} locks, extensions and releases in {:?}", begun.elapsed());
    assert_eq!(seen.len() as u64, 3 * LOCKS);
    assert!(seen.values().all(|&count| count == 1));
    for _ in 0..10 {
        handle.process().expect("live");
        while let Some(event) = handle.next_event().expect("live") {
            assert!(!matches!(event, Event::Done { .. } | Event::Lost { .. }), "{event:?}");
        }
        thread::sleep(Duration::from_millis(10));
    }
    assert!(wait_for(SOON, || cluster.iter().all(|node| node.cli(&["DBSIZE"]) == "0")));
}

/// The CPU time of this thread or process, which does not depend on the load of the machine.
fn cpu_time(clock: libc::clockid_t) -> Duration {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the clock exists, the result is ours.
    assert_eq!(unsafe { libc::clock_gettime(clock, &mut time) }, 0);
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// The cost of releasing a lease must not grow with the number of operations in progress.
#[test]
#[ignore = "slow"]
fn a_release_amid_fifty_thousand_waiters_costs_what_it_costs_alone() {
    let cluster = Cluster::start(1);
    let handle = connect(&cluster);
    let releases = || {
        (1..=300).for_each(|tag| event_loop::submit(&handle, &format!("watched-{tag}"), tag, 0));
        let leases: Vec<Lease> = (1..=300).map(|_| event_loop::next_lease(&handle).1).collect();
        let begun = cpu_time(libc::CLOCK_THREAD_CPUTIME_ID);
        leases.iter().for_each(|lease| lease.unlock().expect("ours"));
        cpu_time(libc::CLOCK_THREAD_CPUTIME_ID) - begun
    };
    let alone = releases();
    let held = lock(&handle, "held");
    (0..50_000).for_each(|tag| event_loop::submit(&handle, "held", tag, -1));
    let amid = releases();
    println!("300 releases alone {alone:?}, amid waiters {amid:?}");
    assert!(amid < 10 * alone, "{amid:?} instead of {alone:?}");
    // Hardly any of them sends a request in vain because the previous one has ended. Only the 300 that have reused the
    // slots of earlier operations end out of order, and each of those may ask with two commands.
    let asked = || calls(&cluster[0], "set") + calls(&cluster[0], "pttl");
    let before = asked();
    handle.end();
    assert!(wait_for(SOON, || cluster[0].client_list().is_empty()));
    println!("{} questions at the end", asked() - before);
    assert!(asked() - before <= 2 * 300, "{} questions", asked() - before);
    drop(held);
}

/// The table of operations never shrinks, so a search through it for each lease would take longer after any busy moment.
#[test]
#[ignore = "slow"]
fn restoring_leases_amid_twenty_thousand_waiters_costs_what_it_costs_alone() {
    const LEASES: u64 = 2_000;
    if ran_in_own_process() {
        return;
    }
    let cluster = Cluster::start(1);
    let handle = connect_with(&cluster.urls(), &short_options(TTL_MS, TTL_MS));
    for number in 0..LEASES {
        let one = LockRequest { ttl_ms: 600_000, ..request(&format!("kept-{number}"), 0) };
        handle.submit_lock(&one).expect("valid");
    }
    let leases = await_all(&handle, LEASES as usize);
    let restoration = || {
        cluster[0].kill();
        cluster[0].restart();
        let begun = cpu_time(libc::CLOCK_PROCESS_CPUTIME_ID);
        assert!(wait_for(SOON, || {
            handle.process().expect("live");
            cluster[0].cli(&["DBSIZE"]) == LEASES.to_string()
        }));
        cpu_time(libc::CLOCK_PROCESS_CPUTIME_ID) - begun
    };
    let alone = restoration();
    (0..20_000).for_each(|tag| event_loop::submit(&handle, "kept-0", tag, -1));
    let amid = restoration();
    println!("{LEASES} leases alone {alone:?}, amid waiters {amid:?}");
    assert!(amid < 5 * alone, "{amid:?} instead of {alone:?}");
    drop(leases);
}

#[test]
#[ignore = "slow"]
fn two_thousand_leases_extend_themselves_by_one_thread() {
    if ran_in_own_process() {
        return;
    }
    let cluster = Cluster::start(3);
    let handle = &connect(&cluster);
    // Twenty threads share the round trips.
    let leases: Vec<Lease> = thread::scope(|scope| {
        let take = move |i| handle.lock(&loss::auto(&format!("many-{i}"), 9_000)).expect("free");
        let threads: Vec<_> =
            (0..20).map(|first| scope.spawn(move || Vec::from_iter((first..2_000).step_by(20).map(take)))).collect();
        threads.into_iter().flat_map(|thread| thread.join().expect("no panic")).collect()
    });
    assert!(wait_for(SOON, || library_threads() == 1), "{} drivers", library_threads());
    let extended = handle.stats().expect("live").extended;
    let begun = Instant::now();
    let deadlines: Vec<u64> = leases.iter().map(Lease::valid_until_ns).collect();
    // One extension moves the deadline by a third of the TTL, so this takes two, unless the first one is very late.
    let has_moved = |(lease, before): (&Lease, &u64)| lease.valid_until_ns() > before + 5_000_000_000;
    while !leases.iter().zip(&deadlines).all(has_moved) {
        assert!(begun.elapsed() < SOON, "not all leases are extended");
        thread::sleep(Duration::from_millis(100));
        // In the meantime the handle works for other callers.
        lock(handle, "another").unlock().expect("ours");
    }
    assert!(leases.iter().all(|lease| lease.state() == LeaseState::Held));
    let more = handle.stats().expect("live").extended - extended;
    let passed = begun.elapsed();
    // A lease is extended when a third of its TTL has passed.
    assert!(more <= 2_000 * (passed.as_secs() / 3 + 2), "{more} extensions in {passed:?}");
    thread::scope(|scope| {
        for part in leases.chunks(100) {
            scope.spawn(move || part.iter().for_each(|lease| lease.unlock().expect("ours")));
        }
    });
    assert!(wait_for(SOON, || cluster.iter().all(|node| node.cli(&["DBSIZE"]) == "0")));
    handle.end();
    assert!(wait_for(SOON, || library_threads() == 0), "{} drivers", library_threads());
}
