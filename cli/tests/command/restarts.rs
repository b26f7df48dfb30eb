//! Jobs that end while their server is away, with the default timeouts.

use std::thread::sleep;
use std::time::{Duration, Instant};

use support::proxy::Proxy;
use support::{Node, SOON, wait_for};

use crate::{PATIENT, Running, code, isolated, stderr};

const WAITING: &str = "redlock: job: waiting up to 5 s for the nodes to confirm the release\n";

/// Returns a server that has just been killed, and a job that holds a lock there.
fn job_without_server(script: &str) -> (Node, Running) {
    let server = Node::start(&["--appendonly", "yes", "--appendfsync", "always"]);
    let mut command = isolated();
    command.args(["-S", &server.url(), "run", "-w", "30s", "--ttl", "10m", "job", "sh", "-c", script]);
    let job = Running::begin(command);
    server.kill();
    (server, job)
}

#[test]
fn a_job_that_ends_during_a_restart_frees_its_lock() {
    let (server, mut job) = job_without_server(PATIENT);
    drop(job.0.stdin.take());
    assert_eq!(job.await_message("waiting"), WAITING);
    server.restart();
    let output = job.finish();
    assert_eq!((code(&output), stderr(&output).as_str(), server.get("job")), (7, "", None));
}

#[test]
fn a_server_that_is_gone_costs_five_seconds_and_one_warning() {
    let (_server, job) = job_without_server(PATIENT);
    let begun = Instant::now();
    let output = job.end();
    assert!((5..10).contains(&begun.elapsed().as_secs()), "{:?}", begun.elapsed());
    let said = stderr(&output);
    let warning = said.strip_prefix(WAITING).expect("it says that it waits");
    assert!(code(&output) == 7 && warning.matches("may stay").count() == 1, "{output:?}");
}

#[test]
fn a_signal_ends_the_wait_for_a_restart() {
    let (_server, mut job) = job_without_server(PATIENT);
    drop(job.0.stdin.take());
    job.await_message("waiting");
    let begun = Instant::now();
    job.signal(libc::SIGTERM);
    assert!(code(&job.finish()) == 7 && begun.elapsed().as_secs() < 4);
}

#[test]
fn the_wait_for_a_restart_counts_from_an_earlier_terminating_signal() {
    let (_server, job) = job_without_server(&format!("trap '' TERM; {PATIENT}"));
    job.signal(libc::SIGTERM);
    job.await_delivery();
    sleep(Duration::from_secs(5));
    let begun = Instant::now();
    let output = job.end();
    assert!(code(&output) == 7 && begun.elapsed().as_secs() < 4, "{output:?}");
    assert!(!stderr(&output).contains("waiting") && stderr(&output).contains("may stay held"), "{output:?}");
}

#[test]
fn a_reload_does_not_shorten_the_wait_for_a_restart() {
    let (server, mut job) = job_without_server(&format!("trap '' HUP; {PATIENT}"));
    job.signal(libc::SIGHUP);
    job.await_delivery();
    sleep(Duration::from_secs(5));
    job.signal(libc::SIGTERM);
    job.await_message("waiting up to");
    server.restart();
    assert_eq!((code(&job.finish()), server.get("job")), (128 + libc::SIGTERM, None));
}

#[test]
fn a_job_that_stops_slowly_frees_its_lock_although_the_connection_breaks() {
    let server = Node::start(&[]);
    let proxy = Proxy::to(server.port());
    let mut command = isolated();
    command.args(["-S", &proxy.url(), "--connect-timeout", "10s", "run", "--ttl", "10m", "job", "sh", "-c"]);
    command.arg(format!("trap '' TERM; {PATIENT}"));
    let mut job = Running::begin(command);
    job.signal(libc::SIGTERM);
    job.await_delivery();
    sleep(Duration::from_secs(5));
    // The release names the lock, which breaks its connection. The next handshake is held until that rule is gone.
    proxy.close_over(&["job"]);
    let accepted = proxy.accepted();
    proxy.hold_to_client();
    drop(job.0.stdin.take());
    assert!(wait_for(SOON, || proxy.accepted() > accepted), "it does not connect again");
    proxy.close_over(&[]);
    proxy.release();
    let output = job.finish();
    assert_eq!((code(&output), stderr(&output).as_str(), server.get("job")), (7, "", None));
}
