//! TLS connections that outlive their attempts, with real servers. `tests/engine/handshakes.rs` tests their timing.

use std::thread;
use std::time::Duration;

use crate::locking::*;
use redlock::core::report::Status;
use redlock::engine::{Credentials, LockRequest, Options, Redlock};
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
    if !server_has_tls() || ran_in_own_process() {
        return;
    }
    let certificates = Certificates::make();
    let (_node, port) = server(&certificates, "server");
    let proxy = Proxy::to(port);
    proxy.drop_to_server();
    let handle = after_a_timeout(format!("rediss://127.0.0.1:{}", proxy.port()), "still in the TLS handshake");
    assert!(wait_for(SOON, || proxy.open() > 0));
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
    let has_ended = wait_for(SOON, || proxy.open() == 0);
    // SAFETY: ends our own child, and collects it.
    unsafe { (libc::kill(child, libc::SIGKILL), libc::waitpid(child, std::ptr::null_mut(), 0)) };
    assert!(closed.is_ok() && has_ended);
}

#[test]
#[ignore = "slow"]
fn a_fleet_gets_through_to_a_server_with_a_tenth_of_a_core() {
    if !server_has_tls() {
        return;
    }
    let certificates = Certificates::make();
    certificates.issue_with_key("costly", "-newkey rsa:4096");
    let (node, port) = server(&certificates, "costly");
    let start_client = |job: usize| {
        thread::spawn(move || -> Result<(), Status> {
            let options = Options { tls_insecure: true, ..Options::default() };
            let handle = Redlock::new(&[format!("rediss://127.0.0.1:{port}")], &options).expect("a URL");
            let request = LockRequest { ttl_ms: 10_000, ..request(&job.to_string(), 180_000) };
            handle.lock(&request).map(drop).map_err(|error| error.status)
        })
    };
    node.stop();
    let fleet: Vec<_> = (0..60).map(start_client).collect();
    while !fleet.iter().all(thread::JoinHandle::is_finished) {
        node.cont();
        thread::sleep(Duration::from_millis(10));
        node.stop();
        thread::sleep(Duration::from_millis(90));
    }
    node.cont();
    fleet.into_iter().for_each(|client| assert_eq!(client.join().expect("no panic"), Ok(())));
}
