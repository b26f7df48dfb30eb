//! `redlock run` in a sandbox that refuses system calls, as AWS Lambda refuses `prctl`.
#![cfg(target_os = "linux")]

use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use libc::{BPF_ABS, BPF_JEQ, BPF_JMP, BPF_K, BPF_LD, BPF_RET, BPF_W, SYS_prctl, c_long, sock_filter};
use support::{Cluster, SOON, wait_for};

use crate::{PATIENT, Running, await_extension, code, redlock, stderr};

/// `redlock run job sh -c SCRIPT`, for which these system calls fail with EPERM.
fn sandboxed(cluster: &Cluster, refused: &[c_long], script: &str) -> Command {
    let mut command = redlock(cluster, &["run", "--ttl", "6s", "job", "sh", "-c", script]);
    refuse(&mut command, refused);
    command
}

/// Lets these system calls fail with EPERM in a command and its descendants.
fn refuse(command: &mut Command, refused: &[c_long]) {
    let rule =
        |code: u32, skipped_if_false: u8, k: u32| sock_filter { code: code as u16, jt: 0, jf: skipped_if_false, k };
    // The number of the system call is the first field of `seccomp_data`.
    let mut rules = vec![rule(BPF_LD | BPF_W | BPF_ABS, 0, 0)];
    for &call in refused {
        rules.push(rule(BPF_JMP | BPF_JEQ | BPF_K, 1, call as u32));
        rules.push(rule(BPF_RET | BPF_K, 0, libc::SECCOMP_RET_ERRNO | libc::EPERM as u32));
    }
    rules.push(rule(BPF_RET | BPF_K, 0, libc::SECCOMP_RET_ALLOW));

    let install = move || {
        let filter = libc::sock_fprog { len: rules.len() as u16, filter: rules.as_mut_ptr() };
        nix::sys::prctl::set_no_new_privs()?;
        // SAFETY: the filter and its rules outlive the call.
        let result = unsafe { libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER, &raw const filter) };
        if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    };
    // SAFETY: between fork and exec, the closure only calls prctl, and allocates nothing.
    unsafe { command.pre_exec(install) };
}

/// Returns when `redlock` supervises its job. Before that, it may not have started the guard process.
#[track_caller]
fn begin(cluster: &Cluster, command: Command) -> Running {
    let job = Running::begin(command);
    await_extension(&cluster[0], "job");
    job
}

/// Kills `redlock`, and returns when no process of the job has its output open any more.
#[track_caller]
fn kill_and_await_job(mut job: Running) {
    job.signal(libc::SIGKILL);
    let output = job.0.stdout.take().expect("a pipe");
    assert!(wait_for(SOON, || support::is_readable(output.as_raw_fd(), 0)), "the job goes on");
}

#[test]
fn a_job_runs_where_prctl_is_refused() {
    let cluster = Cluster::start(1);
    let output = Running::begin(sandboxed(&cluster, &[SYS_prctl], PATIENT)).end();
    assert_eq!((code(&output), stderr(&output).as_str(), cluster.holding("job")), (7, "", 0));
}

#[test]
fn without_prctl_the_guard_process_kills_the_job_of_a_killed_command() {
    let cluster = Cluster::start(1);
    kill_and_await_job(begin(&cluster, sandboxed(&cluster, &[SYS_prctl], "echo; cat; exit")));
}

#[test]
fn without_prctl_the_lock_lasts_until_the_orphans_of_the_job_have_ended_although_nobody_reaps_them() {
    let cluster = Cluster::start(1);
    let inner = sandboxed(&cluster, &[], "sh -c 'trap \"\" TERM; echo; read line'; echo done");
    // `timeout` plays the first process of a container. It gets the orphans, but waits only for its own child.
    let mut init = Command::new("timeout");
    init.args(["--foreground", "--signal=KILL", "2m"]).arg(inner.get_program()).args(inner.get_args());
    init.envs(inner.get_envs().filter_map(|(name, value)| Some((name, value?))));
    // SAFETY: between fork and exec, the closure only calls prctl.
    unsafe { init.pre_exec(|| Ok(nix::sys::prctl::set_child_subreaper(true)?)) };
    refuse(&mut init, &[SYS_prctl]);

    let job = Running::begin(init);
    job.signal(libc::SIGTERM);
    await_extension(&cluster[0], "job");
    assert_eq!((code(&job.end()), cluster.holding("job")), (128 + libc::SIGTERM, 0));
}

/// The guard process needs a pipe.
#[cfg(not(posix_only))]
#[test]
fn without_a_guard_process_the_kernel_kills_the_job_of_a_killed_command() {
    let cluster = Cluster::start(1);
    kill_and_await_job(begin(&cluster, sandboxed(&cluster, &[libc::SYS_pipe2], PATIENT)));
}

#[test]
fn a_job_that_could_outlive_the_command_is_refused() {
    let cluster = Cluster::start(1);
    let output = Running::start(sandboxed(&cluster, &[SYS_prctl, libc::SYS_pipe2], "exec sleep 60")).finish();
    assert_eq!((code(&output), cluster.holding("job")), (71, 0), "{output:?}");
    assert!(stderr(&output).contains("cannot start the job's supervisor process"), "{output:?}");
}
