//! `redlock run` while another client holds the lock, or the nodes do not grant it.

use std::io::{BufRead as _, BufReader, Read as _};
use std::process::Stdio;
use std::time::{Duration, Instant};

use crate::{PATIENT, Running, await_waiter, bare, code, redlock, stderr, stdout};
use support::{Cluster, resource};

#[test]
fn a_held_lock_fails_at_once_or_after_the_wait_with_the_status_that_was_chosen() {
    let cluster = Cluster::start(3);
    let name = resource("job");
    let holder = Running::begin(redlock(&cluster, &["run", &name, "sh", "-c", PATIENT]));
    let at_once = redlock(&cluster, &["run", "-n", &name, "true"]).output().unwrap();
    assert_eq!(code(&at_once), 1);
    assert!(stderr(&at_once).contains(" is held "), "{at_once:?}");
    assert!(stderr(&at_once).contains("s left)"), "{at_once:?}");
    let chosen = redlock(&cluster, &["run", "-w", "0.2", "-E", "9", &name, "true"]).output().unwrap();
    assert_eq!(code(&chosen), 9);
    let quiet = redlock(&cluster, &["run", "-qn", "-E", "0", &name, "true"]).output().unwrap();
    assert_eq!((code(&quiet), stderr(&quiet).as_str()), (0, ""), "no mail from cron");
    holder.signal(libc::SIGTERM);
    assert_eq!(code(&holder.finish()), 128 + libc::SIGTERM, "the job got the signal");
    assert_eq!(cluster.holding(&name), 0, "released");
}

#[test]
fn a_waiter_runs_when_the_holder_ends() {
    let cluster = Cluster::start(3);
    let name = resource("job");
    let holder = Running::begin(redlock(&cluster, &["run", &name, "sh", "-c", PATIENT]));
    let waiter = Running::start(redlock(&cluster, &["run", "-w", "15", &name, "echo", "mine"]));
    await_waiter(&cluster, &name);
    assert_eq!(code(&holder.end()), 7);
    let output = waiter.finish();
    assert_eq!((code(&output), stdout(&output).as_str()), (0, "mine\n"));
}

#[test]
fn a_signal_ends_a_wait_and_leaves_no_key() {
    let cluster = Cluster::start(3);
    let name = resource("job");
    cluster.iter().for_each(|node| {
        node.query(&[b"SET", name.as_bytes(), b"another's"]);
    });
    let waiter = Running::start(redlock(&cluster, &["run", &name, "true"]));
    await_waiter(&cluster, &name);
    waiter.signal(libc::SIGINT);
    let output = waiter.finish();
    assert_eq!(code(&output), 130, "{output:?}");
    cluster.iter().for_each(|node| assert_eq!(node.get(&name).as_deref(), Some(&b"another's"[..])));
}

/// The master sets the key, but no replica confirms it. The next run must not find that key.
#[test]
fn a_failed_attempt_leaves_no_key_when_the_process_has_ended() {
    let cluster = Cluster::start(1);
    for command in [&["run", "-n", "job", "true"][..], &["lock", "-t", "30s", "job"]] {
        let options = ["--node-timeout", "1s", "--min-replicas", "1"];
        let output = redlock(&cluster, &options).args(command).output().unwrap();
        assert_eq!((code(&output), cluster.holding("job")), (69, 0), "{output:?}");
    }
}

/// SIGHUP after `nohup`, and the Ctrl-C of a script that has started the command with `&`.
#[test]
fn a_wait_goes_on_at_signals_that_the_caller_ignores() {
    let cluster = Cluster::start(1);
    for (wrapper, signal) in [(&["nohup"][..], libc::SIGHUP), (&["env", "--ignore-signal=INT"], libc::SIGINT)] {
        let name = resource("job");
        let holder = Running::begin(redlock(&cluster, &["run", &name, "sh", "-c", PATIENT]));
        let inner = redlock(&cluster, &["run", &name, "echo", "mine"]);
        let mut command = std::process::Command::new(wrapper[0]);
        command.args(&wrapper[1..]).arg(inner.get_program()).args(inner.get_args()).stdin(Stdio::null());
        command.envs(inner.get_envs().filter_map(|(name, value)| Some((name, value?))));
        let waiter = Running::start(command);
        await_waiter(&cluster, &name);
        waiter.signal(signal);
        waiter.await_delivery();
        assert_eq!(code(&holder.end()), 7);
        let output = waiter.finish();
        assert_eq!((code(&output), stdout(&output).as_str()), (0, "mine\n"), "{output:?}");
    }
}

/// This is how nginx is asked to end.
#[test]
fn a_job_with_its_own_handler_gets_signals_that_the_caller_ignores() {
    if cfg!(posix_only) {
        // Only signalfd receives a signal that stays ignored.
        return;
    }
    if support::lacks("perl") {
        return;
    }
    let cluster = Cluster::start(1);
    // Perl defers its handlers, so a signal that arrives just before a sleep is only handled after it.
    let handler = "$SIG{QUIT} = sub { exit 4 }; $| = 1; print 1; sleep 1 for 1..30";
    let inner = redlock(&cluster, &["run", &resource("job"), "perl", "-e", handler]);
    let mut command = std::process::Command::new("env");
    command.arg("--ignore-signal=QUIT").arg(inner.get_program()).args(inner.get_args());
    command.envs(inner.get_envs().filter_map(|(name, value)| Some((name, value?))));
    let mut job = Running::start(command);
    assert_eq!(job.0.stdout.as_mut().expect("a pipe").read(&mut [0]).unwrap(), 1, "it is ready");
    job.signal(libc::SIGQUIT);
    assert_eq!(code(&job.finish()), 4);
}

/// In the mail of a nightly job this is the only hint.
#[test]
fn a_waiter_without_a_terminal_names_the_nodes_that_fail() {
    let mut command = bare(&["run", "x", "true"]);
    command.env("REDLOCK_SERVERS", "unix:///dev/null").stderr(Stdio::piped());
    let mut waiter = Running::start(command);
    let mut lines = BufReader::new(waiter.0.stderr.take().expect("a pipe")).lines();
    let line = lines.next().expect("it says why it waits").unwrap();
    assert!(line.contains("still waiting for the lock \"x\"") && line.contains("node 1: connection refused"), "{line}");
    waiter.signal(libc::SIGTERM);
    let rest: Vec<String> = lines.map(Result::unwrap).collect();
    assert_eq!(rest, ["redlock: SIGTERM while waiting for the lock x"]);
}

/// A full server, or one that cannot write its snapshot: it still says that nobody holds the lock.
#[test]
fn a_waiter_names_the_nodes_that_refuse_to_write() {
    let cluster = Cluster::start(3);
    let name = resource("job");
    let set_memory = |bytes: &[u8]| {
        cluster.iter().for_each(|node| {
            node.query(&[b"CONFIG", b"SET", b"maxmemory", bytes]);
        });
    };
    set_memory(b"1");
    let mut waiter = Running::start(redlock(&cluster, &["run", &name, "echo", "mine"]));
    let said = waiter.await_message("still waiting for ");
    assert!(said.contains(": OOM "), "{said}");
    set_memory(b"0");
    let output = waiter.finish();
    assert_eq!((code(&output), stdout(&output).as_str()), (0, "mine\n"), "{output:?}");
    assert_eq!(cluster.holding(&name), 0);
}

/// `-q` keeps the mail of cron short, but a job that cannot run is an error.
#[test]
fn a_quiet_waiter_names_nodes_that_fail_for_long() {
    let mut command = bare(&["run", "-q", "x", "true"]);
    command.env("REDLOCK_SERVERS", "unix:///dev/null").stderr(Stdio::piped());
    let begun = Instant::now();
    let mut waiter = Running::start(command);
    let mut said = String::new();
    BufReader::new(waiter.0.stderr.as_mut().expect("a pipe")).read_line(&mut said).unwrap();
    assert!(said.contains("still waiting for the lock \"x\", but the nodes"), "{said}");
    assert!(begun.elapsed() > Duration::from_secs(9), "a short outage is not worth a mail: {:?}", begun.elapsed());
}

#[test]
fn a_command_that_waits_for_the_lock_of_its_own_job_says_so() {
    let cluster = Cluster::start(1);
    let itself = env!("CARGO_BIN_EXE_redlock");
    for (outer, inner) in [
        ("a", "run -q a true"),
        ("b", &format!("run between {itself} --node-timeout 2s lock -t 30s -w 1m --and b all-of-them")),
        ("--shared c", "run c true"),
        ("d", "wait d"),
    ] {
        let mut command = redlock(&cluster, &["run", "--max-hold", "20s"]);
        command.args(outer.split(' ')).args([itself, "--node-timeout", "2s"]).args(inner.split(' '));
        let mut job = Running::start(command);
        let name = &outer[outer.len() - 1..];
        job.await_message(&format!("the lock {name}, which is held by the `redlock run` that"));
        job.signal(libc::SIGTERM);
        job.finish();
    }
    // The other permit becomes free when its TTL expires.
    assert_eq!(code(&redlock(&cluster, &["lock", "--limit", "2", "-t", "3s", "e"]).output().unwrap()), 0);
    let run = ["run", "--node-timeout", "2s", "--limit", "2", "e"];
    let output = redlock(&cluster, &run).arg(itself).args(run).arg("true").output().unwrap();
    assert_eq!((code(&output), stderr(&output).as_str()), (0, ""));
}
