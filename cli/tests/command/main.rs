//! The command as a shell meets it: real servers, real jobs, exit statuses, signals.

mod clusters;
mod cures;
mod descendants;
mod doctor;
mod environment;
mod failovers;
mod forced_unlock;
mod kinds;
mod list;
mod losses;
mod manual;
mod once;
mod restarts;
mod run;
mod running;
mod sandboxes;
mod scripts;
mod search;
mod sentinels;
mod settings;
mod signals;
mod survivals;
mod terminals;
mod tokens;
mod topologies;
mod trials;
mod waits;

use std::fs;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Command, Output, Stdio};

use running::Running;
use support::{Cluster, Node, SOON, wait_for};

/// A job that writes "beat" again and again, and "term" when it is asked to end, which it ignores.
const DEAF: &str = "trap 'echo term >>\"$0\"' TERM; while :; do echo beat >>\"$0\"; sleep 0.02; done";
/// A job like the one above that ends when asked.
const OBEDIENT: &str = "trap 'echo term >>\"$0\"; exit 3' TERM; while :; do echo beat >>\"$0\"; sleep 0.02; done";
/// A job for [`Running::begin`]. It works until [`Running::end`], and then exits with 7.
const PATIENT: &str = "echo; read line; exit 7";

/// The command on these nodes, with nothing of our own environment that could tell it of others.
fn redlock(cluster: &Cluster, arguments: &[&str]) -> Command {
    let mut command = bare(arguments);
    command.env("REDLOCK_SERVERS", cluster.urls().join(" "));
    command
}

/// The command without nodes. Unless the arguments set a node timeout, it gets one that a busy machine does not exceed.
fn bare(arguments: &[&str]) -> Command {
    let mut command = isolated();
    if !arguments.contains(&"--node-timeout") {
        command.args(["--node-timeout", "2s"]);
    }
    command.args(arguments);
    command
}

/// The command without arguments, and without the variables and files that could configure it.
fn isolated() -> Command {
    // A shell starts background jobs, such as these tests, with SIGINT ignored, and everything that they start inherits
    // this.
    // SAFETY: the default disposition has no handler.
    unsafe { libc::signal(libc::SIGINT, libc::SIG_DFL) };
    let mut command = Command::new(env!("CARGO_BIN_EXE_redlock"));
    command.stdin(Stdio::null());
    command
        .env_remove("REDLOCK_CONFIG")
        .env_remove("REDLOCK_MIN_REPLICAS")
        .env_remove("REDLOCK_RESTART_GUARD")
        .env_remove("REDLOCK_TTL")
        .env_remove("REDLOCK_PASSWORD")
        .env_remove("REDLOCK_SERVERS")
        .env_remove("REDIS_URL");
    command.env("HOME", "/nonexistent").env_remove("XDG_CONFIG_HOME");
    command
}

/// Takes a lock for 5 seconds, and extends it without naming a TTL. Returns the output of the extension.
fn lock_for_default_ttl(command: impl Fn() -> Command, name: &str) -> Output {
    let token = stdout(&command().args(["lock", "--ttl", "5s", name]).output().unwrap());
    command().args(["extend", name, token.trim()]).output().unwrap()
}

/// The exit status as a shell reports it. Only SIGINT may end the command itself.
fn code(output: &Output) -> i32 {
    let interrupted = (output.status.signal() == Some(libc::SIGINT)).then_some(128 + libc::SIGINT);
    output.status.code().or(interrupted).unwrap_or_else(|| panic!("ended by a signal: {output:?}"))
}

fn stdout(output: &Output) -> String {
    String::from_utf8(output.stdout.clone()).expect("the command prints UTF-8")
}

fn stderr(output: &Output) -> String {
    String::from_utf8(output.stderr.clone()).expect("the command prints UTF-8")
}

fn json(output: &Output) -> serde_json::Value {
    serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{error}: {output:?}"))
}

fn beats(path: &str) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

fn is_held(cluster: &Cluster, name: &str) -> bool {
    cluster.holding(name) > cluster.len() / 2
}

/// Returns when a client has queued for the lock. By then, the command handles signals.
#[track_caller]
fn await_waiter(cluster: &Cluster, name: &str) {
    assert!(wait_for(SOON, || cluster.holding(&format!("{name}:redlock-queue")) > 0), "nobody waits for {name}");
}

/// Returns when the node has executed the next extension of the lock.
#[track_caller]
fn await_extension(node: &Node, name: &str) {
    let mut left_ms = node.pttl_ms(name);
    let is_extended = || std::mem::replace(&mut left_ms, node.pttl_ms(name)) < left_ms;
    assert!(wait_for(SOON, is_extended), "{name} is not extended");
}

fn signal(pid: i32, signal: libc::c_int) {
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), nix::sys::signal::Signal::try_from(signal).unwrap())
        .expect("it runs");
}
