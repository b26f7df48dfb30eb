//! TLS connections that outlive their attempts, with real servers. `tests/engine/handshakes.rs` tests their timing.

use std::io::{ErrorKind, Read};
use std::net::TcpListener;
use std::thread;
use std::time::{Duration, Instant};

use crate::locking::*;
use redlock::core::report::Status;
use redlock::engine::{Credentials, Options, Redlock};
use support::tls::{Certificates, server_has_tls};
use support::{Node, Proxy, SOON, Sentinel, ran_in_own_process, spawn, wait_for};

/// Returns a server and its TLS port.
fn server(certificates: &Certificates, certificate: &str) -> (Node, u16) {
    let port = spawn::free_port();
    let arguments = certificates.arguments_of(certificate, port, false);
    (Node::start(&arguments.iter().map(String::as_str).collect::<Vec<_>>()), port)
}

/// Returns a client with the default connect timeout, whose first attempt has timed out in this stage.
fn after_a_timeout(url: String, stage: &str) -> Redlock {
    let connect_timeout_ms = Options::default().connect_timeout_ms;
    let handle = Redlock::new(&[url], &Options { tls_insecure: true, connect_timeout_ms, ..options() }).expect("a URL");
    assert!(wait_for(SOON, || handle.wait_ready(100, None).expect_err("no connection").message.contains(stage)));
    handle
}

#[test]
fn a_kept_login_gets_the_credentials_that_were_set_in_the_meantime() {
    if !server_has_tls() {
        return;
    }
    let certificates = Certificates::make();
    let (node, port) = server(&certificates, "server");
    node.cli(&["ACL", "SETUSER", "new", "on", ">secret", "allkeys", "allcommands"]);
    let proxy = Proxy::to(port);
    proxy.delay_to_client(700);
    let handle = after_a_timeout(format!("rediss://127.0.0.1:{}", proxy.port()), "still logging in");
    let credentials = Credentials { username: Some("new".into()), ..Credentials::password("secret") };
    handle.set_credentials(None, &credentials).expect("an open handle");
    node.cli(&["ACL", "SETUSER", "default", "resetkeys"]);
    proxy.delay_to_client(0);
    handle.lock(&request("job", ENDLESS_MS)).expect("only the new user may lock");
}

#[test]
fn a_sentinel_is_asked_again_if_its_answer_has_waited() {
    if !server_has_tls() {
        return;
    }
    let certificates = Certificates::make();
    let [(old, old_port), (new, new_port)] = [(); 2].map(|()| server(&certificates, "server"));
    let port = spawn::free_port();
    let lines: Vec<_> =
        certificates.server_arguments(port, false).chunks(2).map(|it| it.join(" ").split_off(2)).collect();
    let sentinel = Sentinel::start(&old, &(lines.join("\n") + "\ntls-replication yes"));
    let name_as_master = |port: u16| {
        sentinel.cli(None, &["SENTINEL", "REMOVE", "main"]);
        assert_eq!(sentinel.cli(None, &["SENTINEL", "MONITOR", "main", "127.0.0.1", &port.to_string(), "1"]), "OK");
    };
    name_as_master(old_port);
    let proxy = Proxy::to(port);
    proxy.delay_to_client(700);
    let handle = after_a_timeout(format!("rediss+sentinel://127.0.0.1:{}/main", proxy.port()), "still logging in");
    name_as_master(new_port);
    proxy.delay_to_client(0);
    let _held = handle.lock(&request("job", ENDLESS_MS)).expect("a lock");
    assert!(new.get("job").is_some() && old.get("job").is_none());
}

#[test]
fn a_close_ends_a_kept_connection_that_a_forked_child_has_inherited() {
    if ran_in_own_process() {
        return;
    }
    let silent = TcpListener::bind("127.0.0.1:0").expect("a loopback port");
    let url = format!("rediss://{}", silent.local_addr().expect("a bound socket"));
    let handle = after_a_timeout(url, "still in the TLS handshake");
    let (mut first, _) = silent.accept().expect("a connection");
    first.set_nonblocking(true).expect("an open socket");
    let mut is_open = || first.read_to_end(&mut Vec::new()).is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
    // SAFETY: the child only waits to be killed.
    let child = unsafe { libc::fork() };
    assert!(child >= 0, "no fork");
    if child == 0 {
        loop {
            // SAFETY: has no preconditions.
            unsafe { libc::pause() };
        }
    }
    let closed = handle.close(true, 0);
    let has_ended = wait_for(SOON, || !is_open());
    // SAFETY: ends our own child, and collects it.
    unsafe { (libc::kill(child, libc::SIGKILL), libc::waitpid(child, std::ptr::null_mut(), 0)) };
    assert!(closed.is_ok() && has_ended);
}

/// The processor time that the server has used, in clock ticks.
fn cpu_ticks(node: &Node) -> f64 {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", node.pid())).expect("procfs");
    stat.split(' ').skip(13).take(2).map(|ticks| ticks.parse::<f64>().expect("a number")).sum()
}

/// The server is throttled, as by a container's limit, so that serving each client once takes it six seconds.
#[test]
#[ignore = "slow"]
fn a_fleet_gets_through_to_a_throttled_server() {
    const CLIENTS: usize = 80;
    if !server_has_tls() {
        return;
    }
    let certificates = Certificates::make();
    certificates.issue_with_key("rsa", "-newkey rsa:2048");
    let (node, port) = server(&certificates, "rsa");
    let run_client = move |job: usize| -> Result<(), Status> {
        let options = Options { tls_insecure: true, ..Options::default() };
        let handle = Redlock::new(&[format!("rediss://127.0.0.1:{port}")], &options).expect("a URL");
        handle.lock(&request(&job.to_string(), 120_000)).map(drop).map_err(|error| error.status)
    };
    let idle_ticks = cpu_ticks(&node);
    assert_eq!((0..CLIENTS).try_for_each(run_client), Ok(()));
    let (begun, begun_ticks) = (Instant::now(), cpu_ticks(&node));
    let ticks_per_second = (begun_ticks - idle_ticks) / 6.0;

    node.stop();
    let fleet: Vec<_> = (CLIENTS..2 * CLIENTS).map(|job| thread::spawn(move || run_client(job))).collect();
    while !fleet.iter().all(thread::JoinHandle::is_finished) {
        let is_over_limit = cpu_ticks(&node) - begun_ticks > begun.elapsed().as_secs_f64() * ticks_per_second;
        if is_over_limit {
            node.stop()
        } else {
            node.cont()
        }
        thread::sleep(Duration::from_millis(10));
    }
    node.cont();
    fleet.into_iter().for_each(|client| assert_eq!(client.join().expect("no panic"), Ok(())));
}
