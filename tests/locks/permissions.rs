//! Checks every ACL rule of docs/permissions.md with every feature that it permits.

use std::time::Duration;

use crate::behaviour::{fencing, pushes};
use crate::locking::*;
use redlock::core::report::Status;
use redlock::engine::{LockRequest, Options, Protocol, Redlock};
use support::{Cluster, SOON, resource, wait_for};

/// The lines `ACL SETUSER …` of docs/permissions.md.
fn recipes() -> Vec<Vec<String>> {
    let page = include_str!("../../docs/permissions.md");
    let lines = page.lines().filter(|line| line.starts_with("ACL SETUSER "));
    lines.map(|line| line.split(' ').map(str::to_owned).collect()).collect()
}

/// Starts servers with that user, and returns them and their URLs with its credentials.
fn with_user(recipe: &[String]) -> (Cluster, Vec<String>) {
    let cluster = Cluster::start(3);
    for node in cluster.iter() {
        let words: Vec<&str> = recipe.iter().map(String::as_str).collect();
        assert_eq!(node.cli(&words), "OK");
    }
    let urls = cluster.iter().map(|node| format!("redis://locker:s3cret@127.0.0.1:{}", node.port())).collect();
    (cluster, urls)
}

/// Creates a handle that is connected to all of them. The check for this must not use keys outside the rule.
fn connected(urls: &[String], options: &Options) -> Redlock {
    let handle = Redlock::new(urls, options).expect("valid options");
    assert!(wait_for(SOON, || {
        let _ = handle.inspect(b"locks:nobody's");
        handle.stats().expect("a handle of this process").nodes.iter().take(urls.len()).all(|node| node.is_up > 0)
    }));
    handle
}

fn assert_nothing_was_refused(cluster: &Cluster) {
    for node in cluster.iter() {
        assert_eq!(node.cli(&["ACL", "LOG"]).trim(), "");
    }
}

#[test]
fn the_recipe_for_everything_allows_everything() {
    let (cluster, urls) = with_user(&recipes()[0]);
    // The page says to add this command, and `+delex` and `+delifeq`, where they exist; scripts are used here instead.
    if cluster[0].has_command("client|setinfo") {
        cluster.iter().for_each(|node| drop(node.cli(&["ACL", "SETUSER", "locker", "+client|setinfo"])));
    }
    let options = Options { avoid_lua: false, client_name: Some("permissions".into()), ..options() };
    let (handle, other) = (connected(&urls, &options), connected(&urls, &options));
    let key = format!("locks:{}", resource("permissions"));

    let lease = lock(&handle, &key);
    lease.extend(TTL_MS).expect("a quorum extends");
    let holder = handle.inspect(key.as_bytes()).expect("a quorum answers").holder;
    assert!(holder.is_some_and(|holder| holder.is_quorum));
    let asking = LockRequest { report_remaining: true, ..request(&key, 0) };
    let error = other.lock(&asking).expect_err("it is held");
    assert!(error.status == Status::NotAcquired && error.message.contains("s left"), "{error}");
    // It is woken by a push: the retry delay is half a minute.
    let patient = connected(&urls, &Options { retry_delay_ms: 30_000, ..options.clone() });
    std::thread::scope(|scope| {
        let waiter = scope.spawn(|| patient.lock(&request(&key, 20_000)));
        await_waiters(&patient, 1);
        lease.unlock().expect("still ours");
        waiter.join().expect("no panic").expect("woken").unlock().expect("still ours");
    });

    let fenced = LockRequest { fence: true, ..request(&key, 5_000) };
    let lease = handle.lock(&fenced).expect("with a counter");
    lease.extend(TTL_MS).expect("a quorum extends");
    lease.unlock().expect("still ours");
    other.unlock_token(key.as_bytes(), b"nobody's").expect_err("not held");
    // Abandoned, and closed on the server.
    await_disconnect(&handle, || await_disconnect(&patient, || close_connections(&cluster)));
    lock(&handle, &key).unlock().expect("after a reconnect");
    let _lease = lock(&patient, &key);
    patient.close(true, 0).expect("the releases are sent");
    assert!(wait_for(SOON, || cluster.holding(&key) == 0));
    assert_nothing_was_refused(&cluster);
}

#[test]
fn the_minimum_permissions_allow_to_lock_to_unlock_and_to_wait() {
    let (cluster, urls) = with_user(&recipes()[1]);
    let options = Options { avoid_lua: false, ..options() };
    let (holder, waiter) = (connected(&urls, &options), connected(&urls, &options));
    let key = format!("locks:{}", resource("permissions"));
    let lease = lock(&holder, &key);
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| waiter.lock(&request(&key, 20_000)));
        await_waiters(&waiter, 1);
        lease.unlock().expect("still ours");
        waiting.join().expect("no panic").expect("after a retry").unlock().expect("still ours");
    });
    assert!(wait_for(SOON, || cluster.holding(&key) == 0));
    let error = holder.lock(&LockRequest { fence: true, ..request(&key, 0) }).expect_err("no counter");
    assert_eq!(error.status, Status::Config, "{error}");
}

/// In cluster mode, the search for a token's other names has a key that begins with a brace, which this user lacks.
#[test]
fn the_smallest_user_learns_that_a_token_holds_no_plain_lock() {
    let Some(cluster) = super::cluster_mode::members(1) else { return };
    assert_eq!(cluster[0].cli(&Vec::from_iter(recipes()[1].iter().map(String::as_str))), "OK");
    let handle = connected(&[format!("redis://locker:s3cret@127.0.0.1:{}", cluster[0].port())], &options());
    let results = [handle.extend_token(b"locks:job", b"gone", TTL_MS), handle.unlock_token(b"locks:job", b"gone")];
    for error in results.map(|result| result.expect_err("nobody holds it")) {
        assert_eq!(error.status, Status::Lost, "{error}");
    }
    assert!(cluster[0].cli(&["ACL", "LOG"]).contains("readers-and-ends"), "the search was permitted");
}

#[test]
fn a_permission_that_returns_is_used_on_the_next_connection() {
    let cluster = Cluster::start(1);
    let node = &cluster[0];
    assert_eq!(node.cli(&["ACL", "SETUSER", "locker", "on", ">s3cret", "~*", "+@all"]), "OK");
    let handle = connected(&[format!("redis://locker:s3cret@127.0.0.1:{}", node.port())], &options());
    for (rule, tracks) in [("-client", false), ("+client", true)] {
        assert_eq!(node.cli(&["ACL", "SETUSER", "locker", rule]), "OK");
        node.cli(&["CLIENT", "KILL", "USER", "locker"]);
        assert!(wait_for(SOON, || handle.inspect(b"job").is_ok()));
        assert_eq!(node.cli(&["CLIENT", "LIST"]).contains("flags=t"), tracks, "{rule}");
    }
}

#[test]
fn missing_rights_to_fencing_are_named() {
    let cluster = Cluster::start(3);
    for node in cluster.iter() {
        let rules = ["ACL", "SETUSER", "fencer", "on", ">pw", "~*", "+@all", "-eval"];
        assert_eq!(node.cli(&rules), "OK");
    }
    let login = Options { username: Some("fencer".into()), password: Some("pw".into()), ..fencing::options() };
    let handle = fencing::connect_with(&cluster, &login);
    let error = fencing::try_lock(&handle, &resource("fence"), 0).expect_err("EVAL is not permitted");
    assert_eq!(error.status, Status::Config, "{error}");
    assert!(error.message.contains("+eval"), "{error}");
}

/// The least that docs/permissions.md permits, and what it takes to inspect.
#[test]
fn without_the_permissions_for_it_one_holder_is_named_as_before() {
    let cluster = Cluster::start(1);
    let rule =
        ["ACL", "SETUSER", "few", "on", ">pw", "~readers", "+set", "+eval", "+get", "+del", "+getrange", "+pttl"];
    let reader = connect(&cluster);
    let _lease = reader.lock(&LockRequest { shared: true, ..request("readers", 0) }).expect("free");
    assert_eq!(cluster[0].cli(&rule), "OK");
    let url = format!("redis://few:pw@127.0.0.1:{}", cluster[0].port());
    let few = Redlock::new(&[url], &options()).expect("a handle");
    few.wait_ready(-1, None).expect("a server");
    let found = few.inspect(b"readers").expect("answers");
    assert_eq!(found.holder.as_ref().map(|holder| &*holder.token), Some(&b"redlock-shared"[..]));
    assert_eq!(found.holders, Vec::from_iter(found.holder));
}

#[test]
fn waiters_by_resp2_without_wake_and_without_the_right_to_track_win_by_trying_again() {
    let cluster = Cluster::start(3);
    for node in cluster.iter() {
        assert_eq!(node.cli(&["ACL", "SETUSER", "plain", "on", ">secret", "~*", "+@all", "-client"]), "OK");
    }
    let holder = connect(&cluster);
    let urls = cluster.urls();
    let plain: Vec<String> = urls.iter().map(|url| url.replacen("redis://", "redis://plain:secret@", 1)).collect();
    let waiters = [
        connect_with(&urls, &Options { protocol: Protocol::Resp2, ..options() }),
        connect_with(&urls, &Options { wake: false, ..options() }),
        connect_with(&plain, &options()),
    ];
    for (waiter, name) in waiters.iter().zip(["RESP2", "no wake", "not permitted"]) {
        let took = pushes::hand_over(&holder, waiter, "fallback", || {});
        // Far below the TTL. `behaviour/pushes.rs` has the exact limit.
        assert!(took < Duration::from_secs(10), "{name}: {took:?}");
    }
}
