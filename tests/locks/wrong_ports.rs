//! Ports with another protocol, peers that close the connection over a command, and servers that refuse optional
//! commands.

use std::io::Write;
use std::net::TcpListener;
use std::thread;
use std::time::{Duration, Instant};

use crate::locking::*;
use redlock::core::report::Status;
use redlock::engine::{LockRequest, Options, Redlock};
use redlock::redis::dialect::Protocol;
use support::{Cluster, Node, Peer, Proxy, SOON, resource, tls, wait_for};

/// Returns the error of a lock on this single node.
fn failure(url: String, options: &Options, wait_ms: i64) -> redlock::engine::Error {
    let handle = Redlock::new(&[url], options).expect("only the node knows");
    handle.lock(&request("wrong", wait_ms)).expect_err("no Redis server")
}

#[track_caller]
fn assert_misconfigured(url: String, words: &str) {
    let error = failure(url, &Options { tls_insecure: cfg!(feature = "tls"), ..options() }, 20_000);
    assert_eq!(error.status, Status::Config, "{error}");
    assert!(error.message.contains(words), "{error}");
}

#[cfg(feature = "tls")]
#[test]
fn plain_to_a_tls_port_and_tls_to_a_plain_port_are_told_apart() {
    let plain = Node::start(&[]);
    // The timeout may be short, because a later attempt reads the probe's answer if that is late.
    assert_misconfigured(
        format!("rediss://127.0.0.1:{}?connect_timeout=200ms", plain.port()),
        "the port does not speak TLS: use redis:// instead of rediss://",
    );
    // Also in the first call of a handle that waits only for the connection.
    let handle =
        Redlock::new(&[format!("rediss://127.0.0.1:{}", plain.port())], &Options { tls_insecure: true, ..options() });
    let error = handle.expect("only the node knows").inspect(b"wrong").expect_err("no TLS");
    assert!(error.message.contains("use redis:// instead of rediss://"), "{error}");
    if tls::server_has_tls() {
        let certificates = tls::Certificates::make();
        let port = support::spawn::free_port();
        let arguments = certificates.server_arguments(port, false);
        let _secured = Node::start(&arguments.iter().map(String::as_str).collect::<Vec<_>>());
        assert_misconfigured(
            format!("redis://127.0.0.1:{port}"),
            "the port speaks TLS: use rediss:// instead of redis://",
        );
    }
}

#[test]
fn ports_of_other_services_are_named() {
    let http = Peer::malformed(b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n".to_vec());
    assert_misconfigured(http.url(), "the port speaks HTTP: it is not a Redis server");
    // This server sends the first message.
    let listener = TcpListener::bind("127.0.0.1:0").expect("a loopback port");
    let port = listener.local_addr().expect("a bound socket").port();
    thread::spawn(move || {
        let mut greeted = Vec::new();
        for socket in listener.incoming().take(64) {
            let mut socket = socket.expect("a connection");
            let _ = socket.write_all(b"J\x00\x00\x00\x0a8.0.36\x00");
            greeted.push(socket);
        }
    });
    assert_misconfigured(format!("redis://127.0.0.1:{port}"), "the port speaks MySQL: it is not a Redis server");
}

#[test]
fn peers_that_close_over_optional_commands_are_served_without_them() {
    for hated in [&["HELLO"][..], &["HELLO", "CLIENT", "INFO"], &["HELLO", "CLIENT", "INFO", "TIME"]] {
        for protocol in [Protocol::Auto, Protocol::Resp2] {
            let cluster = Cluster::start(3);
            let proxies: Vec<Proxy> = cluster.iter().map(|node| Proxy::to(node.port())).collect();
            proxies.iter().for_each(|proxy| proxy.close_over(hated));
            let urls: Vec<String> = proxies.iter().map(Proxy::url).collect();
            let begun = Instant::now();
            let handle = Redlock::new(&urls, &Options { protocol, ..options() }).expect("valid options");
            let key = resource("picky");
            let lease = handle.lock(&request(&key, 10_000)).expect("without the optional commands");
            assert!(begun.elapsed() < Duration::from_secs(10), "{:?}", begun.elapsed());
            lease.unlock().expect("still ours");
            assert_gone(&cluster, &key);
            // This is remembered: the next connection needs only one attempt.
            assert!(wait_for(SOON, || up_count(&handle) == 3));
            let accepted: u64 = proxies.iter().map(Proxy::accepted).sum();
            proxies.iter().for_each(Proxy::reset_all);
            assert!(wait_for(SOON, || {
                let _ = handle.inspect(b"nobody's");
                proxies.iter().all(|proxy| proxy.open() == 1) && up_count(&handle) == 3
            }));
            let more = proxies.iter().map(Proxy::accepted).sum::<u64>() - accepted;
            assert!(more <= 3 * 2, "{more} dials of three nodes");
        }
    }
}

/// Proxies accept connections before their server listens. It must not be taken for one that dislikes commands.
#[test]
fn a_server_that_starts_later_than_its_proxy_gets_all_commands() {
    let node = Node::start(&[]);
    let proxy = Proxy::to(node.port());
    for refused in 1..12 {
        node.cli(&["CONFIG", "RESETSTAT"]);
        proxy.refuse_next(refused);
        let handle = Redlock::new(&[proxy.url()], &options()).expect("valid options");
        handle.lock(&request(&resource("early"), 10_000)).expect("the server is there").unlock().expect("ours");
        // Redis 6.2 does not count subcommands.
        let tracking = if support::server_version().major < 7 { "client" } else { "client|tracking" };
        let never = ["hello", "info", tracking].into_iter().find(|command| calls(&node, command) == 0);
        assert_eq!(never, None, "after {refused} connections");
    }
}

#[test]
fn a_peer_that_closes_over_a_needed_command_is_named_with_it() {
    let node = Node::start(&[]);
    let proxy = Proxy::to(node.port());
    proxy.close_over(&["SELECT"]);
    let error = failure(format!("{}/2", proxy.url()), &options(), 3_000);
    assert!(error.message.contains("after SELECT"), "{error}");
    proxy.close_over(&["HELLO"]);
    let error = failure(proxy.url(), &Options { protocol: Protocol::Resp3, ..options() }, 3_000);
    assert_eq!(error.status, Status::NoQuorum);
    assert!(error.message.contains("after HELLO"), "{error}");
}

#[test]
fn a_peer_that_closes_at_once_is_not_dialled_more_than_its_rest_allows() {
    let peer = Peer::closing();
    let handle = Redlock::new(&[peer.url()], &options()).expect("valid options");
    let begun = Instant::now();
    while begun.elapsed() < Duration::from_secs(2) {
        let _ = handle.lock(&request("closing", 0));
        thread::sleep(Duration::from_millis(1));
    }
    // Pauses of 10, 20, 40 ... 250 ms, one examination of the port, and ten tests without optional commands at the first
    // attempt and after eight failures.
    assert!(peer.connections() < 45, "{}", peer.connections());
}

/// The number of refusals in the ACL LOG, including repetitions.
fn acl_log(node: &Node) -> u64 {
    let log = node.cli(&["ACL", "LOG", "128"]);
    let mut lines = log.lines();
    let mut total = 0;
    while let Some(line) = lines.next() {
        if line.ends_with("count") {
            total += lines.next().and_then(|count| count.trim().parse::<u64>().ok()).expect("a count");
        }
    }
    total
}

#[test]
fn a_hundred_reconnects_with_the_least_rights_leave_a_handful_of_entries_in_the_acl_log() {
    let node = Node::start(&[]);
    node.cli(&["ACL", "SETUSER", "locker", "reset", "on", ">s3cret", "~locks:*", "+set", "+eval", "+get", "+del"]);
    let url = format!("redis://locker:s3cret@127.0.0.1:{}", node.port());
    let handle = Redlock::new(&[url], &Options { avoid_lua: false, ..options() }).expect("valid options");
    for round in 0..100 {
        let lease = handle.lock(&request("locks:quiet", 5_000)).unwrap_or_else(|error| panic!("{round}: {error}"));
        let without_reads = LockRequest { report_remaining: false, ..request("locks:quiet", 0) };
        let error = handle.lock(&without_reads).expect_err("it is held");
        assert_eq!(error.status, Status::NotAcquired, "{error}");
        lease.unlock().expect("still ours");
        node.cli(&["CLIENT", "KILL", "USER", "locker"]);
    }
    let entries = acl_log(&node);
    assert!((1..=16).contains(&entries), "{entries} entries: {}", node.cli(&["ACL", "LOG", "20"]));
}
