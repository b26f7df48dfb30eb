//! Runs client processes against real servers with real faults, and checks the records of all of them.
//!
//! `MINUTES=n` sets how long faults are injected, and `SEED=n` their order. The order depends only on the seed, but the
//! times of the faults depend on the speed of the machine. A run can therefore not be repeated exactly, unlike one of
//! `tests/sim`. `make soak` adds clients in other languages (`clients/`).

mod checker;
mod client;
mod face;
mod failovers;
mod nemesis;
mod packets;
mod page;
mod plan;
mod program;
mod record;
mod rig;
#[allow(dead_code, reason = "the simulator uses all of it")]
mod stalls;
mod store;

use std::path::Path;
use std::time::Duration;

use checker::Verdict;
use client::Orders;
use plan::{Defect, Plan, Topology};
use rig::Rig;

/// The duration in `make test-all`.
const STORMY: Duration = Duration::from_secs(30);
const CLIENTS: usize = 7;

fn number_from_env(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok().filter(|text| !text.is_empty())?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} is not a number: {text}")))
}

fn play(plan: Plan) -> Verdict {
    let evidence = Rig::start(plan).run();
    let verdict = Verdict::of(&evidence);
    if let Some(page) = std::env::var_os("PAGE").filter(|page| !page.is_empty()) {
        page::write(&evidence, Path::new(&page));
    }
    println!("{verdict}");
    if plan.defect == Defect::None && !verdict.violations.is_empty() {
        println!("every record is kept in {}", evidence.dir.path().display());
        std::mem::forget(evidence.dir);
    }
    verdict
}

fn defective(defect: Defect) -> Plan {
    Plan { seed: 1, topology: Topology::Masters, stormy: Duration::from_secs(4), clients: 2, has_faults: false, defect }
}

#[test]
#[ignore = "slow"]
fn on_masters_one_client_holds_the_lock_and_no_fenced_update_is_lost() {
    soak(Topology::Masters);
}

#[test]
#[ignore = "slow"]
fn on_sentinel_one_client_holds_the_lock_and_no_fenced_update_is_lost() {
    soak(Topology::Sentinel);
}

#[test]
#[ignore = "slow"]
fn on_cluster_one_client_holds_the_lock_and_no_fenced_update_is_lost() {
    // The members of an older cluster cannot use any free port.
    if support::server_version().major >= 7 {
        soak(Topology::TaggedCluster);
        soak(Topology::Cluster);
    }
}

fn soak(topology: Topology) {
    let stormy = number_from_env("MINUTES").map_or(STORMY, |minutes| Duration::from_secs(60 * minutes));
    let seed = number_from_env("SEED").unwrap_or(1);
    let verdict = play(Plan { seed, topology, stormy, clients: CLIENTS, has_faults: true, defect: Defect::None });
    assert!(verdict.violations.is_empty(), "the run violated a guarantee");
    assert!(verdict.fault_count > 0 && verdict.hand_overs > 0 && verdict.updates_fenced > 0, "nothing happened");
    assert!(verdict.leases_by_kind.iter().all(|&leases| leases > 0), "a kind of lock was never held");
    assert!(verdict.leases_by_language.values().all(|&leases| leases > 0), "a language got no lock");
}

#[test]
#[ignore = "slow"]
fn a_client_that_ignores_its_deadline_is_caught() {
    let verdict = play(defective(Defect::IgnoredDeadlines));
    assert!(verdict.overlaps > 0, "the checker missed the defect");
    assert!(verdict.lost_plain > 0, "plain registers lose updates");
    assert_eq!(verdict.lost_fenced, 0, "fenced registers do not lose updates");
    assert!(verdict.refused > 0 && verdict.token_faults == 0);
}

#[test]
#[ignore = "slow"]
fn a_store_that_ignores_tokens_is_caught() {
    let verdict = play(defective(Defect::IgnoredTokens));
    assert!(verdict.lost_fenced > 0, "the checker missed the defect");
}

#[test]
#[ignore = "a part of the others, which start it as a process of its own"]
fn client() {
    if let Some(orders) = Orders::from_variable() {
        client::live(orders);
    }
}
