//! Fencing tokens on real servers: they grow with every holder, whatever happens to a minority of the nodes.

use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::locking::{calls, up_count, usual_options};
use crate::test;
use redlock::core::report::{Outcome, Status};
use redlock::engine::{Error, Lease, LockRequest, Options, Redlock, RestartGuard};
use support::{Cluster, IS_TIME_VIRTUAL, Node, resource, wait_for};

pub const MAX_TTL_MS: u64 = 5_000;

pub fn options() -> Options {
    Options { max_ttl_ms: Some(MAX_TTL_MS), ..usual_options() }
}

pub fn connect_with(cluster: &Cluster, options: &Options) -> Redlock {
    let handle = Redlock::new(&cluster.urls(), options).expect("valid options");
    wait_for_all(&handle);
    handle
}

pub fn connect(cluster: &Cluster) -> Redlock {
    connect_with(cluster, &options())
}

pub fn wait_for_all(handle: &Redlock) {
    assert!(wait_for(Duration::from_secs(10), || up_count(handle) == handle.node_count()), "not all nodes come up");
}

pub fn try_lock(handle: &Redlock, name: &str, wait_ms: i64) -> Result<Lease, Error> {
    let resource = name.into();
    handle.lock(&LockRequest { resource, ttl_ms: MAX_TTL_MS, wait_ms, fence: true, ..LockRequest::default() })
}

#[track_caller]
pub fn lock(handle: &Redlock, name: &str) -> Lease {
    try_lock(handle, name, 0).unwrap_or_else(|error| panic!("{error}"))
}

#[track_caller]
pub fn fence(lease: &Lease) -> u64 {
    lease.fence().expect("the request asks for a fencing token")
}

/// Acquires the lock, compares its token with the last one, and releases it.
#[track_caller]
fn next(handle: &Redlock, name: &str, last: &mut u64) {
    let lease = try_lock(handle, name, 10_000).unwrap_or_else(|error| panic!("{error}"));
    let token = fence(&lease);
    assert!(token > *last, "{token} after {last}");
    *last = token;
    lease.unlock().expect("still ours");
}

pub fn counter_key(name: &str) -> String {
    format!("{{{name}}}:redlock-fence")
}

fn time_since_1970() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970")
}

fn evals(cluster: &Cluster) -> u64 {
    cluster.iter().map(|node| calls(node, "eval") + calls(node, "evalsha")).sum()
}

#[test(with_moves)]
fn tokens_grow_over_hundreds_of_locks_of_several_handles() {
    let cluster = Cluster::start(3);
    let handles = [connect(&cluster), connect(&cluster), connect(&cluster)];
    let name = resource("fence");
    let mut last = 0;
    for round in 0..600 {
        next(&handles[round % handles.len()], &name, &mut last);
    }
    assert!(last < 1 << 53);
}

#[test(with_moves)]
fn tokens_grow_between_rivals_in_the_order_of_their_turns() {
    let cluster = Cluster::start(5);
    let name = resource("fence");
    let last = std::sync::Mutex::new(0);
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                let handle = connect(&cluster);
                for _ in 0..100 {
                    let lease = try_lock(&handle, &name, 30_000).expect("every client gets the lock");
                    {
                        let mut last = last.try_lock().expect("one holder at a time");
                        assert!(fence(&lease) > *last, "{} after {last}", fence(&lease));
                        *last = fence(&lease);
                    }
                    lease.unlock().expect("still ours");
                }
            });
        }
    });
}

#[test]
fn tokens_grow_while_one_node_after_the_other_loses_its_counter() {
    let cluster = Cluster::start(3);
    let handles = [connect(&cluster), connect(&cluster)];
    let name = resource("fence");
    let mut last = 0;
    for round in 0..60 {
        let lease = try_lock(&handles[round % 2], &name, 10_000).unwrap_or_else(|error| panic!("{error}"));
        assert!(fence(&lease) > last, "{} after {last}", fence(&lease));
        last = fence(&lease);
        // Only one node loses its counter; a node that has not counted yet, or voted with a smaller number, would be a
        // second one. The extension raises all counters.
        lease.extend(MAX_TTL_MS).expect("still ours");
        let has_counted = |node: &Node| node.cli(&["GET", &counter_key(&name)]).parse().is_ok_and(|at: u64| at >= last);
        assert!(wait_for(Duration::from_secs(5), || cluster.iter().all(has_counted)));
        lease.unlock().expect("still ours");
        // A node whose release is still in flight would refuse the next round and not count.
        assert!(wait_for(Duration::from_secs(5), || cluster.iter().all(|node| node.get(&name).is_none())));
        cluster[round % 3].cli(&["DEL", &counter_key(&name)]);
    }
}

#[test(with_moves)]
fn tokens_grow_while_one_node_after_the_other_restarts_empty() {
    let cluster = Cluster::start(3);
    let max_ttl_ms = Some(500);
    let name = resource("fence");
    let mut last = 0;
    let old = connect_with(&cluster, &Options { max_ttl_ms, ..options() });
    for node in cluster.iter() {
        node.restart();
        for round in 0..20 {
            let fresh = connect_with(&cluster, &Options { max_ttl_ms, ..options() });
            let handle = if round % 2 == 0 { &old } else { &fresh };
            let resource = name.as_str().into();
            let request = LockRequest { resource, ttl_ms: 500, wait_ms: 5_000, fence: true, ..LockRequest::default() };
            let lease = handle.lock(&request).unwrap_or_else(|error| panic!("{error}"));
            assert!(fence(&lease) > last, "{} after {last}", fence(&lease));
            last = fence(&lease);
            lease.unlock().expect("still ours");
        }
        thread::sleep(Duration::from_millis(600));
    }
}

#[test]
fn grants_by_single_nodes_do_not_lead_to_the_same_token_twice() {
    // The counterexample to "the largest INCR of a quorum": 1, 2, 3, 3.
    let cluster = Cluster::start(3);
    let handle = connect(&cluster);
    let name = resource("fence");
    let mut last = 0;
    for round in 0..30 {
        let counters = [round % 3, (round + 1) % 3];
        for (ahead_us, node) in [(100_000, counters[0]), (50_000, counters[1])] {
            let ahead = (last.max(1) + ahead_us).to_string();
            if last > 0 {
                cluster[node].cli(&["SET", &counter_key(&name), &ahead]);
            }
        }
        // Another client holds one node, which does not vote.
        let absent = &cluster[(round + 2) % 3];
        absent.cli(&["SET", &name, "somebody else", "PX", "60000"]);
        let lease = lock(&handle, &name);
        assert!(fence(&lease) > last, "{} after {last}", fence(&lease));
        last = fence(&lease);
        let holders: Vec<u64> = cluster
            .iter()
            .filter(|node| node.get(&name).as_deref() == Some(lease.token()))
            .map(|node| node.cli(&["GET", &counter_key(&name)]).parse().expect("a number"))
            .collect();
        assert!(holders.iter().filter(|&&counter| counter >= last).count() >= 2, "{holders:?} for {last}");
        lease.unlock().expect("still ours");
        absent.cli(&["DEL", &name]);
    }
}

#[test]
fn a_counter_that_is_too_far_ahead_is_not_kept_alive_by_those_who_refuse_it() {
    let cluster = Cluster::start(3);
    let handle = connect(&cluster);
    let name = resource("fence");
    let mut last = 0;
    next(&handle, &name, &mut last);
    let counter = counter_key(&name);
    assert!(wait_for(Duration::from_secs(5), || cluster.iter().all(|node| node.get(&name).is_none())));
    let an_hour_ahead = (last + 3_600_000_000).to_string();
    cluster[0].cli(&["SET", &counter, &an_hour_ahead, "PX", "3000"]);
    // Requests do not extend the lifetime of the counter. The node therefore votes again later, and in the meantime the
    // others are sufficient.
    for _ in 0..20 {
        next(&handle, &name, &mut last);
        let life: i64 = cluster[0].cli(&["PTTL", &counter]).parse().expect("a number");
        assert!(life <= 3_000, "{life} ms");
    }
    assert!(last < an_hour_ahead.parse().expect("a number"));
    assert!(wait_for(Duration::from_secs(10), || {
        next(&handle, &name, &mut last);
        cluster[0].cli(&["GET", &counter]).parse().is_ok_and(|at: u64| at < last + 1_000_000)
    }));
    // A credible counter lasts one day longer than the lock, as usual.
    let life: i64 = cluster[1].cli(&["PTTL", &counter]).parse().expect("a number");
    assert!(life > 80_000_000, "{life} ms");
}

#[test]
fn one_round_trip_is_enough_unless_the_nodes_disagree() {
    let cluster = Cluster::start(3);
    let handle = connect(&cluster);
    let name = resource("fence");
    lock(&handle, &name).unlock().expect("still ours");
    wait_for_all(&handle);
    let before = evals(&cluster);
    for _ in 0..50 {
        lock(&handle, &name).unlock().expect("still ours");
    }
    wait_for_all(&handle);
    let releases = if calls(&cluster[0], "delex") + calls(&cluster[0], "delifeq") == 0 { 150 } else { 0 };
    let extra = evals(&cluster) - before - 150 - releases;
    assert!(extra <= 3, "{extra} more scripts than votes and releases");

    let token = fence(&lock(&handle, &resource("other")));
    let name = resource("fence");
    cluster[0].cli(&["SET", &counter_key(&name), &(token + 1_000_000).to_string()]);
    cluster[1].cli(&["SET", &counter_key(&name), &(token + 2_000_000).to_string()]);
    cluster[2].cli(&["SET", &counter_key(&name), &(token + 3_000_000).to_string()]);
    wait_for_all(&handle);
    let before = evals(&cluster);
    let lease = lock(&handle, &name);
    wait_for_all(&handle);
    assert!(evals(&cluster) > before + 3, "somebody was raised");
    let counters = cluster.iter().map(|node| node.cli(&["GET", &counter_key(&name)]).parse::<u64>().expect("a number"));
    assert!(counters.filter(|&counter| counter >= fence(&lease)).count() >= 2);
    // The third vote may come after the lock was granted.
    let are_all_counted = || up_count(&handle) == 3 && lease.node_count_held() == 3;
    assert!(wait_for(Duration::from_secs(5), are_all_counted), "{}", lease.node_count_held());
}

#[test]
fn a_counter_far_ahead_is_not_believed_and_does_not_spread() {
    let cluster = Cluster::start(3);
    let handle = connect(&cluster);
    let name = resource("fence");
    let mut last = 0;
    next(&handle, &name, &mut last);
    let far_ahead = last + 86_400_000_000;
    for poison in [far_ahead.to_string(), "9".repeat(30), "inf".to_owned(), "not a number".to_owned()] {
        cluster[0].cli(&["SET", &counter_key(&name), &poison]);
        for _ in 0..3 {
            next(&handle, &name, &mut last);
            assert!(last < far_ahead - 1_000_000_000, "{last}");
        }
    }
    cluster[0].cli(&["SET", &counter_key(&name), &far_ahead.to_string()]);
    cluster[1].cli(&["SET", &name, "somebody else", "PX", "60000"]);
    let error = try_lock(&handle, &name, 0).expect_err("one credible vote");
    let Outcome::Failed(fault) = &error.nodes[0].outcome else { panic!("{error}") };
    assert!(fault.text.contains("fencing counter is 86"), "{error}");
}

#[test]
fn an_extended_lease_keeps_its_token_and_carries_the_counter() {
    let cluster = Cluster::start(3);
    let handle = connect(&cluster);
    let name = resource("fence");
    let lease = lock(&handle, &name);
    let token = fence(&lease);
    wait_for_all(&handle);
    cluster[1].cli(&["DEL", &counter_key(&name)]);
    cluster[2].cli(&["FLUSHALL"]);
    lease.extend(MAX_TTL_MS).expect("two nodes still have it");
    // The extension does not wait for the third node, which needs a further request.
    let is_restored = || up_count(&handle) == 3 && cluster.holding(&counter_key(&name)) == 3;
    assert!(wait_for(Duration::from_secs(10), is_restored), "every node gets the counter again");
    assert_eq!(fence(&lease), token);
    for node in cluster.iter() {
        let counter: u64 = node.cli(&["GET", &counter_key(&name)]).parse().expect("a number");
        assert!(counter >= token, "{counter} < {token}");
        let left_ms = node.pttl_ms(&counter_key(&name));
        assert!((86_400_000..=90_000_000 + MAX_TTL_MS as i64).contains(&left_ms), "{left_ms}");
    }
    lease.unlock().expect("still ours");
    let mut last = token;
    next(&handle, &name, &mut last);
}

/// The node's votes are void until the counter expires, which an extension must not delay.
#[test]
fn an_extension_leaves_the_lifetime_of_a_counter_far_ahead_alone() {
    let cluster = Cluster::start(3);
    let handle = connect(&cluster);
    let name = resource("fence");
    wait_for_all(&handle);
    cluster[2].cli(&["SET", &counter_key(&name), "4000000000000000", "PX", "30000"]);
    let lease = lock(&handle, &name);
    wait_for_all(&handle);
    lease.extend(MAX_TTL_MS).expect("two nodes have it");
    wait_for_all(&handle);
    assert!((1..=30_000).contains(&cluster[2].pttl_ms(&counter_key(&name))));
}

#[test(with_moves)]
fn locks_with_and_without_a_token_exclude_each_other() {
    let cluster = Cluster::start(3);
    let handle = connect(&cluster);
    let name = resource("fence");
    let plain = LockRequest { resource: name.as_str().into(), ttl_ms: MAX_TTL_MS, ..LockRequest::default() };
    let fenced = lock(&handle, &name);
    assert_eq!(handle.lock(&plain).expect_err("held").status, Status::NotAcquired);
    fenced.unlock().expect("still ours");
    let lease = handle.lock(&plain).expect("free");
    assert_eq!(lease.fence(), None);
    assert_eq!(try_lock(&handle, &name, 0).expect_err("held").status, Status::NotAcquired);
}

#[test]
fn a_resource_may_not_be_named_like_a_counter() {
    let handle = Redlock::new(&["unix:///dev/null/redis.sock"], &options()).expect("valid options");
    let error = try_lock(&handle, "{x}:redlock-fence", 0).expect_err("reserved");
    assert_eq!(error.status, Status::Invalid);
}

#[test(with_moves)]
fn the_guard_may_be_off_and_tokens_still_grow_with_agreeing_clocks() {
    let cluster = Cluster::start(3);
    let handle = connect_with(&cluster, &Options { restart_guard: RestartGuard::Off, ..options() });
    let name = resource("fence");
    let mut last = 0;
    for _ in 0..3 {
        next(&handle, &name, &mut last);
        cluster.iter().for_each(support::Node::restart);
        wait_for_all(&handle);
        next(&handle, &name, &mut last);
    }
}

/// Nor does the first lock of a process, which goes out before the clocks are known.
#[test]
fn nobody_prolongs_the_life_of_a_counter_that_is_a_year_ahead() {
    let cluster = Cluster::start(1);
    let name = resource("ahead");
    let now_us = time_since_1970().as_micros();
    let a_year_ahead = (now_us + 365 * 24 * 3_600_000_000).to_string();
    assert_eq!(cluster[0].cli(&["SET", &counter_key(&name), &a_year_ahead, "PX", "100000"]), "OK");
    let handle = Redlock::new(&cluster.urls(), &options()).expect("valid options");
    // Whether it gets the lock does not matter here.
    drop(try_lock(&handle, &name, 0));
    let left_ms = cluster[0].pttl_ms(&counter_key(&name));
    assert!((1..=100_000).contains(&left_ms), "{left_ms}");
}

/// After a failover, or a crash of a server with snapshots, the counter lacks its last changes.
#[test(without_moves)]
fn a_counter_that_is_out_of_date_does_not_repeat_a_token() {
    let cluster = Cluster::start(1);
    for more_resources in [Vec::new(), vec![b"other".to_vec()]] {
        let request =
            LockRequest { more_resources, fence: true, ttl_ms: MAX_TTL_MS, ..crate::locking::request("job", 0) };
        // A handle that has just started does not know the server's time.
        let first_token = || {
            let handle = Redlock::new(&cluster.urls(), &options()).expect("valid options");
            let lease = handle.lock(&request).expect("free");
            lease.unlock().expect("ours");
            fence(&lease)
        };
        let (remembered, forgotten) = (first_token(), first_token());
        for name in ["job", "other"] {
            assert_eq!(cluster[0].cli(&["SET", &counter_key(name), &remembered.to_string()]), "OK");
        }
        // A real failover or restart takes longer than a token is ahead of the server's clock. That is 2 ms, plus any
        // time for which the client was preempted just before it asked for the server's time.
        let lead = Duration::from_micros(forgotten).saturating_sub(time_since_1970());
        assert!(!IS_TIME_VIRTUAL || lead <= Duration::from_millis(2), "{lead:?}");
        thread::sleep(lead + Duration::from_millis(1));
        assert!(first_token() > forgotten);
    }
}
