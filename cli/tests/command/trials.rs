//! `redlock doctor` tries each lock type. A proxy that rewrites requests gives a real server the defects of others.

use std::process::Output;

use crate::{bare, code, stdout};
use support::Node;
use support::proxy::Proxy;

const DURABLE: [&str; 4] = ["--appendonly", "yes", "--appendfsync", "always"];

fn doctor(url: &str, more: &[&str]) -> Output {
    bare(&["-S", url, "-k", "locks:", "doctor"]).args(more).output().unwrap()
}

/// Examines a server that gets `new` wherever a request has `old`.
fn doctor_with_rewrite(old: &'static str, new: &'static str, more: &[&str]) -> Output {
    let server = Node::start(&[&DURABLE[..], &["--rename-command", "EVALSHA", ""]].concat());
    let proxy = Proxy::to(server.port());
    proxy.rewrite_requests(old, new);
    doctor(&proxy.url(), more)
}

#[track_caller]
fn assert_finding(output: &Output, status: i32, parts: &[&str]) {
    let is_found = stdout(output).lines().any(|line| parts.iter().all(|part| line.contains(part)));
    assert!(code(output) == status && is_found, "{parts:?}: {output:?}");
}

#[test]
fn a_key_that_expires_with_its_minimum_hold_time_is_found_despite_the_restart_guard() {
    let output = doctor_with_rewrite("math.max", "math.min", &["--restart-guard", "strict", "--max-ttl", "5s"]);
    assert_finding(&output, 0, &["note: ", "minimum hold time do not work", "instead of 100 s", "second holder"]);
}

#[test]
fn plain_locks_that_only_seem_to_work_are_an_error() {
    for (old, new, reason) in [
        ("\r\nPX\r\n", "\r\nEX\r\n", "can stay taken for too long"),
        ("\r\n120000\r\n", "\r\n110000\r\n", "instead of 120 s"),
        // The script returns 1 without deleting the key.
        ("redis.call('DEL',", "math.min(1,     #", "release"),
    ] {
        assert_finding(&doctor_with_rewrite(old, new, &[]), 78, &["error: node 1: plain locks", reason]);
    }
}

#[test]
fn a_lock_type_that_fails_is_named_with_the_servers_words_and_keeps_the_exit_status() {
    let server = Node::start(&[&DURABLE[..], &["--rename-command", "ZADD", ""]].concat());
    let output = doctor(&server.url(), &[]);
    assert_finding(&output, 0, &["note: node 1: read locks do not work: the acquisition failed", "Unknown "]);
    assert_eq!(stdout(&output).matches("not work").count(), 1, "{output:?}");
}

#[test]
fn a_server_without_connections_for_the_test_locks_keeps_the_exit_status() {
    let server = Node::start(&[&DURABLE[..], &["--maxclients", "2"]].concat());
    assert_finding(&doctor(&server.url(), &[]), 0, &["note: node 1: plain locks", "could not connect"]);
}

#[test]
fn time_is_needed_only_in_scripts_and_by_the_strict_guard() {
    let without_command = |more| doctor_with_rewrite("\r\nTIME\r\n", "\r\nTIMX\r\n", more);
    let output = without_command(&[]);
    assert!(code(&output) == 0 && !stdout(&output).contains("node 1: "), "{output:?}");
    assert_finding(&without_command(&["--restart-guard", "strict", "--max-ttl", "1m"]), 78, &["refuses TIME: "]);

    // No script may call SAVE.
    let output = doctor_with_rewrite("'TIME'", "'SAVE'", &[]);
    assert_finding(&output, 78, &["error: node 1: refuses TIME in scripts", "not allowed"]);
    for name in ["fencing token", "minimum hold time", "read locks", "scheduled jobs"] {
        assert_finding(&output, 78, &["note: ", name, "do not work", "not allowed"]);
    }
}

#[test]
fn each_missing_permission_names_its_lock_type_and_a_cure_that_works() {
    let server = Node::start(&DURABLE);
    let url = server.url().replace("//", "//locker@");
    let run = |line: &str| assert_eq!(server.cli(&Vec::from_iter(line.split(' '))), "OK", "{line}");

    for (rules, name) in [
        ("~locks:*", "locks with a fencing token"),
        ("~* -time", "locks with a minimum hold time"),
        ("~* -exists", "semaphores"),
        ("~* -zrange", "other lock types"),
        ("~* -zrem", "read locks"),
    ] {
        run(&format!("ACL SETUSER locker reset on nopass +@all {rules}"));
        let output = doctor(&url, &[]);
        assert_finding(&output, 0, &["note: ", name, "NOPERM"]);

        for cure in stdout(&output).lines().filter_map(|line| line.strip_prefix("        ")) {
            run(cure);
        }
        let cured = doctor(&url, &[]);
        assert!(!stdout(&cured).contains("node 1: "), "{rules}: {cured:?}");
    }

    for key in server.cli(&["KEYS", "*"]).split_whitespace() {
        assert_ne!(server.pttl_ms(key), -1, "{key} never expires");
    }
}

#[test]
fn each_master_of_a_cluster_has_a_trial_of_its_own() {
    let durable = |_| DURABLE.map(str::to_owned).to_vec();
    let Some(cluster) = support::cluster_mode::configured_members(3, 0, durable) else { return };
    for (master, rule) in cluster.iter().zip(["+zadd", "-zadd", "+zadd"]) {
        assert_eq!(master.cli(&["ACL", "SETUSER", "locker", "on", "nopass", "~*", "+@all", rule]), "OK");
    }

    let output = doctor(&cluster[0].url().replace("//", "//locker@"), &[]);
    assert_finding(&output, 0, &[&format!("note: master 127.0.0.1:{}: read locks do not work", cluster[1].port())]);
    assert_eq!(stdout(&output).matches("not work").count(), 1, "{output:?}");
}
