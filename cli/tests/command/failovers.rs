//! Releases during a failover, with `--min-replicas`.

use std::process::Command;
use std::time::Duration;

use support::proxy::Proxy;
use support::{Node, SOON, wait_for};

use crate::{PATIENT, Running, bare, code, isolated, stderr, stdout};

/// A master and its replica behind one address.
struct Service {
    master: Node,
    replica: Node,
    address: Proxy,
}

fn replica_of(master: &Node) -> Node {
    let replica =
        Node::start(&["--repl-diskless-sync-delay", "0", "--replicaof", "127.0.0.1", &master.port().to_string()]);
    master.await_replica();
    replica
}

impl Service {
    fn start() -> Service {
        let master = Node::start(&["--repl-diskless-sync-delay", "0"]);
        Service { replica: replica_of(&master), address: Proxy::to(master.port()), master }
    }

    fn redlock(&self, arguments: &[&str]) -> Command {
        let mut command = bare(&["-S", &format!("{}?min_replicas=1", self.address.url())]);
        command.args(arguments).env("REDLOCK_TTL", "10m");
        command
    }

    /// Makes the master refuse releases, as it does when it is demoted.
    fn refuse_writes(&self) {
        self.master.cli(&["CONFIG", "SET", "min-replicas-to-write", "2"]);
    }

    /// Returns when the command has sent its release to the master.
    fn await_request(&self, start: impl FnOnce() -> Running) -> Running {
        self.master.cli(&["CONFIG", "RESETSTAT"]);
        let command = start();
        let has_got = |name| self.master.cli(&["INFO", "commandstats"]).contains(name);
        // Newer servers release a lock with DELIFEQ or DELEX.
        assert!(wait_for(SOON, || has_got("cmdstat_eval:") || has_got("cmdstat_del")));
        command
    }

    /// Starts a job, and returns when its release has been refused.
    fn end_job(&self, options: &[&str]) -> Running {
        let mut job = Running::begin(self.redlock(&[&["run"], options, &["job", "sh", "-c", PATIENT]].concat()));
        self.refuse_writes();
        self.await_request(|| {
            drop(job.0.stdin.take());
            job
        })
    }

    /// Promotes the replica after an outage, and returns its own replica.
    fn fail_over(&self) -> Node {
        self.master.kill();
        self.replica.cli(&["REPLICAOF", "NO", "ONE"]);
        let next = replica_of(&self.replica);
        assert!(self.replica.get("job").is_some());
        self.address.lead_to(self.replica.port());
        next
    }
}

#[test]
fn a_job_that_ends_during_a_failover_frees_its_lock_on_the_new_master() {
    let service = Service::start();
    let job = service.end_job(&[]);
    let _replica = service.fail_over();
    let output = job.finish();
    let waiting = "redlock: job: waiting up to 15 s for the nodes to confirm the release\n";
    assert_eq!((code(&output), stderr(&output).as_str(), service.replica.get("job")), (7, waiting, None));
}

#[test]
fn a_signal_ends_the_wait_for_a_release_and_leaves_the_status_of_the_job() {
    let service = Service::start();
    let job = service.end_job(&[]);
    service.master.kill();
    let begun = std::time::Instant::now();
    job.signal(libc::SIGTERM);
    let output = job.finish();
    assert!(code(&output) == 7 && stderr(&output).contains("may stay held"), "{output:?}");
    assert!(begun.elapsed().as_secs() < 5);
}

#[test]
fn a_scheduled_job_outlasts_a_failover_of_more_than_fifteen_seconds() {
    let service = Service::start();
    let job = service.end_job(&["-w", "10s", "--min-hold", "1s"]);
    std::thread::sleep(Duration::from_secs(17));
    let _replica = service.fail_over();
    let output = job.finish();
    let waiting = "redlock: job: waiting up to 60 s for the nodes to confirm the release\n";
    assert_eq!((code(&output), stderr(&output).as_str(), service.replica.get("job")), (7, waiting, None));
}

#[test]
fn a_key_that_stays_is_reported_even_with_quiet() {
    let service = Service::start();
    let job = service.end_job(&["-q", "-w", "10s", "--min-hold", "1s"]);
    job.signal(libc::SIGTERM);
    let output = job.finish();
    let said = stderr(&output);
    assert!(code(&output) == 7 && said.lines().count() == 1 && said.contains("may stay held"), "{output:?}");
}

#[test]
fn the_expiry_of_the_key_ends_the_wait_for_its_release_quietly() {
    let service = Service::start();
    let output = service.end_job(&["-q", "--ttl", "10s", "-w", "10s", "--min-hold", "1s"]).finish();
    assert_eq!((code(&output), stderr(&output).as_str()), (7, ""));
}

#[test]
fn a_request_to_stop_or_a_master_s_confirmation_keeps_the_wait_of_a_scheduled_job_short() {
    for is_asked_to_stop in [true, false] {
        let service = Service::start();
        let script = format!("trap '' TERM; {PATIENT}");
        let mut job =
            Running::begin(service.redlock(&["run", "-w", "10s", "--min-hold", "1s", "job", "sh", "-c", &script]));
        if is_asked_to_stop {
            job.signal(libc::SIGTERM);
            job.await_delivery();
            service.refuse_writes();
        } else {
            service.replica.kill();
        }
        drop(job.0.stdin.take());
        let said = job.await_message("waiting up to");
        let seconds = said.split(' ').find_map(|word| word.parse::<u64>().ok());
        assert!(seconds.is_some_and(|seconds| seconds <= 15), "{said}");
    }
}

/// With the default timeouts, a close of the library could wait for the replicas once more.
#[test]
fn nothing_waits_for_absent_replicas_after_a_signal() {
    let service = Service::start();
    let mut command = isolated();
    command.args(["-S", &service.master.url(), "--min-replicas", "1", "--connect-timeout", "20s"]);
    command.args(["run", "--ttl", "10m", "job", "sh", "-c", PATIENT]);
    let mut job = Running::begin(command);
    service.replica.kill();
    drop(job.0.stdin.take());
    job.await_message("waiting up to");
    let begun = std::time::Instant::now();
    job.signal(libc::SIGTERM);
    assert_eq!((code(&job.finish()), service.master.get("job")), (7, None));
    assert!(begun.elapsed().as_secs() < 5);
}

#[test]
fn a_scheduled_job_that_fails_for_lack_of_replicas_does_not_wait_for_them() {
    let master = Node::start(&[]);
    let mut command = isolated();
    command.args(["-S", &master.url(), "--min-replicas", "1", "run", "-n", "--min-hold", "50s", "job", "true"]);
    let output = Running::start(command).finish();
    assert_eq!((code(&output), master.get("job")), (69, None), "{output:?}");
    assert!(!stderr(&output).contains("the release"), "{output:?}");
}

#[test]
fn unlock_outlasts_a_failover() {
    let service = Service::start();
    let token = stdout(&service.redlock(&["lock", "-t", "30s", "-w", "10", "job"]).output().unwrap());
    service.refuse_writes();
    let unlock = service.await_request(|| Running::start(service.redlock(&["unlock", "job", token.trim()])));
    let _replica = service.fail_over();
    assert_eq!((code(&unlock.finish()), service.replica.get("job")), (0, None));
}

#[test]
fn the_doctor_says_that_replicas_need_a_permission_too() {
    let service = Service::start();
    service.master.cli(&["ACL", "SETUSER", "default", "-wait"]);
    let said = stdout(&service.redlock(&["doctor"]).output().unwrap());
    assert!(said.contains("also on every replica:\n        ACL SETUSER default +wait\n"), "{said}");
}
