//! Which clients check between their connection attempts whether a server is back, and how often.

use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use modelled::core::report::Status;
use modelled::engine::{Lease, LeaseState, LockRequest, Options, Redlock};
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

/// The commands that make a server refuse a client and accept it again: by its login, and by its permissions.
const SET_UPS: [[[&str; 4]; 2]; 2] = [
    [["CONFIG", "SET", "requirepass", "unknown"], ["CONFIG", "SET", "requirepass", ""]],
    [["ACL", "SETUSER", "default", "resetkeys"], ["ACL", "SETUSER", "default", "allkeys"]],
];

/// A holder waits for a second lock while its server restarts. The new server refuses it for `set_up`. The restart comes just
/// after a regular attempt, so only a port check can meet the first 870 ms. Returns how the wait ends, and how long after the
/// restart.
fn wait_across_a_restart([refuse, accept]: [[&str; 4]; 2], set_up: Duration) -> (Result<(), Status>, Duration) {
    let cluster = Cluster::start(1);
    let handle = Redlock::new(&cluster.urls(), &Options::default()).expect("valid URLs");
    let _held = handle.lock(&LockRequest { ttl_ms: 20_000, auto_extend: true, ..request("job") }).expect("a lock");
    cluster[0].kill();
    let waiter = thread::spawn({
        let handle = handle.clone();
        move || {
            let result = handle.lock(&LockRequest { wait_ms: 15_000, ..request("next job") });
            (result.map(drop).map_err(|error| error.status), Instant::now())
        }
    });
    // The pauses double from 10 ms, so there are attempts after 1.27 s, 2.27 s and 3.27 s.
    sleep(Duration::from_millis(2_400));
    servers::start(cluster[0].port().into());
    cluster[0].cli(&refuse);
    let restarted = Instant::now();
    sleep(set_up);
    assert!(cluster[0].cli(&["INFO", "commandstats"]).contains("cmdstat_hello"), "a port check has tried to log in");
    cluster[0].cli(&accept);
    let (result, ended) = waiter.join().expect("no panic");
    (result, ended - restarted)
}

#[test]
fn a_refusal_that_a_check_brings_forward_ends_no_wait() {
    for commands in SET_UPS {
        explore(5, move || assert_eq!(wait_across_a_restart(commands, Duration::from_millis(500)).0, Ok(())));
    }
}

#[test]
fn a_refusal_that_lasts_ends_a_wait_at_the_next_regular_attempt() {
    for commands in SET_UPS {
        explore(5, move || {
            let (result, took) = wait_across_a_restart(commands, Duration::from_secs(5));
            assert_eq!(result, Err(Status::Config));
            // The call notices the result of that attempt at its next retry, within 300 ms.
            assert!((850..1_200).contains(&took.as_millis()), "{took:?}");
        });
    }
}

#[test]
fn a_holder_keeps_its_lock_if_its_user_is_created_late() {
    for refusal_ms in [1_000, 1_300, 1_600, 1_900] {
        explore(5, move || {
            let cluster = Cluster::start(1);
            let handle = Redlock::new(&cluster.urls(), &Options::default()).expect("valid URLs");
            let lease = handle.lock(&LockRequest { ttl_ms: 60_000, auto_extend: true, ..request("job") });
            let lease = lease.expect("a lock");
            let [refuse, accept] = SET_UPS[0];

            cluster[0].kill();
            sleep(Duration::from_millis(2_400));
            servers::start_empty(cluster[0].port().into());
            cluster[0].cli(&refuse);
            sleep(Duration::from_millis(refusal_ms));
            cluster[0].cli(&accept);

            sleep(Duration::from_millis(650));
            assert_eq!((lease.state(), cluster.holding("job")), (LeaseState::Held, 1));
        });
    }
}

#[test]
fn a_refused_login_stays_a_configuration_error_while_a_holder_repeats_it() {
    explore(5, || {
        let cluster = Cluster::start(1);
        let handle = Redlock::new(&cluster.urls(), &Options::default()).expect("valid URLs");
        let _lease = handle.lock(&LockRequest { ttl_ms: 60_000, auto_extend: true, ..request("job") }).expect("a lock");
        cluster[0].kill();
        servers::start(cluster[0].port().into());
        cluster[0].cli(&SET_UPS[0][0]);
        sleep(Duration::from_secs(3));

        for _ in 0..20 {
            sleep(Duration::from_millis(170));
            let result = handle.lock(&LockRequest { wait_ms: 0, ..request("next job") });
            assert_eq!(result.map(drop).map_err(|error| error.status), Err(Status::Config));
        }
    });
}

#[test]
fn a_holder_also_checks_with_a_fixed_ttl_or_several_servers() {
    for (node_count, auto_extend) in [(1, false), (3, true)] {
        explore(5, move || {
            let _held = in_an_outage(node_count, auto_extend);
            let count = connects_in_a_second() / node_count as u64;
            assert!((18..=22).contains(&count), "{count}");
        });
    }
}

#[test]
fn a_holder_that_keeps_its_quorum_only_backs_off() {
    explore(5, || {
        let cluster = Cluster::start(3);
        let handle = Redlock::new(&cluster.urls(), &Options::default()).expect("valid URLs");
        let _lease = handle.lock(&LockRequest { auto_extend: true, ..request("job") }).expect("a lock");
        sleep(Duration::from_millis(100));
        cluster[0].kill();
        sleep(Duration::from_secs(3));
        assert!(connects_in_a_second() <= 1);
    });
}
