//! `redlock run` between the job, its terminal, its shell and its supervisor.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::process::Stdio;
use std::time::{Duration, Instant};

use crate::{DEAF, OBEDIENT, Running, SOON, await_extension, await_waiter, bare, beats, code, redlock, signal};
use support::peer::Peer;
use support::{Cluster, TempDir, is_stopped, resource, wait_for};

#[test]
fn a_job_dies_with_its_parent() {
    let (cluster, directory) = (Cluster::start(3), TempDir::new());
    // The command itself, and a process that it started.
    for script in [DEAF, "sh -c \"$1\" \"$0\" & wait"] {
        let name = resource("job");
        let path = directory.path().join(&name);
        let path = path.to_str().expect("UTF-8");
        let job = Running::start(redlock(&cluster, &["run", &name, "sh", "-c", script, path, DEAF]));
        assert!(wait_for(SOON, || beats(path).contains("beat")));
        job.signal(libc::SIGKILL);
        drop(job);
        let is_quiet = || {
            let before = beats(path);
            std::thread::sleep(Duration::from_millis(200));
            beats(path) == before
        };
        assert!(wait_for(SOON, is_quiet), "{script}: the job goes on");
    }
}

/// Ctrl-Z in a pipeline, where the job is not in the foreground. Nothing would extend the lock of a job that goes on.
#[test]
fn a_job_stops_with_its_guardian_also_while_metrics_are_served() {
    let (cluster, directory) = (Cluster::start(1), TempDir::new());
    let name = resource("job");
    let path = directory.path().join(&name);
    let path = path.to_str().expect("UTF-8");
    let address = format!("127.0.0.1:{}", support::spawn::free_port());
    let job = Running::start(redlock(&cluster, &["run", "--metrics", &address, &name, "sh", "-c", OBEDIENT, path]));
    for _ in 0..5 {
        let before = beats(path);
        assert!(wait_for(SOON, || beats(path) != before), "it runs");
        job.stop(libc::SIGTSTP);
        let is_quiet = || {
            let before = beats(path);
            std::thread::sleep(Duration::from_millis(100));
            beats(path) == before
        };
        assert!(wait_for(SOON, is_quiet), "the job goes on");
        job.signal(libc::SIGCONT);
    }
    job.signal(libc::SIGTERM);
    assert_eq!(code(&job.finish()), 3);
}

/// Otherwise nothing would extend the lock of a job that has just begun.
#[test]
fn a_job_stops_with_its_guardian_from_its_first_moment_on() {
    let cluster = Cluster::start(1);
    for _ in 0..20 {
        let mut job =
            Running::start(redlock(&cluster, &["run", &resource("job"), "sh", "-c", "echo $$; exec sleep 60"]));
        let mut pid = String::new();
        BufReader::new(job.0.stdout.as_mut().expect("a pipe")).read_line(&mut pid).unwrap();
        job.signal(libc::SIGTSTP);
        let pid = pid.trim().parse().expect("the job's own number");
        assert!(wait_for(SOON, || is_stopped(pid)), "the job goes on");
    }
}

/// Ubuntu 24.04 refuses them to ordinary users, unless kernel.apparmor_restrict_unprivileged_userns is 0.
fn lacks_containers() -> bool {
    let arguments = ["--user", "--map-root-user", "--pid", "--fork", "true"];
    let works = std::process::Command::new("unshare").args(arguments).output().is_ok_and(|done| done.status.success());
    if !works {
        support::missing("user namespaces");
    }
    !works
}

/// As a container's first process it gets orphans to bury, and signals have no default action.
#[test]
fn it_can_be_the_first_process_of_a_container() {
    if lacks_containers() {
        return;
    }
    let cluster = Cluster::start(1);
    let inner = redlock(&cluster, &["run", &resource("job"), "sh", "-c", "(sleep 0.1 &); sleep 0.3; exit 3"]);
    let mut outer = std::process::Command::new("unshare");
    outer.args(["--user", "--map-root-user", "--pid", "--fork"]).arg(inner.get_program()).args(inner.get_args());
    outer.envs(inner.get_envs().filter_map(|(name, value)| Some((name, value?))));
    let output = outer.output().expect("util-linux is on every Linux");
    assert_eq!(code(&output), 3, "{output:?}");
}

/// The children of a shell that executes `redlock` pass to it, as every orphan of a container passes to its first process.
#[cfg(target_os = "linux")]
#[test]
fn orphans_are_reaped_during_the_wait_for_a_lock() {
    let (cluster, name) = (Cluster::start(1), resource("job"));
    assert_eq!(code(&redlock(&cluster, &["lock", "--ttl", "10m", &name]).output().unwrap()), 0);
    for arguments in [&["run", &name, "true"][..], &["lock", "-t", "30s", "-w", "10m", &name], &["wait", &name]] {
        let inner = redlock(&cluster, arguments);
        let mut outer = std::process::Command::new("sh");
        outer.args(["-c", "for i in 1 2 3; do sleep 60 >&- 2>&- & done; exec \"$@\"", "sh"]);
        outer.arg(inner.get_program()).args(inner.get_args());
        outer.envs(inner.get_envs().filter_map(|(name, value)| Some((name, value?))));
        cluster[0].cli(&["CONFIG", "RESETSTAT"]);
        let standby = Running::start(outer);
        assert!(wait_for(SOON, || cluster[0].cli(&["INFO", "commandstats"]).contains("cmdstat_eval")), "{arguments:?}");
        let orphans = children(standby.0.id());
        assert_eq!(orphans.len(), 3);
        orphans.into_iter().for_each(|orphan| signal(orphan, libc::SIGKILL));
        assert!(wait_for(SOON, || children(standby.0.id()).is_empty()), "{arguments:?} leaves zombies");
    }
}

/// The SIGTERM of a container's runtime reaches the job, although the kernel gives a first process no default action.
#[test]
fn a_container_that_is_stopped_stops_its_job() {
    if lacks_containers() {
        return;
    }
    let (cluster, directory) = (Cluster::start(1), TempDir::new());
    let name = resource("job");
    let path = directory.path().join("beats");
    let path = path.to_str().expect("UTF-8");
    let inner = redlock(&cluster, &["run", &name, "sh", "-c", OBEDIENT, path]);
    let mut outer = std::process::Command::new("unshare");
    outer.args(["--user", "--map-root-user", "--pid", "--fork", "--kill-child"]);
    outer.arg(inner.get_program()).args(inner.get_args());
    outer.envs(inner.get_envs().filter_map(|(name, value)| Some((name, value?))));
    let container = Running::start(outer);
    assert!(wait_for(SOON, || beats(path).contains("beat")));
    let first = children(container.0.id());
    assert_eq!(first.len(), 1, "{first:?}");
    signal(first[0], libc::SIGTERM);
    assert_eq!(code(&container.finish()), 3);
    assert_eq!(beats(path).lines().last(), Some("term"));
    assert_eq!(cluster.holding(&name), 0, "released");
}

fn children(parent: u32) -> Vec<i32> {
    let listed = fs::read_to_string(format!("/proc/{parent}/task/{parent}/children")).unwrap_or_default();
    listed.split_whitespace().filter_map(|pid| pid.parse().ok()).collect()
}

#[test]
fn ctrl_c_ends_every_phase() {
    // Before anything is connected: nodes that take connections and say nothing.
    let silent: Vec<Peer> = (0..3).map(|_| Peer::silent()).collect();
    let urls = silent.iter().map(Peer::url).collect::<Vec<_>>().join(" ");
    let mut command = bare(&["run", "-w", "60", "x", "true"]);
    command.env("REDLOCK_SERVERS", urls);
    let connecting = Running::start(command);
    assert!(wait_for(SOON, || silent.iter().all(|peer| peer.connections() > 0)));
    let begun = Instant::now();
    connecting.signal(libc::SIGINT);
    let output = connecting.finish();
    // Too late for the call, perhaps, that may have failed by itself.
    assert!([130, 69].contains(&code(&output)) && begun.elapsed() < Duration::from_secs(10), "{output:?}");

    // While the job runs it is the job's to say what happens.
    let (cluster, directory) = (Cluster::start(3), TempDir::new());
    for (script, expected) in [
        ("echo beat >\"$0\"; exec sleep 30", 130),
        ("trap 'exit 4' INT; while :; do echo beat >\"$0\"; sleep 0.02; done", 4),
    ] {
        let name = resource("job");
        let path = directory.path().join(&name);
        let path = path.to_str().expect("UTF-8");
        let job = Running::start(redlock(&cluster, &["run", &name, "sh", "-c", script, path]));
        assert!(wait_for(SOON, || beats(path).contains("beat")));
        job.signal(libc::SIGINT);
        assert_eq!(code(&job.finish()), expected);
        assert_eq!(cluster.holding(&name), 0, "released");
    }

    // While a lost job has its grace: Ctrl-C does not end the guardian before the job.
    let name = resource("job");
    let path = directory.path().join(&name);
    let path = path.to_str().expect("UTF-8");
    let arguments = ["run", "-t", "30s", "--grace", "10s", &name, "sh", "-c", DEAF, path];
    let job = Running::start(redlock(&cluster, &arguments));
    assert!(wait_for(SOON, || beats(path).contains("beat")));
    job.lose_key(&cluster, &name);
    assert!(wait_for(SOON, || beats(path).contains("term")));
    job.signal(libc::SIGINT);
    let output = job.finish();
    assert_eq!(code(&output), 76, "{output:?}");
    let quiet = beats(path);
    std::thread::sleep(Duration::from_millis(100));
    assert_eq!(beats(path), quiet, "nothing of the job is left");
}

/// A shell continues with the next command of a script unless the interrupted one dies of the signal.
#[test]
fn ctrl_c_on_a_terminal_ends_the_script_around_the_job() {
    if support::lacks("script") {
        return;
    }
    let cluster = Cluster::start(1);
    let held = resource("held");
    assert_eq!(code(&redlock(&cluster, &["lock", "-t", "30s", &held]).output().unwrap()), 0);
    let itself = env!("CARGO_BIN_EXE_redlock");
    for script in [
        format!("'{itself}' run {} sh -c 'echo ready; exec sleep 30'; echo next", resource("job")),
        format!("'{itself}' run {} sh -c 'echo ready; exec sleep 30' </dev/null; echo next", resource("job")),
        format!("echo ready; '{itself}' run {held} true; echo next"),
    ] {
        // A terminal around a shell.
        let mut terminal = std::process::Command::new("script");
        terminal.args(["-qefc", &format!("bash -c \"{script}\""), "/dev/null"]);
        terminal.env("REDLOCK_SERVERS", cluster.urls().join(" ")).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut terminal = Running(terminal.spawn().expect("util-linux is on every Linux"));
        let mut output = BufReader::new(terminal.0.stdout.take().expect("a pipe")).lines();
        assert_eq!(output.next().unwrap().unwrap(), "ready");
        if script.contains(&held) {
            await_waiter(&cluster, &held);
        }
        let mut keyboard = terminal.0.stdin.take().expect("a pipe");
        keyboard.write_all(b"\x03").unwrap();
        let rest: Vec<String> = output.map(Result::unwrap).collect();
        assert!(!rest.iter().any(|line| line.contains("next")), "{script}: {rest:?}");
        drop(keyboard);
        terminal.finish();
    }
}

/// A job that took the terminal from the background would end the interactive shell.
#[test]
fn a_job_in_the_background_leaves_the_terminal_to_the_shell() {
    if support::lacks("script") {
        return;
    }
    let (cluster, directory) = (Cluster::start(1), TempDir::new());
    let typed = directory.path().join("typed");
    let mut terminal = std::process::Command::new("script");
    terminal.args(["-qefc", "bash --norc -i", "/dev/null"]).env("REDLOCK_SERVERS", cluster.urls().join(" "));
    let terminal = terminal.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
    let mut terminal = Running(terminal.expect("util-linux is on every Linux"));
    let mut keyboard = terminal.0.stdin.take().expect("a pipe");
    let (itself, begun) = (env!("CARGO_BIN_EXE_redlock"), directory.path().join("begun"));
    let run = |rest: &str| format!("'{itself}' run {} sh -c 'echo >{}; {rest}'", resource("job"), begun.display());
    let await_job = || assert!(wait_for(SOON, || fs::remove_file(&begun).is_ok()), "the job does not begin");
    writeln!(keyboard, "{} &", run("exec sleep 30")).unwrap();
    await_job();
    writeln!(keyboard, "echo > '{}'", typed.display()).unwrap();
    assert!(wait_for(SOON, || typed.exists()), "the shell still reads");
    writeln!(keyboard, "kill %1").unwrap();
    // A pager in the same pipeline also reads the keyboard.
    let (read, pager) = (directory.path().join("read"), "read key </dev/tty; echo");
    let job = run(&format!("until [ -e {} ]; do sleep 0.02; done", read.display()));
    writeln!(keyboard, "{job} | sh -c '{pager} >{}'", read.display()).unwrap();
    await_job();
    writeln!(keyboard, "q").unwrap();
    assert!(wait_for(SOON, || read.exists()), "the pager still reads");
    writeln!(keyboard, "exit").unwrap();
    drop(keyboard);
    terminal.finish();
}

/// As ssh and sudo do to ask for a password.
#[test]
fn a_job_in_a_pipeline_may_ask_the_user() {
    if support::lacks("script") {
        return;
    }
    let cluster = Cluster::start(1);
    let itself = env!("CARGO_BIN_EXE_redlock");
    let ask = "cat; read answer </dev/tty; echo got \\$answer";
    let script = format!("echo ready | '{itself}' run {} sh -c '{ask}'", resource("job"));
    let mut terminal = std::process::Command::new("script");
    terminal.args(["-qefc", &format!("bash -c \"{script}\""), "/dev/null"]);
    terminal.env("REDLOCK_SERVERS", cluster.urls().join(" ")).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut terminal = Running(terminal.spawn().expect("util-linux is on every Linux"));
    let mut output = BufReader::new(terminal.0.stdout.take().expect("a pipe"));
    let mut line = String::new();
    output.read_line(&mut line).unwrap();
    assert_eq!(line.trim_end(), "ready");
    let mut keyboard = terminal.0.stdin.take().expect("a pipe");
    writeln!(keyboard, "yes").unwrap();
    assert_eq!(code(&terminal.finish()), 0);
    output.read_to_string(&mut line).unwrap();
    assert!(line.contains("got yes"), "{line}");
}

/// A deployment: the job's shell dies at once, while the program that it started finishes its work.
#[test]
fn after_a_terminating_signal_the_lock_lasts_until_the_whole_job_has_ended() {
    let (cluster, directory) = (Cluster::start(1), TempDir::new());
    let program = "trap 'echo term >>\"$0\"' TERM; echo $PPID >\"$0\"; until [ -e \"$0.end\" ]; do sleep 0.02; done";
    // The second shell exits normally, as npm does. The third is signalled directly, as by a terminal.
    for (shell, is_direct, status) in [
        ("sh -c \"$1\" \"$0\"; echo done", false, 128 + libc::SIGTERM),
        ("trap 'exit 5' TERM; sh -c \"$1\" \"$0\" & wait", false, 5),
        ("sh -c \"$1\" \"$0\"; echo done", true, 128 + libc::SIGTERM),
    ] {
        let name = resource("job");
        let path = directory.path().join(&name);
        let path = path.to_str().expect("UTF-8");
        let arguments = ["run", "-t", "3s", "--grace", "10ms", &name, "sh", "-c", shell, path, program];
        let job = Running::start(redlock(&cluster, &arguments));
        assert!(wait_for(SOON, || beats(path).ends_with('\n')));
        let first: i32 = beats(path).trim().parse().expect("the ID of the shell");
        signal(if is_direct { -first } else { job.pid() }, libc::SIGTERM);
        assert!(wait_for(SOON, || beats(path).contains("term") && !fs::exists(format!("/proc/{first}")).unwrap()));
        await_extension(&cluster[0], &name);
        fs::write(format!("{path}.end"), "").unwrap();
        assert_eq!((code(&job.finish()), cluster.holding(&name)), (status, 0), "{shell}");
    }
}

#[test]
fn a_real_time_signal_ends_the_command_only_if_it_kills_the_job() {
    let cluster = Cluster::start(1);
    let number = libc::SIGRTMIN() + 1;
    let kill_itself = format!("kill -{number} $$");
    // The orphan's entry in /proc disappears when `redlock` has reaped it.
    let kill_orphan = format!(
        "orphan=$(sleep 60 >/dev/null & echo $!); kill -{number} $orphan
         while [ -e /proc/$orphan ]; do sleep 0.02; done; exit 7"
    );
    for (job, status) in [(kill_itself, 128 + number), (kill_orphan, 7)] {
        let output = Running::start(redlock(&cluster, &["run", "job", "sh", "-c", &job])).finish();
        assert_eq!((code(&output), cluster.holding("job")), (status, 0), "{job}: {output:?}");
    }
}
