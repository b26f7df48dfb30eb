//! Locks by name and token: lock, unlock, extend, status, wait; and what is only looked at.

use std::fs::File;
use std::io::Write as _;
use std::process::{Command, Stdio};

use crate::{Running, SOON, bare, code, json, redlock, stderr, stdout};
use support::{Cluster, resource, wait_for};

/// Starts `redlock wait` for a key that never expires, and returns when it has logged in to all nodes.
fn start_waiting(cluster: &Cluster, name: &str, options: &[&str]) -> Running {
    cluster.iter().for_each(|node| _ = node.cli(&["SET", name, "another's"]));
    let waiter = Running::start(redlock(cluster, &[options, &["wait", name]].concat()));
    assert!(wait_for(SOON, || cluster.iter().all(|node| node.cli(&["CLIENT", "LIST"]).contains("name=redlock"))));
    waiter
}

#[test]
fn a_lock_lives_by_its_token() {
    let cluster = Cluster::start(3);
    let name = resource("lock");
    let free = redlock(&cluster, &["status", &name]).output().unwrap();
    assert_eq!((code(&free), stdout(&free).lines().next()), (1, Some(format!("{name}: free").as_str())));

    let locked = json(&redlock(&cluster, &["--json", "lock", "--fence", "-t", "20s", &name]).output().unwrap());
    let token = locked["token"].as_str().expect("a token");
    assert!(locked["remaining_ms"].as_i64().is_some_and(|left_ms| (15_000..=20_000).contains(&left_ms)), "{locked}");
    assert!(locked["fence"].as_u64().is_some_and(|fence| fence > 0), "{locked}");
    assert!(locked["node_count_held"].as_u64().is_some_and(|count| count >= 2), "as in `status`: {locked}");

    let held = redlock(&cluster, &["--json", "status", &name]).output().unwrap();
    assert_eq!(code(&held), 0);
    let held = json(&held);
    assert_eq!((&held["held"], held["token"].as_str()), (&true.into(), Some(token)), "{held}");
    assert!(held["nodes"].as_array().is_some_and(|nodes| nodes.len() == 3), "{held}");

    let again = redlock(&cluster, &["lock", "-t", "30s", "-E", "42", &name]).output().unwrap();
    assert_eq!(code(&again), 42);
    assert!(stderr(&again).contains("s left)"), "{again:?}");

    let extended = redlock(&cluster, &["extend", "-t", "60s", &name, token]).output().unwrap();
    assert_eq!(code(&extended), 0, "{extended:?}");
    assert!(cluster.iter().filter(|node| node.pttl_ms(&name) > 30_000).count() >= 2);

    for command in [&["unlock", name.as_str(), "not-the-token"][..], &["extend", name.as_str(), "not-the-token"]] {
        let output = redlock(&cluster, command).output().unwrap();
        assert_eq!(code(&output), 76, "{output:?}");
    }
    assert_eq!(code(&redlock(&cluster, &["unlock", &name, token]).output().unwrap()), 0);
    assert_eq!(cluster.holding(&name), 0);
}

#[test]
fn wait_ends_when_the_lock_is_free() {
    let cluster = Cluster::start(3);
    let name = resource("lock");
    assert_eq!(code(&redlock(&cluster, &["wait", &name]).output().unwrap()), 0, "nobody holds it");
    assert_eq!(code(&redlock(&cluster, &["lock", "-t", "60s", &name]).output().unwrap()), 0);
    let impatient = redlock(&cluster, &["wait", "-w", "0.1", &name]).output().unwrap();
    assert_eq!(code(&impatient), 1, "{impatient:?}");
    let quiet = redlock(&cluster, &["wait", "-q", "-w", "0", &name]).output().unwrap();
    assert_eq!((code(&quiet), stderr(&quiet).as_str()), (1, ""));
    cluster.iter().for_each(|node| _ = node.cli(&["PEXPIRE", &name, "500"]));
    assert_eq!(code(&redlock(&cluster, &["wait", "-w", "10", &name]).output().unwrap()), 0);
    // The last node of a minority may have its key for a moment longer.
    assert!(wait_for(SOON, || cluster.holding(&name) == 0), "it was taken");
}

/// Two of three nodes hold the lock, and one of these is dead.
#[test]
fn a_lock_is_not_called_free_because_a_node_is_silent() {
    let cluster = Cluster::start(3);
    let name = resource("lock");
    cluster.iter().take(2).for_each(|node| {
        node.query(&[b"SET", name.as_bytes(), b"token", b"PX", b"30000"]);
    });
    cluster[0].kill();
    let status = redlock(&cluster, &["status", &name]).output().unwrap();
    assert_eq!(code(&status), 69, "{status:?}");
    assert!(stdout(&status).contains(": unknown: node 1 does not answer"), "{status:?}");
    let wait = redlock(&cluster, &["wait", "-w", "0.5", &name]).output().unwrap();
    assert!(code(&wait) == 69 && stderr(&wait).contains("unknown: node 1 does not answer"), "{wait:?}");
    cluster[1].query(&[b"DEL", name.as_bytes()]);
    assert_eq!(code(&redlock(&cluster, &["status", &name]).output().unwrap()), 1, "one node is no quorum");
    assert_eq!(code(&redlock(&cluster, &["wait", &name]).output().unwrap()), 0);
}

#[test]
fn wait_survives_an_outage_of_the_nodes() {
    let cluster = Cluster::start(3);
    let name = resource("lock");
    let mut waiter = start_waiting(&cluster, &name, &["--node-timeout", "300ms"]);
    cluster.iter().for_each(support::Node::stop);
    waiter.await_message("still waiting");
    cluster.iter().for_each(support::Node::cont);
    cluster.iter().for_each(|node| _ = node.cli(&["DEL", &name]));
    let output = waiter.finish();
    assert_eq!(code(&output), 0, "{output:?}");
    let mut command = bare(&["wait", "-w", "0.5", "x"]);
    command.env("REDLOCK_SERVERS", "unix:///dev/null");
    assert_eq!(code(&command.output().unwrap()), 69);
}

/// Nobody would ever learn the token.
#[test]
fn a_lock_whose_token_cannot_be_printed_is_released() {
    let cluster = Cluster::start(3);
    let name = resource("lock");
    let full = File::options().write(true).open("/dev/full").expect("Linux has it");
    let output = redlock(&cluster, &["lock", "-t", "30s", &name]).stdout(Stdio::from(full)).output().unwrap();
    assert_eq!(code(&output), 74, "{output:?}");
    assert_eq!(cluster.holding(&name), 0);
}

#[test]
fn a_lock_whose_token_nobody_gets_is_told() {
    let cluster = Cluster::start(1);
    for (redirection, is_told) in [(">&-", true), (">/dev/null", false)] {
        let inner = redlock(&cluster, &["lock", "-t", "30s", &resource("lock")]);
        let mut shell = Command::new("sh");
        shell
            .args(["-c", &format!("exec \"$0\" \"$@\" {redirection}")])
            .arg(inner.get_program())
            .args(inner.get_args());
        shell.envs(inner.get_envs().filter_map(|(name, value)| Some((name, value?))));
        let output = shell.output().unwrap();
        assert_eq!(
            (code(&output), stderr(&output).contains("cannot print the owner token")),
            (0, is_told),
            "{output:?}"
        );
    }
}

/// Such as `redlock top | head`.
#[test]
fn a_reader_that_has_seen_enough_is_no_error_to_report() {
    let cluster = Cluster::start(1);
    let (reader, mut writer) = std::io::pipe().unwrap();
    drop(reader);
    // A child that another test has just forked has a copy of the reader.
    assert!(wait_for(SOON, || writer.write(b" ").is_err()));
    let output = redlock(&cluster, &["top", "-c", "1"]).stdout(writer).output().unwrap();
    assert_eq!((code(&output), stderr(&output).as_str()), (74, ""));
}

#[test]
fn a_resized_terminal_ends_no_wait() {
    let cluster = Cluster::start(1);
    let name = resource("lock");
    let wait = start_waiting(&cluster, &name, &[]);
    wait.signal(libc::SIGWINCH);
    wait.signal(libc::SIGCONT);
    wait.await_delivery();
    cluster[0].cli(&["DEL", &name]);
    assert_eq!(code(&wait.finish()), 0);
}

#[test]
fn top_and_bench_print_what_they_see() {
    let cluster = Cluster::start(3);
    cluster[0].kill();
    let held = redlock(&cluster, &["-k", "shop:", "lock", "-t", "30s", "-w", "10s", "orders/7"]).output().unwrap();
    assert_eq!(code(&held), 0, "{held:?}");
    let top = redlock(&cluster, &["top", "-c", "2", "-i", "10ms", "-k", "shop:"]).output().unwrap();
    assert_eq!(code(&top), 0, "{top:?}");
    let held = stdout(&held);
    let (_, holder) = held.trim().split_once('@').expect("a label");
    assert!(
        holder.ends_with(&format!(":{}", std::process::id())),
        "the caller, because the command has ended: {holder}"
    );
    assert!(stdout(&top).lines().any(|line| line.contains("orders/7 ") && line.ends_with(holder)), "{top:?}");
    assert!(stdout(&top).contains("connection refused"), "{top:?}");
    let waiter = Running::start(redlock(&cluster, &["-k", "shop:", "run", "orders/7", "true"]));
    let is_seen = || {
        let top = json(&redlock(&cluster, &["--json", "top", "-c", "1", "-k", "shop:"]).output().unwrap());
        top["locks"]["shop:orders/*"] == 1 && top["waiting"]["shop:orders/*"] == 1
    };
    assert!(wait_for(SOON, is_seen), "one client waits for the lock that another holds");
    drop(waiter);
    let bench = redlock(&cluster, &["--json", "bench", "-d", "100ms", "-j", "2"]).output().unwrap();
    assert_eq!(code(&bench), 0, "{bench:?}");
    let bench = json(&bench);
    assert!(bench["pairs"].as_u64().is_some_and(|pairs| pairs > 0), "{bench}");
    assert!(bench["pair_us"]["p99"].as_f64() >= bench["pair_us"]["p50"].as_f64(), "{bench}");
    assert!(bench["nodes"][0]["error"].is_string() && bench["nodes"][1]["round_trip_us"].is_object(), "{bench}");
}

#[test]
fn completions_manual_and_version_come_from_the_command_line_itself() {
    for shell in ["bash", "zsh", "fish"] {
        let output = bare(&["completions", shell]).output().unwrap();
        assert!(code(&output) == 0 && stdout(&output).contains("doctor"), "{output:?}");
        assert!(!stdout(&output).contains("__exec"), "hidden commands are not offered: {output:?}");
    }
    let manual = bare(&["manual"]).output().unwrap();
    assert!(stdout(&manual).contains(".TH REDLOCK 1") || stdout(&manual).contains(".TH redlock 1"), "{manual:?}");
    for part in [
        "\\-t, \\-\\-ttl",
        "\\-\\-on\\-lost",
        "kill: Send SIGKILL",
        ".SH EXIT STATUS",
        "REDLOCK_CONFIG",
        "restart\\-guard = ",
    ] {
        assert!(stdout(&manual).contains(part), "{part}: {manual:?}");
    }
    let version = json(&bare(&["--json", "version"]).output().unwrap());
    assert_eq!(version["version"], env!("CARGO_PKG_VERSION"));
}
