//! Faults that the simulator and the model must find (`search.rs`), and changes of the code that a test must notice (`code.rs`).

pub mod copy;
pub mod engine_faults;
pub mod faults;
pub mod fleet_faults;
#[path = "../../src/redis/scripts/fold.rs"]
mod fold;
pub mod once_faults;
pub mod permit_faults;
pub mod replica_faults;
pub mod restart_faults;
pub mod seeding;
pub mod unit_faults;
pub mod waiter_faults;

use std::path::Path;

/// The repository.
pub fn root() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
}

/// All faults that a unit test must find.
pub fn faults_for_unit_tests() -> Vec<seeding::Fault> {
    [
        unit_faults::UNIT_FAULTS,
        once_faults::ONCE_FAULTS,
        permit_faults::PERMIT_FAULTS,
        replica_faults::REPLICA_FAULTS,
        restart_faults::RESTART_FAULTS,
        waiter_faults::WAITER_FAULTS,
    ]
    .concat()
}

/// Fails immediately if a change to the sources removes what a fault replaces.
#[test]
fn every_seeded_fault_still_finds_its_place() {
    for faults in [faults::FAULTS, engine_faults::ENGINE_FAULTS, &faults_for_unit_tests()] {
        let errors = seeding::seed(root(), faults).err().unwrap_or_default();
        assert!(errors.is_empty(), "{}", errors.join("\n"));
    }
}
