//! `redlock run` when the lock cannot be extended or is lost: the job must not work on without it.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Output};
use std::time::{Duration, Instant, SystemTime};

use crate::{DEAF, OBEDIENT, PATIENT, Running, SOON, await_extension, bare, beats, code, redlock, signal, stderr};
use support::clock::wrong_clock;
use support::proxy::Proxy;
use support::{Cluster, TempDir, is_stopped, resource, wait_for};

/// The first extension, the grace period and the end of the lock are 2 s apart. A silent node fails well within that time.
const SHORT_LOCK: [&str; 7] = ["run", "-t", "6s", "--grace", "2s", "--node-timeout", "300ms"];
const SHORT_TTL: Duration = Duration::from_secs(6);

/// How long the job went on after this time. `redlock` itself still tries to release the lock.
fn worked_since(begun: SystemTime, path: &str) -> Duration {
    let last = fs::metadata(path).and_then(|file| file.modified()).expect("the job has written");
    last.duration_since(begun).unwrap_or_default()
}

#[track_caller]
fn assert_lost(output: &Output, words: &str) {
    assert!(code(output) == 76 && stderr(output).contains(words), "{output:?}");
}

/// Stops two of three nodes under a job, so that nothing can be extended. Returns how long the job worked on, and the
/// last line that it wrote.
fn silence_a_majority(script: &str) -> (Duration, String) {
    let (cluster, directory) = (Cluster::start(3), TempDir::new());
    let name = resource("job");
    let path = directory.path().join(&name);
    let path = path.to_str().expect("UTF-8");
    let job = Running::start(redlock(&cluster, &[&SHORT_LOCK[..], &[&name, "sh", "-c", script, path]].concat()));
    assert!(wait_for(SOON, || beats(path).contains("beat")));
    let begun = SystemTime::now();
    cluster.iter().take(2).for_each(support::Node::stop);
    let output = job.finish();
    assert!(beats(path).contains("term"), "SIGTERM comes first");
    let said = stderr(&output);
    assert!(said.contains("the lock expires in"), "{output:?}");
    assert_eq!(said.matches("could not extend").count(), 1, "{output:?}");
    let mut lines = said.lines().filter(|line| line.starts_with("redlock: "));
    assert!(lines.all(|line| line.contains(&name)), "several jobs share a journal: {output:?}");
    assert_eq!(code(&output), 76, "whatever the job returns: {output:?}");
    let quiet = beats(path);
    std::thread::sleep(Duration::from_millis(100));
    assert_eq!(beats(path), quiet, "nothing of the job is left");
    (worked_since(begun, path), quiet.lines().last().expect("it has written").to_owned())
}

#[test]
fn a_job_is_ended_before_its_lock_when_a_majority_falls_silent() {
    let (worked, last_word) = silence_a_majority(OBEDIENT);
    assert!(worked < SHORT_TTL && last_word == "term", "{last_word} after {worked:?}");
}

/// SIGKILL is due only 50 ms before the end of the lock, and a busy machine can delay it by more. Load never makes it
/// early, however, so one punctual kill proves that the command aims at the right time.
#[test]
fn a_job_that_ignores_sigterm_is_killed_before_its_lock_ends() {
    let is_punctual = |_| {
        let (worked, last_word) = silence_a_majority(DEAF);
        assert!(worked < SHORT_TTL + Duration::from_secs(2) && last_word == "beat", "{last_word} after {worked:?}");
        worked < SHORT_TTL
    };
    assert!((0..5).any(is_punctual), "the job outlives its lock");
}

#[test]
fn a_job_is_ended_before_its_lock_when_a_majority_is_killed() {
    let (cluster, directory) = (Cluster::start(3), TempDir::new());
    let name = resource("job");
    let path = directory.path().join(&name);
    let path = path.to_str().expect("UTF-8");
    let job =
        Running::start(redlock(&cluster, &["run", "-t", "5s", "--grace", "2s", &name, "sh", "-c", OBEDIENT, path]));
    assert!(wait_for(SOON, || beats(path).contains("beat")));
    cluster[0].kill();
    std::thread::sleep(Duration::from_millis(500));
    assert!(!beats(path).contains("term"), "a minority is of no consequence");
    let begun = Instant::now();
    cluster[1].kill();
    let output = job.finish();
    assert!(begun.elapsed() < Duration::from_secs(5), "{:?}", begun.elapsed());
    assert_eq!(beats(path).lines().last(), Some("term"), "{output:?}");
}

/// One node misses two extensions, and then another loses the key. The lock now ends with its oldest key, in 3 s.
#[test]
fn a_job_gets_sigterm_before_the_end_of_a_lock_whose_deadline_has_moved_back() {
    let (cluster, directory) = (Cluster::start(3), TempDir::new());
    let name = resource("job");
    let path = directory.path().join(&name);
    let path = path.to_str().expect("UTF-8");
    let options = ["run", "-t", "12s", "--grace", "4s", "--node-timeout", "300ms"];
    let job = Running::start(redlock(&cluster, &[&options[..], &[&name, "sh", "-c", OBEDIENT, path]].concat()));
    assert!(wait_for(SOON, || beats(path).contains("beat") && cluster.holding(&name) == 3));
    let expiry = Instant::now() + Duration::from_millis(cluster[0].pttl_ms(&name).unsigned_abs());
    cluster[0].stop();

    std::thread::sleep(expiry - Instant::now() - Duration::from_secs(3));
    assert!(!beats(path).contains("term"), "a minority is of no consequence");
    cluster[1].cli(&["SET", &name, "rival"]);
    assert!(wait_for(SOON, || beats(path).contains("term")));
    let left = expiry.saturating_duration_since(Instant::now());
    assert!(left > Duration::from_secs(1), "SIGTERM came {left:?} before the expiry");
    assert_lost(&job.finish(), "the lock expires in");
}

/// The step leaves about 4 s of the lock, which is less than the grace period. The next extension is due a third of that
/// time later.
#[test]
fn a_step_of_the_clock_into_the_grace_period_does_not_stop_a_job() {
    assert_job_outlasts_step(false);
}

#[test]
fn a_step_of_the_clock_that_is_undone_does_not_stop_a_job() {
    assert_job_outlasts_step(true);
}

fn assert_job_outlasts_step(is_undone: bool) {
    let (cluster, directory) = (Cluster::start(1), TempDir::new());
    let (name, step) = (resource("job"), directory.path().join("step"));
    let mut command = redlock(&cluster, &["run", "-t", "30s", &name, "sh", "-c", PATIENT]);
    command.envs(wrong_clock(25_200, 0)).env("CLOCK_WRONG_AFTER", &step);
    let job = Running::begin(command);
    let is_tracked = || cluster[0].cli(&["INFO", "stats"]).contains("tracking_total_keys:1");
    assert!(wait_for(SOON, is_tracked));

    fs::write(&step, "").expect("a folder of ours");
    // The change of the key wakes the command, as the regular look at its Sentinels does.
    cluster[0].cli(&["PEXPIRE", &name, "25000"]);
    if is_undone {
        // The command has seen the step when it tracks the key again.
        assert!(wait_for(SOON, is_tracked));
        fs::remove_file(&step).expect("a file of ours");
        cluster[0].cli(&["PEXPIRE", &name, "25000"]);
    }
    await_extension(&cluster[0], &name);
    let output = job.end();
    assert_eq!(code(&output), 7, "{output:?}");
}

/// Packets vanish in both directions, connections stay: neither side is told.
#[test]
fn a_partition_ends_the_job_and_a_short_one_does_not() {
    let (cluster, directory) = (Cluster::start(3), TempDir::new());
    let proxies: Vec<Proxy> = cluster.iter().map(|node| Proxy::to(node.port())).collect();
    let urls = proxies.iter().map(Proxy::url).collect::<Vec<_>>().join(" ");
    let name = resource("job");
    let path = directory.path().join(&name);
    let path = path.to_str().expect("UTF-8");
    let mut command = bare(&[&SHORT_LOCK[..], &[&name, "sh", "-c", OBEDIENT, path]].concat());
    command.env("REDLOCK_SERVERS", urls);
    let mut job = Running::start(command);
    assert!(wait_for(SOON, || beats(path).contains("beat")));
    let started = Instant::now();
    let cut = || {
        proxies.iter().take(2).for_each(|proxy| {
            proxy.hold_to_server();
            proxy.hold_to_client();
        });
    };
    cut();
    job.await_message("could not extend");
    proxies.iter().for_each(Proxy::release);
    // Without an extension since the partition, the grace period would have begun after 4 s.
    let extends_late = || {
        await_extension(&cluster[0], &name);
        started.elapsed() > Duration::from_secs(4)
    };
    assert!(wait_for(SOON, extends_late) && !beats(path).contains("term"), "a short partition is survived");
    let begun = SystemTime::now();
    cut();
    let output = job.finish();
    let worked = worked_since(begun, path);
    assert!(worked < SHORT_TTL, "the job outlived its lock: {worked:?}");
    assert!(beats(path).contains("term"), "SIGTERM comes first");
    assert!(stderr(&output).contains("the lock expires in"), "{output:?}");
    proxies.iter().for_each(Proxy::release);
}

#[test]
fn a_job_whose_keys_are_deleted_is_ended_at_once() {
    let cluster = Cluster::start(3);
    let name = resource("job");
    let job = Running::begin(redlock(&cluster, &["run", "-t", "600s", &name, "sh", "-c", PATIENT]));
    job.lose_key(&cluster, &name);
    assert_lost(&job.finish(), "is lost (nodes 1,2,3: the key was deleted): stopping");
}

#[test]
fn a_loss_is_told_with_its_reason() {
    let cluster = Cluster::start(1);
    let name = resource("job");
    for stop in [libc::SIGSTOP, libc::SIGTSTP] {
        let job = Running::begin(redlock(&cluster, &["run", "-t", "4s", "--grace", "1s", &name, "sh", "-c", PATIENT]));
        job.stop(stop);
        assert!(wait_for(SOON, || cluster.holding(&name) == 0));
        job.signal(libc::SIGCONT);
        assert_lost(&job.finish(), "this process was stopped");
    }
    let job = Running::begin(redlock(&cluster, &["run", &name, "sh", "-c", PATIENT]));
    // This pause has no consequence.
    job.stop(libc::SIGSTOP);
    std::thread::sleep(Duration::from_millis(400));
    job.signal(libc::SIGCONT);
    cluster[0].cli(&["SET", &name, &format!("{}@web-3:812", "0123456789abcdef".repeat(2)), "PX", "60000"]);
    assert_lost(&job.finish(), "node 1: held by web-3:812");
}

#[test]
fn a_pause_is_named_even_if_the_nodes_are_slow_to_confirm_the_loss() {
    let cluster = Cluster::start(1);
    let job = Running::begin(redlock(&cluster, &["run", "-t", "4s", "--grace", "1s", "job", "sh", "-c", PATIENT]));
    job.stop(libc::SIGSTOP);
    assert!(wait_for(SOON, || cluster.holding("job") == 0));
    cluster[0].stop();
    job.signal(libc::SIGCONT);
    assert_lost(&job.finish(), "this process was stopped");
}

#[test]
fn a_pause_does_not_hide_that_the_extensions_were_failing() {
    let cluster = Cluster::start(1);
    let mut job =
        Running::begin(redlock(&cluster, &["run", "-t", "6s", "--on-lost", "ignore", "job", "sh", "-c", PATIENT]));
    cluster[0].kill();
    job.await_message("could not extend");
    job.stop(libc::SIGSTOP);
    std::thread::sleep(SHORT_TTL);
    job.signal(libc::SIGCONT);
    let told = job.await_message("is lost");
    assert!(told.contains("is lost (no quorum") && told.contains("this process was stopped"), "{told}");
}

/// Without announcements, only the release shows the loss. The option recommended for cron must not hide it.
#[test]
fn a_loss_that_is_noticed_after_the_job_is_told_like_any_other() {
    let cluster = Cluster::start(3);
    let name = resource("job");
    let urls: Vec<String> = cluster.urls().iter().map(|url| format!("{url}?protocol=resp2")).collect();
    let mut command = bare(&["run", "-q", "-t", "60s", &name, "sh", "-c", PATIENT]);
    command.env("REDLOCK_SERVERS", urls.join(" "));
    let job = Running::begin(command);
    job.lose_key(&cluster, &name);
    assert_lost(&job.end(), "was lost");
}

#[test]
fn a_lost_lock_is_only_told_where_the_job_is_to_go_on() {
    let cluster = Cluster::start(3);
    let name = resource("job");
    let arguments = ["run", "-t", "60s", "--on-lost", "ignore", &name, "sh", "-c", PATIENT];
    let mut job = Running::begin(redlock(&cluster, &arguments));
    job.lose_key(&cluster, &name);
    job.await_message("is lost");
    let output = job.end();
    assert_eq!(code(&output), 7, "{output:?}");
}

/// As sudo does: nobody but root may signal such a job.
#[test]
fn a_job_that_cannot_be_ended_is_told_at_the_start_and_at_the_loss() {
    if !nix::unistd::geteuid().is_root() {
        return support::skipped("a job of another user, which only root can start");
    }
    let (cluster, directory) = (Cluster::start(1), TempDir::new());
    let name = resource("job");
    let copy = |from: &str, to: &str, mode: u32| {
        let path = directory.path().join(to);
        // A copy that this process had open for writing could not be executed while another test forks.
        assert!(Command::new("cp").arg(from).arg(&path).status().unwrap().success());
        fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
        path.to_str().expect("UTF-8").to_owned()
    };
    fs::set_permissions(directory.path(), fs::Permissions::from_mode(0o755)).unwrap();
    let command = copy(env!("CARGO_BIN_EXE_redlock"), "redlock", 0o755);
    let sudo = copy("/usr/bin/setpriv", "sudo", 0o4755);
    let inner = redlock(
        &cluster,
        &["run", "-t", "60s", &name, &sudo, "--reuid=0", "--regid=0", "--clear-groups", "sh", "-c", PATIENT],
    );
    let mut outer = Command::new("setpriv");
    outer.args(["--reuid=65534", "--regid=65534", "--clear-groups", &command]).args(inner.get_args());
    outer.envs(inner.get_envs().filter_map(|(name, value)| Some((name, value?))));
    let mut job = Running::begin(outer);
    job.await_message("sudo runs the job as another user");
    job.lose_key(&cluster, &name);
    job.await_message("continues without the lock");
    let output = job.end();
    assert_eq!(code(&output), 76, "{output:?}");
}

/// A shell that ends at SIGTERM leaves behind what it has started.
#[test]
fn no_process_of_a_job_outlives_a_lost_lock() {
    let (cluster, directory) = (Cluster::start(1), TempDir::new());
    let name = resource("job");
    let path = directory.path().join(&name);
    let path = path.to_str().expect("UTF-8");
    // It keeps no pipe of this test open.
    let script = "sh -c \"$1\" \"$0\" >/dev/null 2>&1 & wait";
    let arguments = ["run", "-t", "60s", "--grace", "2s", &name, "sh", "-c", script, path, DEAF];
    let job = Running::start(redlock(&cluster, &arguments));
    assert!(wait_for(SOON, || beats(path).contains("beat")));
    cluster[0].query(&[b"DEL", name.as_bytes()]);
    assert_eq!(code(&job.finish()), 76);
    assert!(beats(path).contains("term\nbeat"), "it has the same grace as the command");
    let quiet = beats(path);
    std::thread::sleep(Duration::from_millis(200));
    assert_eq!(beats(path), quiet, "nothing of the job is left");
}

/// A job that is stopped keeps its lock; losing the lock ends it all the same.
#[test]
fn a_stopped_job_keeps_its_lock_and_is_ended_with_it() {
    let (cluster, directory) = (Cluster::start(1), TempDir::new());
    let name = resource("job");
    let path = directory.path().join(&name);
    let path = path.to_str().expect("UTF-8");
    let script = format!("echo $$ >\"$0.pid\"; {OBEDIENT}");
    let job = Running::start(redlock(&cluster, &["run", "-t", "6s", &name, "sh", "-c", &script, path]));
    assert!(wait_for(SOON, || beats(path).contains("beat")));
    let pid: i32 = beats(&format!("{path}.pid")).trim().parse().expect("the job's own number");
    signal(pid, libc::SIGSTOP);
    assert!(wait_for(SOON, || is_stopped(pid)));
    await_extension(&cluster[0], &name);
    cluster[0].cli(&["DEL", &name]);
    let output = job.finish();
    assert_eq!(code(&output), 76, "{output:?}");
    assert_eq!(beats(path).lines().last(), Some("term"), "it is continued to hear of it");
}

#[test]
fn a_job_is_ended_when_its_guardian_was_stopped_for_longer_than_the_lock() {
    let (cluster, directory) = (Cluster::start(3), TempDir::new());
    let name = resource("job");
    let path = directory.path().join("beats");
    let path = path.to_str().expect("UTF-8");
    let job = Running::start(redlock(&cluster, &["run", "-t", "2s", &name, "sh", "-c", DEAF, path]));
    // Stopped any earlier it would take the lock anew.
    assert!(wait_for(SOON, || beats(path).contains("beat")));
    job.stop(libc::SIGSTOP);
    assert!(wait_for(SOON, || cluster.holding(&name) == 0), "nobody extends it");
    job.signal(libc::SIGCONT);
    let output = job.finish();
    assert_eq!(code(&output), 76, "{output:?}");
}

/// Ctrl-Z, or a suspended machine: the lock is extended if it still can be.
#[test]
fn a_job_continues_when_its_guardian_was_stopped_for_less_than_the_lock() {
    let cluster = Cluster::start(3);
    let name = resource("job");
    let arguments = ["run", "-t", "6s", "--grace", "3s", &name, "sh", "-c", PATIENT];
    let job = Running::begin(redlock(&cluster, &arguments));
    job.stop(libc::SIGSTOP);
    let left_ms = || cluster.iter().map(|node| node.pttl_ms(&name)).max().expect("three nodes");
    assert!(wait_for(SOON, || left_ms() < 2_800), "the grace period begins");
    job.signal(libc::SIGCONT);
    assert!(wait_for(SOON, || left_ms() > 3_000), "it is extended");
    // The command gives this extension 500 ms, and then it would stop the job.
    std::thread::sleep(Duration::from_millis(700));
    let output = job.end();
    assert_eq!((code(&output), stderr(&output).as_str()), (7, ""));
}

/// The job fills the pipe of its standard error, which is read only at the end.
#[test]
fn a_job_is_stopped_although_nobody_reads_its_output() {
    let flood = "echo; trap 'echo term >\"$0\"; exit 3' TERM; yes >&2 & wait";
    for (options, is_outage, reason) in
        [(&["--max-hold", "1s"][..], false, "longer than --max-hold"), (&["--ttl", "3s"], true, "stopping the job")]
    {
        let cluster = Cluster::start(1);
        let directory = support::TempDir::new();
        let path = directory.path().join("signals");
        let mut command = redlock(&cluster, &[&["run"], options, &["job", "sh", "-c", flood]].concat());
        command.arg(&path);
        let mut job = Running::begin(command);
        if is_outage {
            cluster[0].kill();
        }

        assert!(wait_for(SOON, || path.exists()), "{options:?}: the job gets no SIGTERM");
        assert!(is_outage || wait_for(SOON, || cluster.holding("job") == 0), "the lock is not released");

        let said = std::io::read_to_string(job.0.stderr.take().expect("a pipe")).unwrap();
        assert!(said.contains(reason), "{options:?}: {}", said.replace("y\n", ""));
        assert_eq!(code(&job.finish()), 76);
    }
}
