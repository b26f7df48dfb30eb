//! Connections whose fate depends on the real kernel, resolver or server.

use std::net::{TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use crate::behaviour::{event_loop, node_faults, pushes};
use crate::locking::*;
use redlock::engine::{Options, Redlock};
use support::{Cluster, Node, Proxy, SOON, wait_for};

#[test]
fn idle_connections_that_the_servers_closed_are_replaced_at_once() {
    let cluster = Cluster::start_with(3, &["--timeout", "1"]);
    let handle = connect(&cluster);
    let is_closed = || cluster.iter().all(|node| node.client_list().is_empty());
    assert!(wait_for(SOON, is_closed), "the servers close idle connections");
    lock(&handle, "idle").unlock().expect("all nodes live");
}

/// A balancer without a backend accepts connections and stays silent. Those that it accepts later work.
#[test]
fn a_silent_login_ends_in_time_although_no_thread_waits_for_it() {
    let node = Cluster::start(1);
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("redis://{}", listener.local_addr().expect("a bound socket"));
    let handle = Redlock::new(&[url], &Options { connect_timeout_ms: 2_000, ..options() }).expect("valid options");
    let _silent = listener.accept().expect("the first login");
    thread::sleep(Duration::from_millis(2_050));
    let port = node[0].port();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let server = TcpStream::connect(("127.0.0.1", port)).expect("the backend");
            for (from, to) in [(&client, &server), (&server, &client)] {
                let (mut from, mut to) = (from.try_clone().expect("a socket"), to.try_clone().expect("a socket"));
                thread::spawn(move || std::io::copy(&mut from, &mut to));
            }
        }
    });
    let is_locked = || handle.lock(&request("silent", 0)).is_ok_and(|lease| lease.unlock().is_ok());
    assert!(wait_for(node_faults::MOMENT, is_locked));
}

/// The handle has read from its sockets too recently to read again before it sends, or the end of the connections
/// arrives after the request.
#[test]
fn connections_killed_at_the_moment_of_a_lock_are_not_noticed() {
    let cluster = Cluster::start(3);
    let handle = connect(&cluster);
    let mut administrators: Vec<support::Conn> = cluster.iter().map(support::Node::connect).collect();
    for round in 0..if support::is_thorough() { 300 } else { 60 } {
        lock(&handle, "moment").unlock().expect("released");
        for administrator in &mut administrators {
            administrator.send(&[b"CLIENT", b"KILL", b"TYPE", b"normal", b"SKIPME", b"yes"]).expect("sent");
        }
        if round % 3 > 0 {
            for administrator in &mut administrators {
                administrator.receive().expect("killed");
            }
        }
        let lease = handle.lock(&request("moment", 0)).unwrap_or_else(|error| panic!("round {round}: {error}"));
        if round % 3 == 0 {
            for administrator in &mut administrators {
                administrator.receive().expect("killed");
            }
        }
        // The same may happen to the release, which then stays pending.
        let _ = lease.unlock();
        assert!(wait_for(SOON, || up_count(&handle) == 3 && cluster.holding("moment") == 0));
    }
}

/// Returns for how many connections with this name a server tracks keys, according to its `CLIENT LIST`.
fn tracked(node: &Node, name: &str) -> usize {
    let list = node.cli(&["CLIENT", "LIST"]);
    let is_tracked = |flags: &str| flags.contains('t');
    let of_name = list.lines().filter(|line| line.contains(&format!(" name={name} ")));
    of_name.filter_map(|line| line.split(" flags=").nth(1)?.split(' ').next()).filter(|flags| is_tracked(flags)).count()
}

/// An administrator, or a proxy that shares connections, disables tracking during a wait. The waiter is not notified.
#[test]
fn waiters_whose_tracking_is_switched_off_in_the_middle_of_a_wait_win() {
    for switched_off in [2, 3] {
        let cluster = Cluster::start(3);
        let proxies: Vec<Proxy> = cluster.iter().map(|node| Proxy::to(node.port())).collect();
        let urls: Vec<String> = proxies.iter().map(Proxy::url).collect();
        let holder = connect(&cluster);
        let waiter = connect_with(&urls, &Options { client_name: Some("waiter".into()), ..options() });
        let took = pushes::hand_over(&holder, &waiter, "untracked", || {
            for (node, proxy) in cluster.iter().zip(&proxies).take(switched_off) {
                assert_eq!(tracked(node, "waiter"), 1);
                proxy.execute_unseen(b"*3\r\n$6\r\nCLIENT\r\n$8\r\nTRACKING\r\n$3\r\nOFF\r\n");
                assert!(wait_for(SOON, || tracked(node, "waiter") == 0), "tracking stays on");
            }
        });
        println!("off on {switched_off} of 3: {took:?}");
        // Ten times the duration of the fallback, and far below the waiter's own deadline and the TTL.
        assert!(took < Duration::from_secs(20), "{took:?}");
        // The waiter no longer relies on a server that refuses to track keys, and retries every 20 to 40 ms.
        let attempts = || waiter.stats().expect("an open handle").attempts;
        pushes::hand_over(&holder, &waiter, "untracked", || {
            let before = attempts();
            assert!(wait_for(SOON, || attempts() > before + 10), "it does not try again");
        });
    }
}

/// No thread watches the connections that are being made in the meantime, so that this time does not count.
#[test]
fn a_handle_can_be_used_long_after_it_was_created() {
    let cluster = Cluster::start(3);
    let names: Vec<String> = cluster.urls().iter().map(|url| url.replace("127.0.0.1", "localhost")).collect();
    let options = Options { connect_timeout_ms: 2_000, ..options() };
    let handles = [cluster.urls(), names.clone(), cluster.urls(), names].map(|urls| Redlock::new(&urls, &options));
    thread::sleep(Duration::from_millis(2_200));
    let [address, name, address_in_loop, name_in_loop] = handles.map(|handle| handle.expect("valid options"));
    for handle in [address, name] {
        lock(&handle, "long after").unlock().expect("ours");
    }
    for handle in [address_in_loop, name_in_loop] {
        event_loop::submit(&handle, "long after", 1, 0);
        event_loop::next_lease(&handle).1.unlock().expect("ours");
    }
}
