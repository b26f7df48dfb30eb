//! Signals during a call that waits only for the nodes. `tests/locks/signals.rs` sends real ones to calls that wait for a lock.

use std::thread;
use std::time::{Duration, Instant};

use crate::locking::*;
use crate::test;
use redlock::core::report::Status;
use redlock::engine::Options;
use redlock::net::sys;
use support::{Cluster, Proxy};

/// One thread polls and the other follows it. The replies come before a patient call would give up.
#[test]
fn a_signal_removes_only_the_added_time_of_a_release() {
    const SIGNAL_MS: u64 = 10;
    const PAUSE_MS: u64 = 900;
    let cluster = Cluster::start(1);
    let impatient_ms = SIGNAL_MS + NODE_TIMEOUT_MS + replica_allowance_ms(&cluster);
    for (options, expected, expected_ms) in [
        (Options::default(), Err(Status::NoQuorum), impatient_ms),
        (Options { interruptible: false, ..Options::default() }, Ok(()), PAUSE_MS),
        (short_options(3_000, 12_000), Ok(()), PAUSE_MS),
    ] {
        let proxy = Proxy::to(cluster[0].port());
        let handle = connect_with(&[proxy.url()], &options);
        let leases = ["a", "b"].map(|key| lock(&handle, key));
        proxy.hold_to_server();
        let begun = Instant::now();
        let threads = leases.map(|lease| thread::spawn(move || (lease.unlock(), begun.elapsed().as_millis() as u64)));
        // Later signals must not postpone the end.
        for _ in 0..PAUSE_MS / SIGNAL_MS {
            thread::sleep(Duration::from_millis(SIGNAL_MS));
            threads.iter().for_each(|thread| sys::raise(thread.thread().id()));
        }
        proxy.release();
        for (thread, key) in threads.into_iter().zip(["a", "b"]) {
            let (result, took_ms) = thread.join().expect("no panic");
            assert_eq!(result.map_err(|error| error.status), expected);
            assert!((expected_ms..expected_ms + 50).contains(&took_ms), "{expected:?} after {took_ms} ms");
            assert_gone(&cluster, key);
        }
    }
}
