//! A holder whose server comes back before its user has all permissions, or with fewer permissions for good.

use std::thread::{self, sleep};
use std::time::Duration;

use modelled::core::report::Status;
use modelled::engine::{Lease, LockRequest, Options, Redlock};
use modelled::explore::explore;
use modelled::fixture::{Cluster, Node};
use modelled::servers;

use crate::request;

/// Long enough for a port check, but not for the next regular attempt.
const MOMENT: Duration = Duration::from_millis(150);
/// Long enough for a regular attempt.
const BACK_OFF: Duration = Duration::from_millis(1_500);

fn hold(node: &Node) -> (Redlock, Lease) {
    let handle = Redlock::new(&[node.url()], &Options::default()).expect("a valid URL");
    let lease = handle.lock(&LockRequest { ttl_ms: 90_000, auto_extend: true, ..request("job") }).expect("a lock");
    assert!(!lease.wait_lost(100, None).expect("a wait"));
    (handle, lease)
}

fn set_user(node: &Node, rule: &str) {
    node.cli(&["ACL", "SETUSER", "default", rule]);
}

/// Restarts the server with this ACL rule, 870 ms before the holder's next regular attempt.
fn restart(node: &Node, start: fn(usize), rule: &str) {
    node.kill();
    sleep(Duration::from_millis(2_400));
    start(node.port().into());
    set_user(node, rule);
}

/// Restarts the server with an ACL rule that lasts for `set_up`, and lets the holder connect.
fn restart_with_late_permissions(node: &Node, start: fn(usize), rule: &str, set_up: Duration) {
    restart(node, start, rule);
    sleep(set_up);
    set_user(node, "+@all");
    sleep(BACK_OFF);
}

/// Lets the holder log in early, and then gives it all permissions. Returns the server's connections.
fn log_in_early(node: &Node) -> Vec<String> {
    restart(node, servers::start_empty, "-client|tracking");
    sleep(MOMENT);
    set_user(node, "+@all");
    assert!(node.get("job").is_some());
    node.client_list()
}

fn hang_until_second_handshake(node: &Node) {
    node.stop();
    sleep(Duration::from_millis(800));
}

fn reconnect(node: &Node) {
    assert_eq!(node.cli(&["CLIENT", "KILL", "TYPE", "normal"]), "1");
    sleep(BACK_OFF);
}

fn calls(node: &Node, command: &str) -> u64 {
    let stats = node.cli(&["INFO", "commandstats"]);
    let count = stats.lines().find_map(|line| line.strip_prefix(&format!("cmdstat_{command}:calls=")));
    count.map_or(0, |count| count.trim_end_matches(',').parse().expect("a number"))
}

fn assert_held_and_watched(node: &Node, lease: &Lease) {
    assert!(!lease.wait_lost(100, None).expect("a wait"), "the lease is lost");
    assert_eq!(node.cli(&["DEL", "job"]), "1", "the key is missing");
    assert!(lease.wait_lost(10, None).expect("a wait"), "the deletion went unnoticed");
}

#[test]
fn a_port_check_before_the_permissions_costs_neither_the_key_nor_notifications() {
    for rule in ["-@all", "-info", "-client|tracking"] {
        explore(5, move || {
            let node = &Cluster::start(1)[0];
            let (_handle, lease) = hold(node);
            for _ in 0..5 {
                restart_with_late_permissions(node, servers::start_empty, rule, MOMENT);
                assert_eq!(calls(node, "hello"), 2, "{rule}: one early login, and one regular attempt");
            }
            assert_held_and_watched(node, &lease);
        });
    }
}

#[test]
fn the_second_handshake_needs_no_new_connection() {
    explore(5, || {
        let node = &Cluster::start(1)[0];
        let (_handle, lease) = hold(node);
        let connections = log_in_early(node);
        assert_eq!(connections.len(), 1);
        sleep(BACK_OFF);
        assert_eq!(node.client_list(), connections);
        assert_held_and_watched(node, &lease);
    });
}

#[test]
fn commands_that_a_regular_attempt_was_refused_return_with_the_next_connection() {
    for rule in ["-@all", "-client|tracking"] {
        explore(5, move || {
            let node = &Cluster::start(1)[0];
            let (_handle, lease) = hold(node);
            restart_with_late_permissions(node, servers::start, rule, BACK_OFF);
            lease.extend(90_000).expect("still ours");
            reconnect(node);
            lease.extend(90_000).expect("still ours");
            assert_held_and_watched(node, &lease);
        });
    }
}

#[test]
fn a_holder_that_was_left_without_info_restores_its_key_after_the_next_restart() {
    explore(5, || {
        let node = &Cluster::start(1)[0];
        let (_handle, lease) = hold(node);
        restart_with_late_permissions(node, servers::start, "-info", BACK_OFF);
        restart_with_late_permissions(node, servers::start_empty, "+@all", MOMENT);
        assert_held_and_watched(node, &lease);
    });
}

/// The server refuses the port check, and has settled by the next regular attempt.
#[test]
fn a_holder_that_late_permissions_have_kept_out_is_told_of_its_loss() {
    explore(5, || {
        let node = &Cluster::start(1)[0];
        let (_handle, lease) = hold(node);
        restart_with_late_permissions(node, servers::start, "-info", BACK_OFF);
        restart_with_late_permissions(node, servers::start_empty, "-@all", MOMENT);
        assert!(lease.wait_lost(100, None).expect("a wait"));
        assert_eq!(node.get("job"), None);
    });
}

#[test]
fn an_early_connection_that_has_lost_nothing_useful_is_kept() {
    for (before, after) in [("-info", "-info"), ("-client", "-client"), ("+@all", "-client|setinfo")] {
        explore(5, move || {
            let node = &Cluster::start(1)[0];
            set_user(node, before);
            let _held = hold(node);
            for _ in 0..3 {
                restart(node, servers::start, after);
                sleep(MOMENT);
                let logins = calls(node, "hello");
                assert_eq!(node.client_list().len(), 1, "{after}");
                sleep(BACK_OFF);
                assert_eq!(calls(node, "hello"), logins, "{after}");
            }
        });
    }
}

#[test]
fn a_missing_permission_that_locks_do_not_need_delays_no_restoration() {
    for rule in ["-info", "-client|tracking"] {
        explore(5, move || {
            let node = &Cluster::start(1)[0];
            let (_handle, lease) = hold(node);
            restart(node, servers::start_empty, rule);
            sleep(MOMENT);
            assert!(node.get("job").is_some(), "{rule}");
            sleep(BACK_OFF);
            lease.unlock().expect("still ours");
        });
    }
}

#[test]
fn no_call_fails_while_the_handshake_is_repeated() {
    explore(5, || {
        let node = &Cluster::start(1)[0];
        let (handle, lease) = hold(node);
        log_in_early(node);
        // The regular attempt falls due while this request is in flight.
        sleep(Duration::from_millis(500));
        node.stop();
        thread::scope(|scope| {
            scope.spawn(|| handle.lock(&request("other")).expect("free").unlock().expect("ours"));
            sleep(Duration::from_millis(500));
            node.cont();
        });
        sleep(MOMENT);
        assert_eq!((calls(node, "hello"), handle.stats().expect("open").attempts), (2, 2));
        assert_held_and_watched(node, &lease);
    });
}

#[test]
fn a_server_that_hangs_in_the_second_handshake_costs_no_connection() {
    explore(5, || {
        let node = &Cluster::start(1)[0];
        let (_handle, lease) = hold(node);
        let connections = log_in_early(node);
        hang_until_second_handshake(node);
        sleep(Duration::from_secs(5));
        node.cont();
        sleep(BACK_OFF);
        assert_eq!(node.client_list(), connections);
        assert_held_and_watched(node, &lease);
    });
}

#[test]
fn a_close_sends_its_releases_during_the_second_handshake() {
    explore(5, || {
        let node = &Cluster::start(1)[0];
        let (handle, _lease) = hold(node);
        log_in_early(node);
        hang_until_second_handshake(node);
        handle.close(true, 50).expect_err("no confirmation");
        node.cont();
        sleep(MOMENT);
        assert_eq!(node.get("job"), None);
    });
}

#[test]
fn requests_behind_the_second_handshake_get_their_own_replies() {
    explore(20, || {
        let node = &Cluster::start(1)[0];
        let (handle, lease) = hold(node);
        log_in_early(node);
        node.cli(&["SET", "taken", "by another client"]);
        let taken = LockRequest { wait_ms: 0, ..request("taken") };
        hang_until_second_handshake(node);
        thread::scope(|scope| {
            scope.spawn(|| handle.lock(&request("free")).expect("free").unlock().expect("ours"));
            scope.spawn(|| assert_eq!(handle.lock(&taken).expect_err("taken").status, Status::NotAcquired));
            sleep(MOMENT);
            node.cont();
        });
        assert_held_and_watched(node, &lease);
    });
}

#[test]
fn a_push_during_the_second_handshake_is_not_taken_for_a_reply() {
    explore(5, || {
        let node = &Cluster::start(1)[0];
        let (_handle, lease) = hold(node);
        restart(node, servers::start_empty, "-info");
        sleep(MOMENT);
        let connections = node.client_list();
        assert_eq!(node.cli(&["PEXPIRE", "job", "800"]), "1");
        sleep(MOMENT);
        hang_until_second_handshake(node);
        assert!(!lease.wait_lost(0, None).expect("a wait"));
        node.cont();
        assert!(lease.wait_lost(100, None).expect("a wait"), "the expiry went unnoticed");
        assert_eq!(node.client_list(), connections);
    });
}

#[test]
fn a_server_that_is_busy_in_the_second_handshake_is_asked_again_on_the_same_connection() {
    explore(5, || {
        let node = &Cluster::start(1)[0];
        let (_handle, lease) = hold(node);
        let connections = log_in_early(node);
        node.cli(&["EVAL", "while true do end", "0"]);
        sleep(Duration::from_millis(3_200));
        node.cli(&["SCRIPT", "KILL"]);
        sleep(BACK_OFF);
        assert_eq!(node.client_list(), connections);
        assert_eq!(calls(node, "hello"), 5, "the early login, three refused handshakes, and the last one");
        assert_held_and_watched(node, &lease);
    });
}

#[test]
fn a_permission_that_is_lost_for_good_causes_no_loop_and_few_refusals() {
    explore(5, || {
        let node = &Cluster::start(1)[0];
        let (_handle, lease) = hold(node);
        restart(node, servers::start, "-info");
        sleep(Duration::from_secs(100));
        assert_eq!(calls(node, "hello"), 3, "the first login, an early one, and a regular attempt");
        for is_asked in [true, false, false] {
            let before = calls(node, "info");
            reconnect(node);
            lease.extend(90_000).expect("still ours");
            assert_eq!(calls(node, "info") > before, is_asked);
        }
    });
}
