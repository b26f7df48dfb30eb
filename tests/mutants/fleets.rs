//! Injects the rules of `fleet_faults.rs`, one at a time. The fleet simulator must report a worse score for each of them,
//! and none without them. `MUTANT=Name` tests only that rule.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use mutants::copy::Copy;
use mutants::fleet_faults::fleet_faults;
use mutants::root;
use mutants::seeding::{CHOICE, seed};

#[test]
fn every_rejected_rule_makes_a_score_worse() {
    let only = env::var(CHOICE).unwrap_or_default();
    let chosen = Vec::from_iter(fleet_faults().into_iter().filter(|fault| only.is_empty() || only == fault.name));
    if chosen.is_empty() {
        return println!("the fleet simulator has no injected bug named {only}");
    }

    let program = build();
    let mut missed = Vec::new();
    for fault in chosen {
        assert_eq!(worse_scores(&program, fault.only, ""), [""; 0], "scores are worse without any fault");
        let worse = worse_scores(&program, fault.only, fault.name);
        println!("{}: {}", fault.name, fault.what);
        worse.iter().for_each(|line| println!("    {line}"));
        if worse.is_empty() {
            missed.push(fault.name);
        }
    }
    assert!(missed.is_empty(), "these make no score worse: {}", missed.join(", "));
}

/// Runs an ordinary check of these combinations with the named fault, and returns its findings.
fn worse_scores(program: &Path, combinations: &str, name: &str) -> Vec<String> {
    let mut command = Command::new(program);
    command
        .args(["no_score_is_worse", "--exact", "--nocapture"])
        .env_clear()
        .env("ONLY", combinations)
        .env(CHOICE, name);
    let output = command.output().expect("the program starts");

    let text = String::from_utf8_lossy(&output.stdout);
    let worse = Vec::from_iter(text.lines().filter_map(|line| line.strip_prefix("worse: ")).map(str::to_owned));
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.success(), worse.is_empty(), "it has failed, but not by a score: {command:?}\n{errors}");
    worse
}

/// Builds the fleet simulator with all faults, and returns its path.
fn build() -> PathBuf {
    let changed = seed(root(), &fleet_faults()).unwrap_or_else(|errors| panic!("{}", errors.join("\n")));

    let copy = Copy::new("mutants-fleets");
    copy.update(&changed);
    let built = copy.cargo(&["test", "--no-run", "--profile=fleets", "-p", "redlock-engine-test", "--test", "fleets"]);
    built.programs().remove("fleets").expect("the package has this program")
}
