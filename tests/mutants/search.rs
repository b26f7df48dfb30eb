//! Seeds faults in the protocol, one at a time. The simulator and the model must find each of them; otherwise their
//! checks would prove nothing.
//!
//! `faults.rs` lists the faults as changes to the sources. All of them are built at once, in a copy under the target
//! folder, and a run of the ordinary test program selects one by name. `MUTANT=Name` tests only that fault, and
//! `SEEDS=n` sets the number of schedules of the simulator.

use std::env;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use mutants::copy::Copy;
use mutants::engine_faults::ENGINE_FAULTS;
use mutants::faults::FAULTS;
use mutants::root;
use mutants::seeding::{CHOICE, Fault, seed};

/// The number of seeds within which the simulator must find each fault. A fault that is rare selects a small part of them by
/// their settings, and the others are skipped.
const SEEDS: &str = "1000000";

#[test]
fn the_simulator_finds_every_seeded_fault() {
    let program = build();
    let seeds = env::var("SEEDS").ok().filter(|seeds| !seeds.is_empty()).unwrap_or_else(|| SEEDS.to_owned());
    let play = |is_in_cluster: bool, seeds: &str, only: &str, name: &str| {
        let test =
            if is_in_cluster { "no_schedule_of_a_cluster_breaks_a_promise" } else { "no_schedule_breaks_a_promise" };
        violation(&program, test, &[("SEEDS", seeds), ("ONLY", only), (CHOICE, name)])
    };
    for is_in_cluster in [false, true] {
        assert_eq!(play(is_in_cluster, "1000", "", ""), None, "the copy is faulty without any fault");
    }
    println!("| seeded fault | found by | after schedules |\n|---|---|---:|");
    all_are_found(FAULTS.iter(), |fault| {
        let (schedule, check) = play(fault.is_in_cluster, &seeds, fault.only, fault.name)?;
        let seed = schedule.trim_start_matches("schedule ");
        let mut without = Command::new(&program);
        without.args(["no_schedule_breaks_a_promise", "--exact"]).env("SIM_SEED", seed).env_remove(CHOICE);
        let is_sound = without.output().expect("the program starts").status.success();
        assert!(is_sound, "schedule {seed} also fails without {}: make sim SEED={seed}", fault.name);
        Some(format!("{check} | {seed}"))
    });
}

#[test]
fn the_model_finds_every_seeded_fault_of_its_size() {
    let program = build();
    let explore = |size: &str, states: &str, name: &str| {
        violation(
            &program,
            "model::no_interleaving_breaks_a_promise",
            &[("MODEL", size), ("STATES", states), (CHOICE, name)],
        )
    };
    assert_eq!(explore("small", "all", ""), None, "the copy is faulty without any fault");
    println!("| seeded fault | found by | in |\n|---|---|---|");
    all_are_found(FAULTS.iter().filter(|fault| fault.is_in_model), |fault| {
        // Most faults show early in some scenario, while all of another one can take minutes.
        let limits = ["2000", "20000", "200000", "all"];
        let (scenario, check) = limits.iter().find_map(|states| explore("full", states, fault.name))?;
        Some(format!("{check} | {}", scenario.replace('|', "·")))
    });
}

#[test]
fn each_unit_test_finds_its_seeded_fault() {
    // `code.rs` builds the unit tests too, and Cargo would confuse two copies of them.
    let faults = mutants::faults_for_unit_tests();
    let mut programs = seeded_copy("mutants-code", &faults).cargo(&["test", "--no-run", "--lib"]).programs();
    named_tests_find(&programs.remove("redlock").expect("the library has unit tests"), &faults);
}

#[test]
fn each_test_of_the_engine_finds_its_seeded_fault() {
    let copy = seeded_copy("mutants-engine", ENGINE_FAULTS);
    let mut programs = copy.cargo(&["test", "--no-run", "-p", "redlock-engine-test", "--test", "threads"]).programs();
    named_tests_find(&programs.remove("threads").expect("the package has this program"), ENGINE_FAULTS);
}

/// Checks that the test which each fault names fails with that fault, and passes without it.
fn named_tests_find(program: &Path, faults: &[Fault]) {
    let passes = |test: &str, name: &str| {
        Command::new(program).arg(test).env(CHOICE, name).output().expect("the program starts").status.success()
    };
    println!("| seeded fault | found by |\n|---|---|");
    all_are_found(faults.iter(), |fault| {
        assert!(passes(fault.only, ""), "{} also fails without {}", fault.only, fault.name);
        (!passes(fault.only, fault.name)).then(|| fault.only.to_owned())
    });
}

/// Prints one line per fault. `find` returns what found it.
fn all_are_found<'a>(faults: impl Iterator<Item = &'a Fault>, find: impl Fn(&Fault) -> Option<String>) {
    let only = env::var(CHOICE).unwrap_or_default();
    let chosen: Vec<&Fault> = faults.filter(|fault| only.is_empty() || only == fault.name).collect();
    assert!(!chosen.is_empty(), "no fault has this name");
    let mut missed = Vec::new();
    for fault in &chosen {
        let found = find(fault);
        println!("| {} | {} |", fault.name, found.as_deref().unwrap_or("**not found** |"));
        if found.is_none() {
            missed.push(format!("{}: {}", fault.name, fault.what));
        }
    }
    println!("{} found of {}", chosen.len() - missed.len(), chosen.len());
    assert!(missed.is_empty(), "nothing found these:\n{}", missed.join("\n"));
}

/// Runs one test until the first violation. Returns its place and the violated check.
fn violation(program: &Path, test: &str, variables: &[(&str, &str)]) -> Option<(String, String)> {
    let mut command = Command::new(program);
    command.args([test, "--exact", "--nocapture"]).envs(variables.iter().copied());
    // Panics inside the library are printed there too, and count as violations.
    let mut running = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("the program starts");
    let lines = BufReader::new(running.stdout.take().expect("it is piped")).lines().map_while(Result::ok);
    let found = lines
        .filter_map(|line| {
            let (place, check) = line.split_once("' is violated")?.0.rsplit_once(": '")?;
            Some((place.to_owned(), check.to_owned()))
        })
        .next();
    if found.is_some() {
        // Otherwise the model would search for the shortest path to the violation.
        let _ = running.kill();
    }
    let status = running.wait().expect("a child");
    assert!(found.is_some() || status.success(), "it failed, but not by a violation: {command:?}");
    found
}

/// Builds the test program with all faults, and returns its path.
fn build() -> PathBuf {
    let copy = seeded_copy("mutants", FAULTS);
    let mut programs = copy.cargo(&["test", "--no-run", "--profile=sim", "-p", "redlock-sim"]).programs();
    programs.remove("sim").expect("the package has this program")
}

/// Returns a copy of the sources, in the folder with this name, that contains all these faults.
fn seeded_copy(name: &str, faults: &[Fault]) -> Copy {
    let copy = Copy::new(name);
    copy.update(&seed(root(), faults).unwrap_or_else(|errors| panic!("{}", errors.join("\n"))));
    copy
}
