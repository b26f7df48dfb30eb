//! Nodes whose address is known by Sentinels.

use std::time::{Duration, Instant};

use crate::behaviour::event_loop::{next_lease, submit};
use crate::locking::*;
use redlock::core::report::Status;
use redlock::engine::{LockRequest, Options, Redlock};
use support::{Node, SOON, Sentinel, resource, spawn, wait_for};

/// A master and its replicas with a password, set up as docs/failover.md says, and a Sentinel with another password. The
/// first replica is the one that can take over.
fn watched() -> (Node, [Node; 2], Sentinel) {
    let start = |more: &[&str]| {
        let settings = ["--requirepass", "of servers", "--masterauth", "of servers", "--min-replicas-to-write", "1"];
        Node::start(&[&settings, &["--repl-diskless-sync-delay", "0"][..], more].concat())
    };
    let master = start(&[]);
    let port = master.port().to_string();
    let replicas =
        ["100", "0"].map(|priority| start(&["--replicaof", "127.0.0.1", &port, "--replica-priority", priority]));
    let is_up = |replica: &Node| replica.cli(&["INFO", "replication"]).contains("link_status:up");
    assert!(wait_for(SOON, || replicas.iter().all(is_up)));
    // The master counts them once a second, and takes no locks before.
    let has_counted = || master.cli(&["INFO", "replication"]).contains("min_slaves_good_slaves:2");
    assert!(wait_for(SOON, has_counted));
    // A master that is only slow must not be replaced.
    let settings =
        "requirepass of-sentinels\nsentinel auth-pass main \"of servers\"\nsentinel down-after-milliseconds main 30000";
    let sentinel = Sentinel::start(&master, settings);
    let linked = || {
        sentinel.cli(Some("of-sentinels"), &["SENTINEL", "REPLICAS", "main"]).matches("master-link-status\nok").count()
    };
    assert!(wait_for(SOON, || linked() == 2), "the Sentinel does not know the replicas");
    (master, replicas, sentinel)
}

/// The URL for [`watched`] servers. The first Sentinel in it does not run.
fn url(sentinel: &Sentinel) -> String {
    let (dead, port) = (spawn::free_port(), sentinel.port());
    let parameters = "sentinel_password=of-sentinels";
    format!("redis+sentinel://:of%20servers@127.0.0.1:{dead},127.0.0.1:{port}/main?{parameters}")
}

#[test]
fn a_handle_and_its_lease_follow_the_master_in_a_failover() {
    let (master, [replica, other], sentinel) = watched();
    let handle = connect_with(&[url(&sentinel)], &options());
    let key = resource("watched");
    lock(&handle, &key).unlock().expect("released");
    assert_eq!(master.get(&key), None);
    assert!(calls(&master, "set") > 0 && calls(&replica, "eval") == 0, "locked on the master");

    let held = resource("held");
    let lease = lock(&handle, &held);
    assert!(wait_for(SOON, || replica.get(&held).is_some()), "the replica has the key");
    let begins = || sentinel.cli(Some("of-sentinels"), &["SENTINEL", "FAILOVER", "main"]) == "OK";
    assert!(wait_for(Duration::from_secs(30), begins), "the failover does not begin");
    let place = format!("master_port:{}", replica.port());
    let is_linked = |told: String| told.contains(&place) && told.contains("link_status:up");
    let follows = || other.try_cli(&["INFO", "replication"]).is_some_and(is_linked);
    assert!(wait_for(Duration::from_secs(30), follows), "the other replica follows the new master");
    // The old master is one for ten seconds more. Without a replica it takes no locks, and the Sentinels are asked again.
    let begun = Instant::now();
    let next = handle.lock(&request(&key, 40_000)).expect("the new master grants it");
    assert!(begun.elapsed() < Duration::from_secs(5), "{:?}", begun.elapsed());
    assert!(replica.get(&key).is_some());
    next.unlock().expect("released");
    lease.extend(TTL_MS).expect("its key on the old master outlasts that master");
    lease.unlock().expect("it lives on");
    assert_eq!(replica.get(&held), None);
}

/// The new master takes no locks before the other replica follows it.
#[test]
fn a_lease_that_extends_itself_survives_the_crash_of_its_master() {
    let (master, [replica, _other], sentinel) = watched();
    let handle = connect_with(&[url(&sentinel)], &options());
    let key = resource("held");
    let lease =
        handle.lock(&LockRequest { ttl_ms: 30_000, auto_extend: true, ..request(&key, 20_000) }).expect("granted");
    assert!(wait_for(SOON, || replica.get(&key).is_some()), "the replica has the key");
    let impatient = ["SENTINEL", "SET", "main", "down-after-milliseconds", "2000"];
    assert_eq!(sentinel.cli(Some("of-sentinels"), &impatient), "OK");
    master.kill();
    // The Sentinel closes its connections.
    let has_taken_over = || replica.try_cli(&["INFO", "replication"]).is_some_and(|told| told.contains("role:master"));
    assert!(wait_for(SOON, has_taken_over), "no failover");
    let before_ns = lease.valid_until_ns();
    assert!(wait_for(Duration::from_secs(30), || lease.valid_until_ns() > before_ns + 1_000_000_000), "{lease:?}");
    assert!(replica.pttl_ms(&key) > 15_000);
    lease.unlock().expect("released");
}

/// A master, its replica, a Sentinel, and a client that logs in there as the user of docs/permissions.md.
fn with_documented_user() -> (Node, Node, Sentinel, Redlock) {
    let page = include_str!("../../docs/permissions.md");
    let user = page.lines().find(|line| line.starts_with("user locker ")).expect("the user for the Sentinels");
    let master = Node::start(&["--repl-diskless-sync-delay", "0"]);
    let replica = Node::start(&["--replicaof", "127.0.0.1", &master.port().to_string()]);
    master.await_replica();
    let sentinel = Sentinel::start(&master, &format!("{user}\nsentinel down-after-milliseconds main 30000"));

    let login = "sentinel_username=locker&sentinel_password=s3cret";
    let handle = connect_with(&[format!("redis+sentinel://127.0.0.1:{}/main?{login}", sentinel.port())], &options());
    // This keeps the Sentinel from demoting the old master, so only the Sentinel's word can move the client.
    assert_eq!(master.cli(&["ACL", "SETUSER", "default", "-slaveof", "-replicaof", "-client"]), "OK");
    (master, replica, sentinel, handle)
}

/// The old master grants locks for ten more seconds, and keeps its connections.
#[test]
fn the_documented_user_hears_of_a_planned_failover() {
    let (master, _replica, sentinel, handle) = with_documented_user();
    assert!(wait_for(SOON, || sentinel.cli(None, &["SENTINEL", "FAILOVER", "main"]) == "OK"));

    let has_moved = || {
        let key = resource("announced");
        let _lease = lock(&handle, &key);
        master.get(&key).is_none()
    };
    assert!(wait_for(SOON, has_moved));
    assert!(master.cli(&["INFO", "replication"]).contains("role:master"));
    assert_eq!(sentinel.cli(None, &["ACL", "LOG"]).trim(), "");
}

/// The Sentinel announces the new master a second after its promotion.
#[test]
fn a_lock_call_just_after_the_promotion_goes_to_the_new_master() {
    let (master, replica, sentinel, handle) = with_documented_user();
    assert!(wait_for(SOON, || sentinel.cli(None, &["SENTINEL", "FAILOVER", "main"]) == "OK"));
    assert!(wait_for(SOON, || master.cli(&["INFO", "replication"]).contains("connected_slaves:0")));

    let lease = lock(&handle, "job");
    assert_eq!(replica.get("job").as_deref(), Some(lease.token()));
    assert_eq!(sentinel.cli(None, &["ACL", "LOG"]).trim(), "");
}

#[test]
fn the_documented_user_follows_a_failover_that_it_has_missed_while_idle() {
    let (master, replica, sentinel, handle) = with_documented_user();
    lock(&handle, &resource("earlier")).unlock().expect("released");
    assert!(wait_for(SOON, || sentinel.cli(None, &["CLIENT", "KILL", "TYPE", "pubsub"]) == "1"));

    assert!(wait_for(SOON, || sentinel.cli(None, &["SENTINEL", "FAILOVER", "main"]) == "OK"));
    let new_port = format!("\nport\n{}\n", replica.port());
    assert!(wait_for(SOON, || sentinel.cli(None, &["SENTINEL", "MASTER", "main"]).contains(&new_port)));

    // On a busy machine, the Sentinel may be too slow for the first call. `tests/engine/discovery` tests that call.
    let has_moved = || {
        let key = resource("missed");
        let _lease = lock(&handle, &key);
        master.get(&key).is_none()
    };
    assert!(wait_for(SOON, has_moved));
    assert_eq!(sentinel.cli(None, &["ACL", "LOG"]).trim(), "");
}

#[test]
fn a_sentinel_that_needs_no_password_accepts_any() {
    let master = Node::start(&[]);
    let sentinel = Sentinel::start(&master, "");
    let url = format!("redis+sentinel://127.0.0.1:{}/main?sentinel_password=needless", sentinel.port());
    lock(&connect_with(&[url], &options()), &resource("watched")).unlock().expect("released");
}

/// The Sentinel is cut off from the others, and has not heard of the failover.
#[test]
fn a_sentinel_that_names_a_dead_master_is_not_asked_for_ever() {
    let (old, new) = (Node::start(&[]), Node::start(&[]));
    let (cut_off, informed) = (Sentinel::start(&old, ""), Sentinel::start(&new, ""));
    old.kill();
    let url = format!("redis+sentinel://127.0.0.1:{},127.0.0.1:{}/main", cut_off.port(), informed.port());
    lock(&connect_with(&[url], &options()), &resource("moved")).unlock().expect("released");
}

/// No thread waits for the answer of the Sentinel, and no descriptor becomes readable for the next connection.
#[test]
fn an_event_loop_finds_the_master() {
    let (_master, _replicas, sentinel) = watched();
    // Only a timeout could wake a loop that has missed the answer.
    let options = short_options(15_000, 15_000);
    let handle = Redlock::new(&[url(&sentinel)], &options).expect("a valid URL");
    let begun = Instant::now();
    submit(&handle, &resource("looped"), 1, 0);
    next_lease(&handle);
    assert!(begun.elapsed() < Duration::from_secs(5), "{:?}", begun.elapsed());
}

#[test]
fn what_the_sentinels_refuse_is_said() {
    let (_master, _replicas, sentinel) = watched();
    let place = format!("127.0.0.1:{}", sentinel.port());
    for (url, words) in [
        (format!("redis+sentinel://{place}/other?sentinel_password=of-sentinels"), "no master with this name"),
        (format!("redis+sentinel://{place}/main?sentinel_password=hunter2"), "WRONGPASS"),
        (format!("redis+sentinel://{place}/main"), "NOAUTH"),
        (format!("redis+sentinel://{place}/main?sentinel_password=of-sentinels"), "NOAUTH"),
        (format!("redis://:of-sentinels@{place}"), "redis+sentinel://"),
    ] {
        let handle = Redlock::new(&[&url], &Options { connect_timeout_ms: 5_000, ..options() }).expect("a valid URL");
        let error = handle.lock(&request("watched", 20_000)).expect_err(&url);
        assert!(error.status == Status::Config && error.message.contains(words), "{url}: {error}");
        assert!(!error.message.contains("hunter2"), "{error}");
    }
}

#[cfg(feature = "tls")]
#[test]
fn sentinels_have_their_own_tls_settings() {
    use support::{Certificates, tls};
    if !tls::server_has_tls() {
        return;
    }
    let (certificates, port) = (Certificates::make(), spawn::free_port());
    let arguments = certificates.server_arguments(port, false);
    let settings: Vec<String> = arguments.chunks(2).map(|pair| pair.join(" ").replace("--", "")).collect();
    let master = Node::start(&[]);
    let _sentinel = Sentinel::start(&master, &settings.join("\n"));
    let ca = certificates.path("ca.pem").to_string_lossy().into_owned();
    let url = format!("redis+sentinel://localhost:{port}/main?sentinel_ssl=true&sentinel_ssl_ca_certs={ca}");
    lock(&connect_with(&[url], &options()), &resource("watched")).unlock().expect("released");
}
