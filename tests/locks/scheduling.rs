//! Threads that spin or have a low priority. Virtual time would stand still while a thread spins.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::locking::*;
use redlock::core::report::Status;
use redlock::engine::{LockRequest, Options};
use support::{Cluster, SOON, wait_for};

/// A poller must name a successor, even if the successor's own wait is cancelled at that moment.
#[test]
fn cancellations_never_leave_the_others_without_a_reader() {
    let cluster = Cluster::start(3);
    let handle = connect(&cluster);
    let lease = lock(&handle, "handover");
    let end = Instant::now() + Duration::from_secs(3);
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        let stop = OnDrop(|| is_over.store(true, Ordering::SeqCst));
        let waiters = [1, 2, 3, 4, 5, 6, 7, 8].map(|tag| {
            let (handle, is_over) = (&handle, &is_over);
            scope.spawn(move || {
                while !is_over.load(Ordering::SeqCst) {
                    let result = handle.lock(&LockRequest { tag, ..request("handover", ENDLESS_MS) });
                    assert_eq!(result.expect_err("held all the time").status, Status::Cancelled);
                }
            })
        });
        let busy = scope.spawn(|| {
            while Instant::now() < end {
                at_the_speed_of_the_others(|| lock(&handle, "busy").unlock().expect("nobody else's"));
            }
        });
        let mut tag = 0;
        while !busy.is_finished() {
            tag = tag % 8 + 1;
            handle.cancel(tag).expect("a tag");
            handle.cancel(tag % 8 + 1).expect("a tag");
        }
        drop(stop);
        while !waiters.iter().all(|waiter| waiter.is_finished()) {
            (1..=8).for_each(|tag| _ = handle.cancel(tag).expect("a tag"));
            thread::sleep(Duration::from_millis(5));
        }
        busy.join().expect("the other threads got their locks");
    });
    lease.unlock().expect("ours");
}

/// The thread that extends leases inherits the priority of the one that starts it.
#[test]
fn a_caller_with_a_low_priority_slows_nobody_down() {
    if cfg!(posix_only) {
        // POSIX knows no priority of a thread.
        return;
    }
    if redlock::net::sys::niceness() >= 19 {
        return;
    }
    let cluster = Cluster::start(3);
    let handle = connect(&cluster);
    let extending = |key: &str| handle.lock(&LockRequest { auto_extend: true, ..request(key, 0) }).expect("free");
    let _slow = thread::scope(|scope| {
        let lock = || {
            // SAFETY: 0 is the current thread.
            unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, 19) };
            extending("slow")
        };
        scope.spawn(lock).join().expect("no panic")
    });
    assert!(wait_for(SOON, is_any_driver_slow));
    let _usual = extending("usual");
    assert!(wait_for(SOON, || !is_any_driver_slow()));
}

/// Whether a thread that extends leases has the lowest priority.
fn is_any_driver_slow() -> bool {
    let tasks = std::fs::read_dir("/proc/self/task").expect("procfs");
    let mut stats = tasks.filter_map(|task| std::fs::read_to_string(task.ok()?.path().join("stat")).ok());
    // The nice value is the 17th field after the name (proc(5)).
    stats.any(|stat| stat.contains("(redlock-driver)") && stat.split(' ').nth(18) == Some("19"))
}

#[test]
fn a_handle_that_spins_locks_on_a_single_node() {
    let cluster = Cluster::start(1);
    let handle = connect_with(&cluster.urls(), &Options { spin_us: 100, ..options() });
    let lease = lock(&handle, "single");
    assert_eq!(lease.node_count_held(), 1);
    assert_eq!(handle.lock(&request("single", 0)).expect_err("held").status, Status::NotAcquired);
    lease.unlock().expect("released");
}
