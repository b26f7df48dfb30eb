//! Tests the statistics, and that no state is left once all operations have ended.

use super::scripted::Scripted;
use crate::core::config::Config;
use crate::core::machine::census::Census;
use crate::core::operation::Operation;
use crate::core::report::Status;
use crate::core::request::{Fault, FaultKind, GrantMode, Reply, Request};
use crate::core::stats::{NodeStats, Stats};
use crate::core::time::NS_PER_MS;

const TTL_MS: u64 = 10_000;
const LATENCY_MS: u64 = 3;

/// Every node answers everything that it is asked, in time.
fn answer_all_requests(script: &mut Scripted, set: &Reply) {
    while script.asked.iter().any(|asked| !asked.is_empty()) {
        script.pass_ms(LATENCY_MS);
        for node in 0..3 {
            match script.asked[node].front() {
                Some(Request::Grant { how: GrantMode::Lock, .. }) => drop(script.reply(node, set.clone())),
                Some(_) => drop(script.reply(node, Reply::Done)),
                None => {}
            }
        }
    }
}

#[test]
fn each_end_of_an_operation_is_counted_and_nothing_is_remembered() {
    let mut script = Scripted::connected(Config { wake: false, ..Config::new(3) });
    let op = script.lock(TTL_MS);
    answer_all_requests(&mut script, &Reply::Done);
    let lease = script.lease(op);
    assert_eq!(script.machine.census().resources, 1);

    let op = script.submit(Operation::Extend { lease, ttl_ms: TTL_MS });
    answer_all_requests(&mut script, &Reply::Done);
    assert!(script.result(op).unwrap().is_ok());

    let op = script.submit(Operation::Unlock { lease });
    answer_all_requests(&mut script, &Reply::Done);
    assert!(script.result(op).unwrap().is_ok());
    script.free_lease(lease);

    let op = script.lock(TTL_MS);
    answer_all_requests(&mut script, &Reply::Not);
    assert_eq!(script.failure(op).status, Status::NotAcquired);
    let op = script.lock(TTL_MS);
    answer_all_requests(&mut script, &Reply::Refused(Fault::new(FaultKind::Refused, "LOADING")));
    assert_eq!(script.failure(op).status, Status::NoQuorum);

    assert_eq!(script.machine.census(), Census::default());
    // Both failed attempts were decided before the last node answered, so that node also got their releases.
    let node = |requests| NodeStats {
        requests,
        replies: requests,
        errors: 1,
        latency_ns_sum: requests * LATENCY_MS * NS_PER_MS,
        is_up: 1,
        ..NodeStats::default()
    };
    let expected = Stats {
        attempts: 3,
        acquired: 1,
        contended: 1,
        no_quorum: 1,
        released: 1,
        extended: 1,
        acquire_ns_sum: LATENCY_MS * NS_PER_MS,
        ..Stats::default()
    };
    let mut stats = script.machine.stats();
    assert_eq!(stats.nodes[..3], [node(5), node(5), node(7)]);
    stats.nodes = Stats::default().nodes;
    assert_eq!(stats, expected);
}
