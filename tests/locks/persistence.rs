//! Servers that restart with their data.

use crate::behaviour::{fencing, guard};
use crate::locking::*;
use redlock::engine::{LeaseState, LockRequest, Options, RestartGuard};
use support::{Cluster, Node, SOON, resource, wait_for};

/// Some servers drop what a script has written to two keys if the default user may not write them.
#[test]
fn locks_with_tokens_and_their_counters_survive_restarts_whatever_the_default_user_may_do() {
    let durable = "--appendonly yes --appendfsync always --user locker on >pw ~* &* +@all \
                   --user default on nopass ~* &* +@all -set -pexpire";
    let cluster = Cluster::start_with(3, &durable.split_whitespace().collect::<Vec<_>>());
    let (username, password, ttl_ms) = (Some("locker".into()), Some("pw".into()), 60_000);
    let handle = fencing::connect_with(
        &cluster,
        &Options { username, password, max_ttl_ms: Some(ttl_ms), ..fencing::options() },
    );
    let names = ["granted", "extended"].map(resource);
    let leases = names.each_ref().map(|name| {
        let request = LockRequest { resource: name.as_str().into(), ttl_ms, fence: true, ..LockRequest::default() };
        handle.lock(&request).unwrap_or_else(|error| panic!("{error}"))
    });
    fencing::wait_for_all(&handle);
    cluster[1].cli(&["DEL", &fencing::counter_key(&names[1])]);
    cluster[2].cli(&["DEL", &fencing::counter_key(&names[1]), &names[1]]);
    cluster[2].stop();
    leases[1].extend(ttl_ms).expect("two nodes have it");
    cluster[2].cont();
    let are_complete = || {
        names.iter().zip(&leases).all(|(name, lease)| {
            let counts = |node: &Node| {
                let counter = node.cli(&["GET", &fencing::counter_key(name)]);
                counter.parse().is_ok_and(|number: u64| number >= fencing::fence(lease))
            };
            cluster.holding(name) == 3 && cluster.iter().all(counts)
        })
    };
    // An idle handle reads the late answer with its next call.
    assert!(wait_for(SOON, || up_count(&handle) == 3 && are_complete()), "set again");
    cluster.iter().for_each(|node| {
        node.restart();
        assert!(wait_for(SOON, || node.cli(&["PING"]) == "PONG"), "it loads its data");
    });
    assert!(are_complete(), "lost in a restart");
}

#[test]
fn a_restart_with_its_data_is_guarded_too_and_what_it_kept_is_released() {
    let node = |_| Node::start(&["--appendonly", "yes", "--appendfsync", "always"]);
    let cluster = Cluster::from_nodes((0..3).map(node).collect());
    let handle = guard::connect(&cluster, &Options { max_ttl_ms: Some(TTL_MS), ..guard::options(RestartGuard::Seen) });
    let name = resource("guard");
    let lease = guard::lock(&handle, &name, TTL_MS, 0).expect("a free lock");
    guard::wait_for_all_votes(&handle, &lease);
    cluster[0].restart();
    guard::wait_for_all(&handle);
    assert!(wait_for(SOON, || cluster[0].cli(&["PING"]) == "PONG"), "its data is loaded");
    assert!(cluster[0].get(&name).is_some(), "it kept its data");
    assert_eq!((lease.state(), lease.node_count_held()), (LeaseState::Held, 3));
    let note = handle.node_notes().expect("a handle of this process").remove(0);
    assert!(note.contains("not counted toward the quorum for"), "{note}");
    lease.unlock().expect("two nodes confirm");
    assert!(wait_for(SOON, || cluster.holding(&name) == 0), "{name} remains");
}
