//! `redlock run`: jobs, their exit statuses, their output and their metrics.

use std::fs;
use std::io::{Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::time::{Duration, Instant};

use crate::{OBEDIENT, PATIENT, Running, SOON, await_extension, await_waiter, beats, code, redlock, stderr, stdout};
use support::{Cluster, TempDir, resource, wait_for};

#[test]
fn a_job_runs_under_the_lock_and_its_status_passes_through() {
    let cluster = Cluster::start(3);
    let name = resource("job");
    let script = "echo; echo \"$REDLOCK_NAME $REDLOCK_TOKEN $REDLOCK_FENCE\"; read line; exit 7";
    let arguments = ["run", "--fence", "-t", "3s", "--grace", "10ms", &name, "--", "sh", "-c", script];
    let job = Running::begin(redlock(&cluster, &arguments));
    await_extension(&cluster[0], &name);
    let guardian = job.0.id();
    let status = stdout(&redlock(&cluster, &["status", &name]).output().unwrap());
    assert!(status.contains(&format!(":{guardian}, ")) && status.contains("held by "), "{status}");
    let output = job.end();
    assert_eq!(code(&output), 7, "{output:?}");
    let words = stdout(&output);
    let words: Vec<&str> = words.split_whitespace().collect();
    let (digits, holder) = words[1].split_once('@').expect("a label");
    assert_eq!((words[0], digits.len()), (name.as_str(), 32));
    assert!(holder.ends_with(&format!(":{guardian}")), "host and process: {holder}");
    assert!(words[2].parse::<u64>().is_ok_and(|fence| fence > 0));
    let inner =
        ["run", "--fence", "outer", env!("CARGO_BIN_EXE_redlock"), "run", &name, "sh", "-c", "echo $REDLOCK_FENCE"];
    assert_eq!(stdout(&redlock(&cluster, &inner).output().unwrap()), "\n", "the fencing token of another lock");
    assert_eq!(cluster.holding(&name), 0, "released");
}

#[test]
fn a_line_for_flock_works_with_the_same_options() {
    let cluster = Cluster::start(1);
    let run = |shell: &str, arguments: &[&str]| {
        let output = redlock(&cluster, &["run"]).args(arguments).env("SHELL", shell).output().unwrap();
        (code(&output), stdout(&output))
    };
    let line = "echo $0 $REDLOCK_NAME | cat; exit 3";
    assert_eq!(run("", &["-xn", "/run/a.lock", "-c", line]), (3, "/bin/sh /run/a.lock\n".to_owned()));
    assert_eq!(run("bash", &["-c", line, "a"]), (3, "bash a\n".to_owned()));
    assert_eq!(run("", &["a", "echo", "-c", "-s", "-x"]), (0, "-c -s -x\n".to_owned()), "the job's own options");
    for wrong in [&["a"][..], &["a", "-c"], &["a", "-c", "echo", "more"]] {
        assert_eq!(run("", wrong).0, 64, "{wrong:?}");
    }
    assert_eq!(code(&redlock(&cluster, &["lock", "-t", "30s", "-s", "read"]).output().unwrap()), 0);
    for (options, expected) in [("-ns", 0), ("-nx", 1), ("-nsx", 1), ("-nxs", 0)] {
        assert_eq!(run("", &[options, "read", "true"]).0, expected, "{options}");
    }
    for option in ["--nb", "--nonblocking", "--timeout=0.05"] {
        assert_eq!(run("", &[option, "-E", "9", "read", "true"]).0, 9, "{option}");
    }
    assert_eq!(run("", &["a", "echo", "--timeout", "1", "--nb"]), (0, "--timeout 1 --nb\n".to_owned()));
    for command in [&["lock", "-t", "30s"][..], &["wait"]] {
        let output = redlock(&cluster, command).args(["--timeout", "0.05", "read"]).output().unwrap();
        assert_eq!(code(&output), 1, "{command:?}");
    }
}

#[test]
fn a_job_that_cannot_be_started_is_told_as_shells_do() {
    let cluster = Cluster::start(1);
    let name = resource("job");
    for (program, expected) in [("/nonexistent/program", 127), ("/etc/passwd", 126)] {
        let output = redlock(&cluster, &["run", &name, program]).output().unwrap();
        assert_eq!(code(&output), expected, "{output:?}");
        assert!(stderr(&output).contains(program), "{output:?}");
        assert_eq!(cluster.holding(&name), 0, "released");
    }
    let output = redlock(&cluster, &["run", &name, "\x1b[31m\u{202e}"]).output().unwrap();
    let shown = stderr(&output);
    assert!(code(&output) == 127 && !shown.contains(['\x1b', '\u{202e}']), "the terminal stays as it is: {output:?}");
    let output = redlock(&cluster, &["run", &name, "cd /tmp; ls"]).output().unwrap();
    assert!(code(&output) == 127 && stderr(&output).contains("sh -c 'LINE'"), "{output:?}");
    let killed = redlock(&cluster, &["run", &name, "sh", "-c", "kill -9 $$"]).output().unwrap();
    assert_eq!(code(&killed), 137);
}

#[test]
fn what_the_system_refuses_is_no_bug_in_redlock() {
    let cluster = Cluster::start(1);
    for files in 4..12 {
        let inner = redlock(&cluster, &["run", "-w", "1s", "job", "true"]);
        let mut limited = std::process::Command::new("sh");
        limited.args(["-c", &format!("ulimit -n {files}; exec \"$0\" \"$@\"")]);
        limited.arg(inner.get_program()).args(inner.get_args());
        limited.envs(inner.get_envs().filter_map(|(name, value)| Some((name, value?))));
        let output = limited.output().unwrap();
        assert!([0, 69, 71].contains(&code(&output)), "{files} files: {output:?}");
        assert!(code(&output) != 71 || stderr(&output).contains("Too many open files"), "{output:?}");
    }
}

/// Some daemons and scripts ignore SIGCHLD, and everything that they start inherits this.
#[test]
fn the_end_of_a_job_is_noticed_where_the_caller_ignores_its_children() {
    let cluster = Cluster::start(1);
    let inner = redlock(&cluster, &["run", &resource("job"), "sh", "-c", "exit 3"]);
    let mut outer = std::process::Command::new("env");
    outer.arg("--ignore-signal=CHLD").arg(inner.get_program()).args(inner.get_args());
    outer.envs(inner.get_envs().filter_map(|(name, value)| Some((name, value?))));
    assert_eq!(code(&Running::start(outer).finish()), 3);
}

#[test]
fn a_waiter_runs_its_job_although_an_upgrade_has_replaced_the_program() {
    let (cluster, directory) = (Cluster::start(1), TempDir::new());
    let name = resource("job");
    let holder = Running::begin(redlock(&cluster, &["run", &name, "sh", "-c", PATIENT]));
    let program = directory.path().join("redlock");
    // A copy that this process had open for writing could not be executed while another test forks.
    let copied = std::process::Command::new("cp").arg(env!("CARGO_BIN_EXE_redlock")).arg(&program).status();
    assert!(copied.unwrap().success());
    let inner = redlock(&cluster, &["run", &name, "echo", "mine"]);
    let mut waiter = std::process::Command::new(&program);
    waiter.args(inner.get_args()).envs(inner.get_envs().filter_map(|(name, value)| Some((name, value?))));
    let waiter = Running::start(waiter);
    await_waiter(&cluster, &name);
    fs::remove_file(&program).unwrap();
    holder.signal(libc::SIGTERM);
    let output = waiter.finish();
    assert_eq!((code(&output), stdout(&output).as_str()), (0, "mine\n"), "{output:?}");
}

#[test]
fn a_job_ends_when_it_has_held_the_lock_for_the_longest_time() {
    let cluster = Cluster::start(1);
    let name = resource("job");
    // The second job needs time to set its trap, and its lock is extended in the meantime.
    for (ttl, grace, hold_ms, trap) in [("30s", "5s", 700, ""), ("3s", "100ms", 2_000, "trap '' TERM;")] {
        let hold = format!("{hold_ms}ms");
        let script = format!("{trap} while :; do sleep 0.05; done");
        let arguments = ["run", "-t", ttl, "--grace", grace, "--max-hold", &hold, &name, "sh", "-c", &script];
        let begun = Instant::now();
        let output = redlock(&cluster, &arguments).output().unwrap();
        assert_eq!(code(&output), 76, "{output:?}");
        assert!(begun.elapsed() >= Duration::from_millis(hold_ms), "{output:?}");
        assert!(stderr(&output).contains("--max-hold"), "{output:?}");
        assert_eq!(cluster.holding(&name), 0, "released");
    }
}

/// Nothing that cannot be written costs the job its guardian, or the guardian its exit status.
#[test]
fn a_full_disk_is_the_jobs_to_report() {
    let (cluster, directory) = (Cluster::start(3), TempDir::new());
    let full = || std::process::Stdio::from(fs::File::options().write(true).open("/dev/full").expect("Linux has it"));
    let name = resource("job");
    let job = ["run", &name, "sh", "-c", "echo lost || exit 28"];
    let output = redlock(&cluster, &job).stdout(full()).output().unwrap();
    assert_eq!(code(&output), 28, "{output:?}");
    assert_eq!(cluster.holding(&name), 0, "released");

    // Messages of the guardian itself.
    let path = directory.path().join(&name);
    let path = path.to_str().expect("UTF-8");
    let mut command = redlock(&cluster, &["run", "-t", "60s", &name, "sh", "-c", OBEDIENT, path]);
    let mut job = Running(command.stdout(full()).stderr(full()).spawn().expect("the command is built"));
    assert!(wait_for(SOON, || beats(path).contains("beat")));
    let second = redlock(&cluster, &["run", "-n", &name, "true"]).stderr(full()).output().unwrap();
    assert_eq!(code(&second), 1, "{second:?}");
    job.lose_key(&cluster, &name);
    assert!(wait_for(SOON, || job.0.try_wait().expect("it is our child").is_some()));
    assert_eq!(job.0.wait().expect("it ended").code(), Some(76));
    assert!(beats(path).contains("term"), "SIGTERM and a grace, as ever");

    // Metrics that cannot be written are no reason to end a job.
    let output = redlock(&cluster, &["run", "--metrics", "/nonexistent/x.prom", &name, "sh", "-c", "exit 6"]);
    let output = { output }.output().unwrap();
    assert_eq!(code(&output), 6, "{output:?}");
    assert!(stderr(&output).contains("trying again"), "{output:?}");

    for command in [&["status", "x"][..], &["doctor"], &["--json", "doctor"], &["version"], &["top", "-c", "1"]] {
        let output = redlock(&cluster, command).stdout(full()).output().unwrap();
        assert_eq!(code(&output), 74, "{command:?}: {output:?}");
    }
}

#[test]
fn metrics_go_to_a_file_or_are_served() {
    let (cluster, directory) = (Cluster::start(3), TempDir::new());
    let name = resource("job");
    let path = directory.path().join("redlock.prom");
    let file = path.to_str().expect("UTF-8");
    let output = redlock(&cluster, &["run", "--metrics", file, &name, "true"]).output().unwrap();
    assert_eq!(code(&output), 0, "{output:?}");
    let text = fs::read_to_string(&path).expect("written");
    assert!(text.contains(&format!("redlock_acquired_total{{name=\"{name}\"}} 1\n")), "{text}");
    let of_nodes = |metric: &str| format!("redlock_node_{metric}{{name=\"{name}\",node=\"redis://127.0.0.1:");
    assert_eq!(text.matches(&of_nodes("requests_total")).count(), 3, "{text}");
    assert!(!text.contains(&of_nodes("up")), "nobody looks at the nodes until the next run: {text}");
    // The node exporter rejects a sample that two files contain.
    let mut samples = text.lines().filter(|line| !line.starts_with('#'));
    assert!(samples.all(|sample| sample.contains(&name)), "{text}");

    let address = format!("localhost:{}", support::spawn::free_port());
    let job = Running::start(redlock(&cluster, &["run", "--metrics", &address, &name, "sleep", "30"]));
    let mut page = String::new();
    let held = format!("redlock_lease_held{{name=\"{name}\"}} 1\n");
    let is_served = || {
        let Ok(mut scraper) = std::net::TcpStream::connect(&address) else { return false };
        page.clear();
        let asked = scraper.write_all(b"GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n");
        asked.is_ok() && scraper.read_to_string(&mut page).is_ok() && page.contains(&held)
    };
    assert!(wait_for(SOON, is_served));
    assert!(page.starts_with("HTTP/1.1 200 OK\r\n"), "{page}");
    assert_eq!(page.matches(&of_nodes("up")).count(), 3, "{page}");
    // The next job of the same timer finds the address in use, and runs or fails as without metrics.
    let output = redlock(&cluster, &["run", "-n", "--metrics", &address, &name, "true"]).output().unwrap();
    assert_eq!(code(&output), 1, "{output:?}");
    assert!(stderr(&output).contains("exports no metrics"), "{output:?}");
    // A job that waits is visible, too.
    let file = directory.path().join("waiting.prom");
    let arguments = ["run", "--metrics", file.to_str().expect("UTF-8"), &name, "true"];
    let waiter = Running::start(redlock(&cluster, &arguments));
    let waits = held.replace(" 1", " 0");
    assert!(wait_for(SOON, || fs::read_to_string(&file).is_ok_and(|text| text.contains(&waits))));
    drop(waiter);
    job.signal(libc::SIGTERM);
    job.finish();
}

/// A nightly job lives for seconds, and its alerts compare nights.
#[test]
fn the_metrics_of_a_job_go_on_with_its_next_run() {
    let (cluster, directory) = (Cluster::start(1), TempDir::new());
    let (name, path) = (resource("job"), directory.path().join("job.prom"));
    let run = |cluster: &Cluster, job: &str| {
        let options = ["run", "-n", "--metrics", path.to_str().expect("UTF-8")];
        redlock(cluster, &[&options[..], &[&name, "sh", "-c", job]].concat()).output().unwrap()
    };
    let value = |metric: &str| -> Option<f64> {
        let text = fs::read_to_string(&path).expect("written");
        let sample = text.lines().find_map(|line| line.strip_prefix(&format!("redlock_{metric}{{name=\"{name}\"}} ")));
        sample.map(|value| value.parse().expect("a number"))
    };
    assert_eq!(code(&run(&cluster, "exit 1")), 1);
    assert_eq!((value("acquired_total"), value("last_success_timestamp_seconds")), (Some(1.0), None));
    let before = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_secs() as f64;
    assert_eq!(code(&run(&cluster, "exit 0")), 0);
    let succeeded = value("last_success_timestamp_seconds");
    assert!(succeeded.is_some_and(|time| time >= before), "{succeeded:?}");
    let token = stdout(&redlock(&cluster, &["lock", "-t", "30s", &name]).output().unwrap());
    assert_eq!(code(&run(&cluster, "exit 0")), 1);
    assert_eq!((value("acquired_total"), value("contended_total")), (Some(2.0), Some(1.0)));
    assert_eq!(code(&redlock(&cluster, &["unlock", &name, token.trim()]).output().unwrap()), 0);
    cluster[0].kill();
    assert_eq!(code(&run(&cluster, "exit 0")), 69);
    assert_eq!(code(&run(&cluster, "exit 0")), 69);
    assert_eq!((value("no_quorum_total"), value("last_success_timestamp_seconds")), (Some(2.0), succeeded));
}

#[test]
fn overlapping_runs_share_the_metrics_file_and_keep_its_mode() {
    let (cluster, directory) = (Cluster::start(1), TempDir::new());
    let (name, path) = (resource("job"), directory.path().join("job.prom"));
    fs::write(&path, "").unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o604)).unwrap();
    let path = path.to_str().expect("UTF-8");
    let run = |wait| redlock(&cluster, &["run", "-w", wait, "--metrics", path, &name, "sleep", "30"]);
    let has =
        |metric: &str, value: u32| beats(path).contains(&format!("redlock_{metric}{{name=\"{name}\"}} {value}\n"));
    let holder = Running::start(run("10"));
    assert!(wait_for(SOON, || has("lease_held", 1)));
    let skipped: Vec<Running> = (0..6).map(|_| Running::start(run("0"))).collect();
    skipped.into_iter().for_each(|run| assert_eq!(code(&run.finish()), 1));
    assert!(has("lease_held", 1) && has("contended_total", 6), "{}", beats(path));
    holder.signal(libc::SIGTERM);
    holder.finish();
    assert!(has("lease_held", 0) && has("contended_total", 6) && has("acquired_total", 1), "{}", beats(path));
    assert_eq!(fs::metadata(path).unwrap().permissions().mode() & 0o777, 0o604);
}
