//! The fleet simulator: several clients with the real engine go through failovers and other events in virtual time, and
//! their scores are compared with the record in `scores.txt`.
//!
//! A run is a combination of an event (`events/`), settings (`settings.rs`) and a workload (`workloads.rs`), together
//! with a seed, which determines everything that happens. `docs/internals/testing.md` lists the variables of
//! `make fleets`.

mod causes;
mod clock;
mod combination;
mod dice;
mod events;
mod judge;
mod model;
mod record;
mod runner;
mod sample;
mod scores;
mod settings;
mod table;
mod verdict;
mod worker;
mod workloads;

use std::path::Path;
use std::{env, fs};

use combination::Combination;
use record::Record;
use runner::{Run, run_all};
use sample::Sample;
use scores::Score;

/// How many times as many runs as an ordinary check the record and the long form have.
const RECORD_TIMES: u64 = 2;
const THOROUGH_TIMES: u64 = 10;

/// Larger numbers would overflow the seeds, or exhaust the memory.
const TIMES_MAX: u64 = 1_000;
const SEED_MAX: u64 = u64::MAX / 2;

#[test]
fn no_score_is_worse() {
    if let Err(message) = obey_variables() {
        panic!("{message}");
    }
}

fn obey_variables() -> Result<(), String> {
    let mut combinations = Combination::select(&variable("ONLY").unwrap_or_default())?;
    if let Some(seed) = number("SEED", 0, SEED_MAX)? {
        if let Some(name) = ["FIRST", "TIMES", "DUMP", "RECORD"].into_iter().find(|name| variable(name).is_some()) {
            return Err(format!("SEED repeats one run, so it cannot be combined with {name}"));
        }
        return replay(&combinations, seed);
    }

    let mut record = Record::read()?;
    let is_recording = number("RECORD", 0, 1)? == Some(1);
    if !is_recording && variable("THOROUGH").is_none() && variable("ONLY").is_none() {
        combinations.retain(|combination| !combination.is_only_in_long_form());
    }
    let usual_times = match variable("THOROUGH") {
        _ if is_recording => RECORD_TIMES,
        Some(_) => THOROUGH_TIMES,
        None => 1,
    };
    let times = number("TIMES", 1, TIMES_MAX)?.unwrap_or(usual_times);
    let first = number("FIRST", 0, SEED_MAX)?.unwrap_or(0);
    // A wrong path should fail before the runs, which can take minutes.
    write_dump(&[])?;

    let samples = Sample::take(combinations.iter().map(|&it| (it, first..first + times * it.runs())).collect());
    table::print_scores(&samples, &record);
    table::print_causes(&samples);
    println!("\n{} runs", samples.iter().map(|sample| sample.outcomes.len()).sum::<usize>());
    write_dump(&samples)?;

    if !is_recording {
        return compare(&samples, &record);
    }
    samples.iter().for_each(|sample| record.set(&sample.combination, sample.tally()));
    record.write()
}

/// Writes the file that `DUMP` names, if it is set.
fn write_dump(samples: &[Sample]) -> Result<(), String> {
    let Some(file) = variable("DUMP") else { return Ok(()) };
    // Cargo runs a test in the folder of its package.
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(file);
    fs::write(&file, table::dump(samples)).map_err(|error| format!("{}: {error}", file.display()))
}

fn replay(combinations: &[Combination], seed: u64) -> Result<(), String> {
    let &[combination] = combinations else {
        return Err(format!("SEED needs one combination, as in ONLY={}", combinations[0]));
    };
    for outcome in run_all(&[Run { combination, seed }], true) {
        println!("{}", Score::ALL.map(|score| format!("{} {}", score.name(), outcome.scores[score])).join(", "));
    }
    Ok(())
}

fn compare(samples: &[Sample], record: &Record) -> Result<(), String> {
    if let Some(Sample { combination, .. }) = samples.iter().find(|it| record.get(&it.combination).is_none()) {
        return Err(format!("{combination} has no record. To add it: make fleets RECORD=1 ONLY={combination}"));
    }

    verdict::better(samples, record).iter().for_each(|change| println!("better: {change}"));
    let worse = verdict::worse(samples, record, Sample::take);
    worse.iter().for_each(|change| println!("worse: {change}; see {}", change.worst.command()));
    match worse.first() {
        None => Ok(()),
        Some(change) => Err(format!("a score is worse than the record: {change}; see {}", change.worst.command())),
    }
}

fn variable(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.is_empty())
}

fn number(name: &str, least: u64, most: u64) -> Result<Option<u64>, String> {
    let parse = |text: String| {
        let number = text.parse().ok().filter(|number| (least..=most).contains(number));
        number.ok_or_else(|| format!("{name} is `{text}`, but must be a number from {least} to {most}"))
    };
    variable(name).map(parse).transpose()
}
