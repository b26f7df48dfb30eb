//! `redlock once`, and what `status` and `top` say about runs and ages.

use std::process::{Command, Output};
use std::thread::sleep;
use std::time::Duration;

use support::{Cluster, Node};

use crate::{Running, await_waiter, bare, code, json, redlock, stderr, stdout};

/// A job for [`Running::begin`] that succeeds at [`Running::end`].
const SUCCEEDS: &str = "echo; read line; exit 0";
const RAN: &str = "echo ran";

fn once(cluster: &Cluster, options: &[&str], script: &str) -> Command {
    redlock(cluster, &[&["once", "--every", "1h"], options, &["report", "sh", "-c", script]].concat())
}

fn call(cluster: &Cluster, options: &[&str], script: &str) -> Output {
    once(cluster, options, script).output().unwrap()
}

fn standby(cluster: &Cluster, options: &[&str]) -> Running {
    let standby = Running::start(once(cluster, options, RAN));
    await_waiter(cluster, "report");
    standby
}

#[track_caller]
fn assert_output(output: &Output, status: i32, printed: &str, words: &str) {
    let said = stderr(output);
    let has_words = if words.is_empty() { said.is_empty() } else { said.contains(words) };
    assert!(code(output) == status && stdout(output) == printed && has_words, "{output:?}");
}

fn last_run(cluster: &Cluster) -> serde_json::Value {
    json(&redlock(cluster, &["status", "--json", "report"]).output().unwrap())["last_run"].take()
}

#[test]
fn one_machine_runs_the_job_and_the_others_succeed_silently() {
    for cluster in [Cluster::start(1), Cluster::start(3)] {
        assert!(last_run(&cluster).is_null());
        let holder = Running::begin(once(&cluster, &[], SUCCEEDS));
        let waiting = standby(&cluster, &[]);
        assert_output(&call(&cluster, &["-n"], RAN), 0, "", "");
        assert_eq!(last_run(&cluster)["state"], "running");

        assert_output(&holder.end(), 0, "", "");
        assert_output(&waiting.finish(), 0, "", "");
        assert_output(&call(&cluster, &[], RAN), 0, "", "");

        let run = last_run(&cluster);
        assert!(run["state"] == "done" && run["holder"].is_string() && run["last_success_ms"].is_u64(), "{run}");
        assert!(stdout(&redlock(&cluster, &["status", "report"]).output().unwrap()).contains("  last run: done on "));
        assert_output(&redlock(&cluster, &["run", "report", "echo", "ran"]).output().unwrap(), 0, "ran\n", "");
    }
}

#[test]
fn a_failure_is_an_error_everywhere_and_is_repeated_only_on_request() {
    let cluster = Cluster::start(1);
    assert_output(&call(&cluster, &[], "exit 7"), 7, "", "");
    assert_output(&call(&cluster, &["-q", "-E", "0"], RAN), 1, "", "the job failed on ");
    assert_output(&call(&cluster, &["--resume"], RAN), 0, "", "");
    assert_output(&call(&cluster, &["--retry-failed"], RAN), 0, "ran\n", "");
}

#[test]
fn a_standby_takes_over_from_a_machine_that_is_stopped_or_dies() {
    for signal in [libc::SIGTERM, libc::SIGKILL] {
        let cluster = Cluster::start(1);
        let holder = Running::begin(once(&cluster, &["--ttl", "2s"], SUCCEEDS));
        let waiting = standby(&cluster, &[]);
        holder.signal(signal);
        assert_output(&waiting.finish(), 0, "ran\n", "");
    }
}

#[test]
fn a_replacement_resumes_only_an_unfinished_run() {
    let cluster = Cluster::start(1);
    assert_output(&call(&cluster, &["--resume"], RAN), 0, "", "");
    assert_eq!(code(&call(&cluster, &[], "kill $PPID; sleep 60")), 128 + libc::SIGTERM);
    assert_eq!(last_run(&cluster)["state"], "stopped");
    assert_output(&call(&cluster, &["--resume"], RAN), 0, "ran\n", "");
}

#[test]
fn without_takeover_a_stopped_job_is_missed() {
    let cluster = Cluster::start(1);
    call(&cluster, &["--no-takeover"], "kill $PPID; sleep 60");
    assert_output(&call(&cluster, &["--no-takeover", "-E", "0"], RAN), 1, "", "may not start again");
}

#[test]
fn a_job_that_is_killed_alone_or_takes_too_long_has_failed() {
    for (options, script) in [(&[][..], "kill $$"), (&["--max-hold", "0.2"], "sleep 60")] {
        let cluster = Cluster::start(1);
        call(&cluster, options, script);
        assert_eq!(last_run(&cluster)["state"], "failed", "{script}");
    }
}

#[test]
fn a_success_after_a_signal_counts_with_a_message() {
    let cluster = Cluster::start(1);
    let output = call(&cluster, &["-q"], "trap 'exit 0' TERM; kill $PPID; sleep 60 & wait");
    assert_output(&output, 0, "", "its run counts as done");
    assert_eq!(last_run(&cluster)["state"], "done");
}

#[test]
fn a_lock_that_stays_held_is_a_miss_with_a_status_of_choice() {
    let cluster = Cluster::start(1);
    let _holder = Running::begin(redlock(&cluster, &["run", "report", "sh", "-c", SUCCEEDS]));
    assert_output(&call(&cluster, &["-q", "-n"], RAN), 1, "", "run missed");
    assert_output(&call(&cluster, &["-q", "-n", "-E", "0"], RAN), 0, "", "");
}

#[test]
fn a_call_long_after_its_run_says_how_to_repeat_it() {
    let cluster = Cluster::start(1);
    let call = |more: &[&str]| {
        redlock(&cluster, &[&["once", "--every", "20s"], more, &["report", "true"]].concat()).output().unwrap()
    };
    call(&[]);
    sleep(Duration::from_millis(2_200));
    assert_output(&call(&[]), 0, "", "`redlock run`");
    assert_output(&call(&["-q"]), 0, "", "");
}

#[test]
fn the_end_of_a_job_waits_for_its_server() {
    let server = Node::start(&[]);
    let url = server.url();
    let once = |script| bare(&["-S", &url, "once", "--every", "1h", "report", "sh", "-c", script]);
    let mut holder = Running::begin(once(SUCCEEDS));
    server.kill();
    drop(holder.0.stdin.take());
    holder.await_message("waiting for the nodes to record the end");
    server.restart();
    holder.finish();
    assert_output(&once(RAN).output().unwrap(), 0, "", "");
}

#[test]
fn signals_end_the_wait_for_the_server_with_a_warning() {
    let server = Node::start(&[]);
    let mut holder = Running::begin(bare(&["-S", &server.url(), "once", "--every", "1h", "report", "-c", SUCCEEDS]));
    server.kill();
    drop(holder.0.stdin.take());
    holder.await_message("waiting");
    holder.signal(libc::SIGTERM);
    assert_output(&holder.finish(), 0, "", "another machine may run it again");
}

#[test]
fn a_bad_interval_or_kind_of_lock_is_explained() {
    let cluster = Cluster::start(1);
    for (options, words) in [
        ("--every 3600", "needs a unit"),
        ("--every -1h", "is negative"),
        ("--every 0s", "from one second to 366 days"),
        ("--every 400d", "from one second to 366 days"),
        ("--every daily", "is not a duration"),
        ("--resume", "--every <TIME>"),
        ("--every 1h --resume --no-takeover", "cannot be used with"),
        ("--every 1h --min-hold 1m", "its interval replaces that"),
        ("--every 1h --limit 2", "an exclusive lock on one name"),
    ] {
        let line = format!("once {options} report true");
        assert_output(&redlock(&cluster, &Vec::from_iter(line.split(' '))).output().unwrap(), 64, "", words);
    }
}

#[test]
fn status_and_top_show_the_age_of_a_lock() {
    let cluster = Cluster::start(1);
    let output = |arguments: &[&str]| redlock(&cluster, arguments).output().unwrap();
    output(&["lock", "--ttl", "1m", "report"]);
    sleep(Duration::from_millis(100));

    let ages = [
        json(&output(&["status", "--json", "report"]))["age_ms"].as_u64(),
        json(&output(&["top", "--json", "-c", "1"]))["ages_ms"]["*"].as_u64(),
    ];
    assert!(ages.iter().all(|age_ms| (100..60_000).contains(&age_ms.unwrap())), "{ages:?}");
    assert!(stdout(&output(&["status", "report"])).contains(" s ago, "));
    assert!([output(&["status"]), output(&["top", "-c", "1"])].iter().all(|table| stdout(table).contains(" AGE ")));
}
