//! Explores all interleavings of small scenarios with the library's own state machine, two clients and three nodes.
//!
//! The simulator tries long schedules at random; this test tries short ones completely. `MODEL=full` explores all
//! scenarios (`make model`). `MODEL=small` explores the small ones, and the default only their first states.
//! docs/internals/testing.md describes the scenarios and their limits.
//!
//! What the search leaves out, and why this is sound:
//! - States are compared by 128 bits of everything that influences later behaviour.
//! - Of independent steps only one order is followed, by sleep sets: steps at different nodes, at different clients if no
//!   fencing tokens are compared, and at a node and a client.
//! - Once the fault has occurred and time cannot jump any more, a client without operation, script and lease reads its
//!   remaining replies at once, and a release that finds nothing is executed at once. A test compares the final states.
//! - As long as no client waits, nodes are interchangeable: the fault affects the first one.

mod checks;
mod client;
mod fingerprint;
mod node;
mod scenario;
mod search;
mod steps;
mod trace;
mod world;

use std::collections::VecDeque;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use checks::EXCLUSION;
use redlock::core::config::RestartGuard;
use scenario::Act::{Lock, Unlock};
use scenario::{Scenario, Trouble};
use search::{Outcome, Ways, explore, explore_part, shortest, tell};

/// How many states of each scenario `cargo test` explores.
const FIRST_STATES: usize = 5_000;

#[test]
fn no_interleaving_breaks_a_promise() {
    let mut scenarios = scenario::small();
    if std::env::var("MODEL").is_ok_and(|size| size == "full") {
        scenarios.extend(scenario::large());
    }
    let only = std::env::var("ONLY").unwrap_or_default();
    scenarios.retain(|scenario| scenario.to_string().contains(&only));
    assert!(!scenarios.is_empty(), "no scenario is described with {only:?}");
    let (rest, has_failed) = (Mutex::new(VecDeque::from(scenarios)), AtomicBool::new(false));
    let explore_all = |take: fn(&mut VecDeque<Scenario>) -> Option<Scenario>| {
        let next = || take(&mut rest.lock().unwrap());
        while !has_failed.load(Ordering::Relaxed)
            && let Some(scenario) = next()
        {
            has_failed.fetch_or(!holds(&scenario), Ordering::Relaxed);
        }
    };
    // One thread starts with the simplest scenarios, which fail fast, and the other with the largest, so that both end
    // at about the same time.
    std::thread::scope(|scope| {
        for take in [VecDeque::pop_front, VecDeque::pop_back] {
            scope.spawn(move || explore_all(take));
        }
    });
    assert!(!has_failed.into_inner(), "a promise was broken");
}

/// Explores a scenario, and prints the shortest run with a violation. The search for seeded faults limits it with `STATES`.
fn holds(scenario: &Scenario) -> bool {
    let default = if std::env::var_os("MODEL").is_some() { usize::MAX } else { FIRST_STATES };
    let states_max = std::env::var("STATES").ok().and_then(|states| states.parse().ok()).unwrap_or(default);
    let outcome = explore_part(scenario, Ways::Fewest, states_max);
    println!("{outcome}");
    if let Some((violation, steps)) = &outcome.violation {
        println!("{scenario}: {violation}");
        tell(scenario, &shortest(scenario, steps.clone()));
    }
    outcome.violation.is_none()
}

fn is_broken(outcome: &Outcome) -> bool {
    outcome.violation.as_ref().is_some_and(|(violation, _)| violation.check == EXCLUSION)
}

/// A single server that forgets its keys is enough for two holders, unless clients keep away from it.
#[test]
#[ignore = "slow: `make model` runs it"]
fn without_a_guard_a_restart_makes_two_holders_and_the_search_sees_it() {
    let restart = Scenario::new(&[Lock], &[Lock]).with(Trouble::Restart);
    let off = explore(&Scenario { guard: RestartGuard::Off, ..restart }, Ways::Fewest);
    println!("{off}");
    assert!(is_broken(&off), "the checks are blind");
    let newcomer = explore(&restart.newcomer(RestartGuard::Seen), Ways::Fewest);
    println!("{newcomer}");
    assert!(newcomer.violation.is_none(), "a newcomer has not seen the restart, but waits for the server to settle");
}

/// Checks that the reduced search reaches the same final states as the complete one.
#[test]
#[ignore = "slow: `make model` runs it"]
fn fewer_ways_lead_to_the_same_ends() {
    for scenario in [
        Scenario::new(&[Lock], &[Lock]).with(Trouble::Reset),
        Scenario::held(&[Unlock], &[Lock]).fenced().with(Trouble::Restart),
    ] {
        let (fewest, all) = (explore(&scenario, Ways::Fewest), explore(&scenario, Ways::All));
        println!("{fewest}\n{all}");
        assert_eq!((fewest.terminals, fewest.rests), (all.terminals, all.rests), "{scenario}");
    }
}
