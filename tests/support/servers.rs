//! Starts real redis-servers for a command, or for a test program that is not written in Rust, with the fixture of the
//! Rust tests. `tools/servers` describes these uses.

use std::ffi::OsString;
use std::io::BufRead;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Command, ExitCode};
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;
use std::{env, io, panic};

use support::{Node, network, shards, spawn, wait_for};

/// How long the command may take to end after a signal.
const GRACE: Duration = Duration::from_secs(5);

fn main() -> ExitCode {
    panic::set_hook(Box::new(|panic| {
        let text = panic.payload().downcast_ref::<String>().map(String::as_str);
        eprintln!("servers: {}", text.or(panic.payload().downcast_ref().copied()).unwrap_or("failed"));
    }));
    let mut arguments = env::args_os().skip(1);
    let mode = arguments.next().unwrap_or_default();
    let count = arguments.next().and_then(|count| count.to_str()?.parse().ok()).unwrap_or(0);
    let rest: Vec<OsString> = arguments.collect();
    match (mode.to_str(), rest.split_first()) {
        (Some("run"), Some((dashes, command))) if count > 0 && dashes == "--" && !command.is_empty() => {
            run(&start(count, &[]), command, &[])
        }
        (Some("replicated"), Some((dashes, command))) if count > 0 && dashes == "--" && !command.is_empty() => {
            run_replicated(count, command)
        }
        (Some("serve"), _) if count > 0 => {
            let arguments: Vec<&str> = rest.iter().map(|argument| argument.to_str().expect("UTF-8")).collect();
            serve(&start(count, &arguments))
        }
        _ => {
            eprintln!("usage: tools/servers run|replicated N -- command...");
            ExitCode::from(2)
        }
    }
}

fn start(count: usize, arguments: &[&str]) -> Vec<Node> {
    (0..count).map(|_| Node::start(arguments)).collect()
}

/// Runs the command on masters that each have a replica, and checks that its clients have waited for those.
fn run_replicated(count: usize, command: &[OsString]) -> ExitCode {
    let masters = start(count, &["--repl-diskless-sync-delay", "0"]);
    let replica = |master: &Node| Node::start(&["--replicaof", "127.0.0.1", &master.port().to_string()]);
    let _replicas: Vec<Node> = masters.iter().map(replica).collect();
    masters.iter().for_each(Node::await_replica);
    masters.iter().for_each(|master| drop(master.cli(&["CONFIG", "RESETSTAT"])));
    let status = run(&masters, command, &[("REDLOCK_MIN_REPLICAS", "1")]);
    let has_waited = |master: &Node| master.cli(&["INFO", "commandstats"]).contains("cmdstat_wait:");
    assert!(status != ExitCode::SUCCESS || masters.iter().any(has_waited), "no client has used min_replicas");
    status
}

/// The signal that this process has received.
static SIGNAL: AtomicI32 = AtomicI32::new(0);

extern "C" fn note_signal(signal: libc::c_int) {
    SIGNAL.store(signal, Ordering::Relaxed);
}

/// Runs the command in its own process group, so that Ctrl-C reaches it once, through this process. Returns its exit
/// status.
fn run(nodes: &[Node], command: &[OsString], variables: &[(&str, &str)]) -> ExitCode {
    for signal in [libc::SIGINT, libc::SIGTERM, libc::SIGHUP] {
        // SAFETY: the handler only stores a number.
        unsafe { libc::signal(signal, note_signal as extern "C" fn(libc::c_int) as libc::sighandler_t) };
    }
    let urls = nodes.iter().map(Node::url).collect::<Vec<_>>().join(",");
    let pids = nodes.iter().map(|node| node.pid().to_string()).collect::<Vec<_>>().join(",");
    let mut running = Command::new(&command[0]);
    running.args(&command[1..]).process_group(0).envs(variables.iter().copied());
    running.env("REDLOCK_NODES", &urls).env("REDLOCK_TEST_NODES", &urls).env("REDLOCK_TEST_PIDS", pids);
    running.env("REDLOCK_TEST_FREE_PORT", spawn::free_port().to_string());
    running.env("REDLOCK_TEST_NETWORK", network::serve(nodes[0].port()));
    let cluster = shards::Service::start(variables.iter().any(|&(name, _)| name == "REDLOCK_MIN_REPLICAS"));
    running.env("REDLOCK_TEST_CLUSTER", &cluster.url);
    let mut child = match spawn::spawn(running) {
        Ok(child) => child,
        Err(error) => {
            eprintln!("servers: {}: {error}", command[0].display());
            return ExitCode::from(127);
        }
    };
    let group = -(child.id() as libc::pid_t);
    // SAFETY: no memory is involved.
    let pass_on = |signal| unsafe { libc::kill(group, signal) };
    let mut status = None;
    let mut is_over = || {
        status = child.try_wait().expect("it is our child");
        status.is_some()
    };
    while !wait_for(Duration::from_secs(3_600), || is_over() || SIGNAL.load(Ordering::Relaxed) != 0) {}
    let signal = SIGNAL.load(Ordering::Relaxed);
    if signal != 0 {
        pass_on(signal);
        wait_for(GRACE, is_over);
        pass_on(libc::SIGKILL);
        return ExitCode::from(128 + signal as u8);
    }
    let status = status.expect("it has ended");
    if status.signal().is_some() {
        // No shell sees the signal, so a crash would otherwise fail a suite without any message.
        eprintln!("servers: {} was ended by {status}", command[0].display());
    }
    ExitCode::from(status.code().unwrap_or(128 + status.signal().unwrap_or(0)) as u8)
}

/// Prints the port and the process id of each server. Then reads orders such as `kill 2`, and answers each with the
/// process id of this server, or 0 if it does not run any more. Ends with its input.
fn serve(nodes: &[Node]) -> ExitCode {
    for node in nodes {
        println!("{} {}", node.port(), node.pid());
    }
    for order in io::stdin().lock().lines().map_while(Result::ok) {
        let (what, node) = order.split_once(' ').expect("an order and a number");
        let node = &nodes[node.parse::<usize>().expect("a number")];
        match what {
            "stop" => node.stop(),
            "cont" => node.cont(),
            "kill" => node.kill(),
            "restart" => node.restart(),
            _ => panic!("unknown order: {what}"),
        }
        println!("{}", if what == "kill" { 0 } else { node.pid() });
    }
    ExitCode::SUCCESS
}
