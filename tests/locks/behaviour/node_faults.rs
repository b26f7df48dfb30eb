//! Nodes that stop, hang, crash, restart or are disconnected while locks are acquired and released.

use std::thread;
use std::time::{Duration, Instant};

use crate::locking::*;
use crate::test;
use redlock::core::report::{Outcome, Status};
use redlock::engine::{Error, Lease, Options, Redlock, RestartGuard};
use support::{Cluster, Proxy, resource, wait_for};

pub const MOMENT: Duration = Duration::from_secs(5);

#[test]
fn a_late_set_never_outlives_its_unlock() {
    let cluster = Cluster::start(3);
    let handle = connect(&cluster);
    let key = resource("late");
    cluster[0].stop();
    at_the_speed_of_the_others(|| {
        let lease = lock(&handle, &key);
        assert_eq!(cluster.holding(&key), 2);
        lease.unlock().expect("two of three nodes confirm");
    });
    assert_gone(&cluster, &key);
    cluster[0].cont();
    assert!(wait_for(MOMENT, || calls(&cluster[0], "set") == 1), "the SET was in the stopped server's socket");
    assert_gone(&cluster, &key);
    assert!(calls(&cluster[0], "eval") + calls(&cluster[0], "delex") + calls(&cluster[0], "delifeq") >= 1);
}

#[test]
fn a_late_set_never_outlives_its_unlock_when_the_handle_is_closed_in_between() {
    let cluster = Cluster::start(3);
    let handle = connect_with(&cluster.urls(), &short_options(200, 60_000));
    let key = resource("closed");
    cluster[0].stop();
    lock(&handle, &key).unlock().expect("two of three nodes confirm");
    let begun = Instant::now();
    handle.end();
    assert!(begun.elapsed() < Duration::from_secs(2), "closing waits for about one node timeout at most");
    drop(handle);
    cluster[0].cont();
    assert!(wait_for(MOMENT, || calls(&cluster[0], "set") == 1), "the SET was in the stopped server's socket");
    assert_gone(&cluster, &key);
}

#[test]
fn a_late_set_is_removed_when_the_connection_was_given_up_in_between() {
    let cluster = Cluster::start(3);
    let handle = connect_with(&cluster.urls(), &short_options(200, 400));
    let key = resource("stalled");
    cluster[0].stop();
    lock(&handle, &key).unlock().expect("two of three nodes confirm");
    let given_up = || {
        lock(&handle, "others").unlock().expect("two of three nodes confirm");
        pending_releases(&handle) > 0
    };
    assert!(wait_for(MOMENT, given_up), "the connection is abandoned after the stall timeout");
    cluster[0].cont();
    assert!(wait_for(MOMENT, || up_count(&handle) == 3), "the node comes back");
    assert!(wait_for(MOMENT, || calls(&cluster[0], "set") >= 1), "the SET was in the stopped server's socket");
    assert!(
        wait_for(MOMENT, || pending_releases(&handle) == 0 && cluster[0].get(&key).is_none()),
        "the release is paid"
    );
    assert_eq!(cluster[0].get("others"), None);
}

#[test]
fn a_set_delayed_by_the_network_is_not_executed_after_its_release() {
    // The connection is abandoned because nothing arrives, or a middlebox closes it towards the client.
    for is_hung_up in [false, true] {
        a_delayed_set_is_not_executed(is_hung_up);
    }
}

fn a_delayed_set_is_not_executed(is_hung_up: bool) {
    let cluster = Cluster::start(3);
    let proxy = Proxy::to(cluster[0].port());
    let urls = [proxy.url(), cluster[1].url(), cluster[2].url()];
    let handle = connect_with(&urls, &short_options(200, 400));
    let key = resource("delayed");
    proxy.delay_to_server(3_000);
    lock(&handle, &key).unlock().expect("two of three nodes confirm");
    let delayed_until = Instant::now() + Duration::from_millis(3_000);
    thread::sleep(Duration::from_millis(50));
    proxy.delay_to_server(0);
    if is_hung_up {
        proxy.hang_up();
    }
    let is_paid = || up_count(&handle) == 3 && pending_releases(&handle) == 0;
    // The next connection may be ready at once.
    let is_noticed =
        || up_count(&handle) < 3 || handle.stats().expect("a handle of this process").nodes[0].reconnects > 0;
    assert!(wait_for(Duration::from_secs(2), is_noticed), "the delayed node is noticed");
    assert!(wait_for(Duration::from_secs(2), is_paid), "a new connection carries the release");
    assert!(Instant::now() < delayed_until, "the machine is too slow for this test");
    // With `min_replicas`, the new connection sets a dummy key, so that a replica has something to confirm.
    let (has_replicas, mut dummy_sets) = (replica_allowance_ms(&cluster) > 0, 0);
    while Instant::now() < delayed_until + Duration::from_millis(500) {
        if has_replicas && Instant::now() + Duration::from_millis(200) < delayed_until {
            dummy_sets = calls(&cluster[0], "set");
        }
        assert_eq!(cluster[0].get(&key), None, "the SET ran after its release");
        thread::sleep(Duration::from_millis(20));
    }
    assert_eq!(calls(&cluster[0], "set"), dummy_sets, "its connection was killed");
}

#[test]
fn a_partition_that_heals_leaves_no_key() {
    let cluster = Cluster::start(3);
    let proxy = Proxy::to(cluster[0].port());
    let urls = [proxy.url(), cluster[1].url(), cluster[2].url()];
    for is_reset in [false, true] {
        let handle = connect_with(&urls, &short_options(200, 400));
        let key = resource("partition");
        proxy.hold_to_server();
        proxy.hold_to_client();
        lock(&handle, &key).unlock().expect("two of three nodes confirm");
        let is_noticed = || {
            let _ = lock(&handle, "others").unlock();
            up_count(&handle) < 3
        };
        assert!(wait_for(MOMENT, is_noticed));
        if is_reset {
            proxy.reset_all();
        }
        thread::sleep(Duration::from_millis(600));
        let _ = up_count(&handle);
        proxy.release();
        assert!(wait_for(MOMENT, || up_count(&handle) == 3), "the node comes back");
        assert!(wait_for(MOMENT, || pending_releases(&handle) == 0), "the pending releases are sent");
        assert_gone(&cluster, &key);
        assert_gone(&cluster, "others");
    }
}

#[test]
fn a_reply_lost_on_the_way_leaves_no_key() {
    let cluster = Cluster::start(3);
    let proxies: Vec<Proxy> = cluster.iter().map(|node| Proxy::to(node.port())).collect();
    let urls: Vec<String> = proxies.iter().map(Proxy::url).collect();
    let handle = connect_with(&urls, &short_options(200, 400 + replica_allowance_ms(&cluster)));
    let key = resource("lost-reply");
    proxies.iter().for_each(Proxy::drop_to_client);
    let error = handle.lock(&request(&key, 0)).expect_err("no answer arrives");
    assert_eq!(error.status, Status::NoQuorum, "{error}");
    // The releases were sent behind the SETs and arrive, although the client gets no confirmation.
    assert!(wait_for(MOMENT, || cluster.iter().all(|node| calls(node, "set") == 1)));
    assert_gone(&cluster, &key);
}

#[test]
fn killed_nodes_cost_nothing_while_a_quorum_lives() {
    let cluster = Cluster::start(5);
    let handle = connect(&cluster);
    cluster[1].kill();
    cluster[3].kill();
    let key = resource("killed");
    at_the_speed_of_the_others(|| {
        for _ in 0..20 {
            lock(&handle, &key).unlock().expect("three of five nodes live");
        }
    });
    cluster[4].kill();
    let error = handle.lock(&request(&key, 0)).expect_err("two of five nodes are no quorum");
    assert_eq!(error.status, Status::NoQuorum, "{error}");
    for node in [1, 3, 4] {
        assert!(matches!(error.nodes[node].outcome, Outcome::Failed(_)), "{error}");
        assert_eq!(Some(&*error.nodes[node].url), cluster[node].url().split('?').next());
        assert!(error.message.contains(&format!("node {}: ", node + 1)), "{error}");
    }
    assert!(!error.message.contains("held"), "{error}");
    assert_gone(&cluster, &key);
}

#[test]
fn an_unlock_without_a_quorum_says_so_and_is_paid_later() {
    let cluster = Cluster::start(3);
    let handle = connect_with(&cluster.urls(), &short_options(200, 600));
    let key = resource("owed");
    let lease = lock(&handle, &key);
    cluster[0].stop();
    cluster[1].stop();
    let error = lease.unlock().expect_err("one of three nodes is no quorum");
    assert!(matches!(error.status, Status::NoQuorum | Status::Unknown), "{error}");
    assert!(error.message.contains("node 1: ") && error.message.contains("node 2: "), "{error}");
    cluster[0].cont();
    cluster[1].cont();
    assert!(wait_for(MOMENT, || up_count(&handle) == 3));
    assert_gone(&cluster, &key);
}

#[test]
fn servers_that_restarted_between_calls_are_found_again_at_once() {
    let cluster = Cluster::start(3);
    let handle = connect_with(&cluster.urls(), &Options { restart_guard: RestartGuard::Off, ..options() });
    let key = resource("restart");
    for _ in 0..2 {
        lock(&handle, &key).unlock().expect("all nodes live");
        cluster.iter().for_each(support::Node::restart);
        lock(&handle, &key).unlock().expect("all nodes live again");
    }
}

/// A lease on three servers that have since closed the idle connections.
fn idle_lease(handle: &Redlock, cluster: &Cluster) -> Lease {
    let lease = lock(handle, "idle");
    for node in cluster.iter() {
        node.cli(&["CLIENT", "KILL", "TYPE", "normal"]);
    }
    thread::sleep(Duration::from_millis(20));
    lease
}

#[test]
fn closing_releases_locks_whose_connections_have_ended() {
    let cluster = Cluster::start(3);
    let handle = connect(&cluster);
    let _lease = idle_lease(&handle, &cluster);
    handle.close(true, 10_000).expect("every release is confirmed");
    assert_gone(&cluster, "idle");
}

/// The server still tracks the key for which the client has waited, so it reports that key's release.
#[test]
fn a_release_notices_the_end_of_a_connection_behind_an_unread_message() {
    let cluster = Cluster::start(1);
    let (handle, rival) = (connect(&cluster), connect(&cluster));
    let awaited = lock(&rival, "awaited");
    handle.lock(&request("awaited", 200)).expect_err("the rival has it");
    let lease = lock(&handle, "idle");

    awaited.unlock().expect("the node lives");
    cluster[0].cli(&["CLIENT", "KILL", "TYPE", "normal"]);
    thread::sleep(Duration::from_millis(20));
    lease.unlock().expect("a new connection confirms it");
}

#[test]
fn a_release_without_waiting_does_not_depend_on_the_next_call_if_the_connections_have_ended() {
    let cluster = Cluster::start(3);
    let handle = connect(&cluster);
    idle_lease(&handle, &cluster).unlock_nowait().expect("queued");
    assert!(wait_for(MOMENT, || cluster.holding("idle") == 0));
}

fn proxies(cluster: &Cluster) -> (Vec<Proxy>, Vec<String>) {
    let proxies: Vec<Proxy> = cluster.iter().map(|node| Proxy::to(node.port())).collect();
    let urls = proxies.iter().map(Proxy::url).collect();
    (proxies, urls)
}

/// As a firewall or balancer does that forgets idle connections without closing them.
#[test]
fn the_call_that_abandons_silent_connections_uses_new_ones() {
    let cluster = Cluster::start(3);
    let (proxies, urls) = proxies(&cluster);
    let handle = connect_with(&urls, &Options { connect_timeout_ms: NODE_TIMEOUT_MS, ..short_options(200, 400) });
    let lease = lock(&handle, "silent");
    proxies.iter().for_each(Proxy::drop_to_server);
    // Unlike an extension, this leaves nothing for the background thread to finish.
    handle.inspect(b"silent").expect_err("nobody answers");
    thread::sleep(Duration::from_millis(500));
    proxies.iter().for_each(Proxy::release);
    lease.extend(TTL_MS).expect("on new connections");
    lease.unlock().expect("ours");
}

/// A call has failed while the nodes were away. They are back when the next one comes.
fn after_an_outage(next: impl FnOnce(&Redlock, Lease) -> Result<(), Error>) {
    let cluster = Cluster::start(3);
    let (proxies, urls) = proxies(&cluster);
    let handle = connect_with(&urls, &options());
    let lease = lock(&handle, "outage");
    // Counting the nodes reads what has arrived from them.
    let is_on_all = || up_count(&handle) == 3 && lease.node_count_held() == 3;
    assert!(wait_for(MOMENT, is_on_all), "every node gets the key");
    for proxy in &proxies {
        proxy.refuse_new(true);
        proxy.reset_all();
    }
    let error = handle.lock(&request("other", 0)).expect_err("no node accepts");
    assert_eq!(error.status, Status::NoQuorum, "{error}");
    proxies.iter().for_each(|proxy| proxy.refuse_new(false));
    thread::sleep(Duration::from_millis(300));
    next(&handle, lease).expect("the nodes are back");
}

#[test]
fn no_call_repeats_the_failure_of_an_outage_that_is_over() {
    after_an_outage(|handle, _lease| handle.lock(&request("new", 0)).map(drop));
    after_an_outage(|_, lease| lease.extend(TTL_MS));
    after_an_outage(|_, lease| lease.unlock());
    after_an_outage(|handle, _lease| handle.inspect(b"outage").map(|found| assert!(found.holder.is_some())));
}

#[test]
fn releases_go_out_as_soon_as_the_nodes_are_back() {
    let is_free = |handle: &Redlock| {
        let is_gone = || handle.inspect(b"outage").is_ok_and(|found| found.holder.is_none());
        assert!(wait_for(MOMENT, is_gone), "the lock stays taken");
    };
    after_an_outage(|handle, lease| lease.unlock_nowait().map(|()| is_free(handle)));
    after_an_outage(|handle, _lease| handle.close(true, 10_000));
}

#[test]
fn a_lock_released_during_an_outage_is_free_soon_after_it() {
    let cluster = Cluster::start(3);
    let (proxies, urls) = proxies(&cluster);
    let handle = connect_with(&urls, &options());
    for key in ["nowait", "wait"] {
        // A refusal from the last outage may still be on its way, and would fail the only attempt.
        assert!(wait_for(MOMENT, || up_count(&handle) == 3), "the nodes are back");
        let lease = lock(&handle, key);
        assert!(wait_for(MOMENT, || cluster.holding(key) == 3), "every node gets the key");
        for proxy in &proxies {
            proxy.refuse_new(true);
            proxy.reset_all();
        }
        handle.lock(&request("other", 0)).expect_err("no node accepts");
        match key {
            "wait" => drop(lease.unlock().expect_err("no node accepts")),
            _ => lease.unlock_nowait().expect("queued"),
        }
        thread::sleep(Duration::from_millis(300));
        proxies.iter().for_each(|proxy| proxy.refuse_new(false));
        // No further call helps. On a single node, the key is in nobody's way.
        assert!(wait_for(MOMENT, || cluster.holding(key) <= 1), "{key}");
    }
}

#[test]
fn killed_connections_and_flushed_scripts_between_calls_are_not_noticed() {
    let cluster = Cluster::start(3);
    let handle = connect(&cluster);
    let key = resource("kill");
    // The next call itself must find the connections closed, so only the handle's last read may grow stale here.
    let close_unnoticed = || {
        close_connections(&cluster);
        std::thread::sleep(Duration::from_millis(2));
    };
    for _ in 0..5 {
        let lease = lock(&handle, &key);
        lease.extend(TTL_MS).expect("extended");
        for node in cluster.iter() {
            node.cli(&["SCRIPT", "FLUSH"]);
        }
        close_unnoticed();
        lease.extend(TTL_MS).expect("extended on new connections");
        for node in cluster.iter() {
            node.cli(&["SCRIPT", "FLUSH"]);
        }
        close_unnoticed();
        lease.unlock().expect("released on new connections");
        // The third node's release may still wait for its connection, which makes progress only during a call.
        assert!(wait_for(MOMENT, || up_count(&handle) == 3));
        assert_gone(&cluster, &key);
        close_unnoticed();
    }
}

#[test]
fn a_lock_waits_for_nodes_that_come_up_later() {
    let cluster = Cluster::start(3);
    cluster.iter().for_each(support::Node::kill);
    let handle = Redlock::new(&cluster.urls(), &options()).expect("nodes may be down");
    let error = handle.lock(&request("early", 0)).expect_err("no node is up");
    assert_eq!(error.status, Status::NoQuorum, "{error}");
    let waiting = thread::spawn({
        let handle = handle.clone();
        move || handle.lock(&request("early", 20_000))
    });
    thread::sleep(Duration::from_millis(300));
    cluster[0].restart();
    cluster[2].restart();
    let lease = waiting.join().expect("no panic").expect("two of three nodes came up");
    lease.unlock().expect("released");
}

#[test]
fn wait_ready_ends_when_its_time_is_over() {
    let cluster = Cluster::start(3);
    cluster[0].kill();
    cluster[1].kill();
    let handle = Redlock::new(&cluster.urls(), &options()).expect("nodes may be down");
    let error = handle.wait_ready(200, None).expect_err("one node is no quorum");
    assert_eq!(error.status, Status::NoQuorum, "{error}");
    assert!(error.message.contains("refused"), "{error}");
    cluster[0].restart();
    handle.wait_ready(-1, None).expect("two nodes are");
}
