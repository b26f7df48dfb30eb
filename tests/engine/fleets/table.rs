//! Prints the scores and the causes.

use std::collections::BTreeMap;
use std::fmt::Write;

use crate::causes::Cause;
use crate::record::{Record, Tally};
use crate::runner::Run;
use crate::sample::Sample;
use crate::scores::Score;

/// With more combinations than this, all workloads share a row.
const ROWS_MAX: usize = 64;

pub fn print_scores(samples: &[Sample], record: &Record) {
    let parts = if samples.len() > ROWS_MAX { 3 } else { 4 };
    let mut rows = vec![Vec::from_iter(["", "runs"].into_iter().chain(Score::ALL.map(Score::name)).map(str::to_owned))];
    for group in samples.chunk_by(|one, next| one.combination.parts()[..parts] == next.combination.parts()[..parts]) {
        let now = Vec::from_iter(group.iter().map(Sample::tally));
        let recorded: Option<Vec<Tally>> = group.iter().map(|sample| record.get(&sample.combination)).collect();
        let runs: u64 = now.iter().map(|tally| tally.runs).sum();

        let mut row = vec![group[0].combination.parts()[..parts].join("/"), runs.to_string()];
        row.extend(Score::ALL.map(|score| match recorded.as_ref().map(|recorded| average(recorded, score)) {
            Some(recorded) if recorded != average(&now, score) => format!("{} ({recorded})", average(&now, score)),
            _ => average(&now, score),
        }));
        rows.push(row);
    }

    println!("Counts are per 100 runs, and times per run. The record follows in parentheses if it differs.\n");
    print_aligned(&rows);
}

/// Every combination has the same weight, however many runs it has.
fn average(tallies: &[Tally], score: Score) -> String {
    let scale = if score.is_time() { 1.0 } else { 100.0 };
    match scale * tallies.iter().map(|tally| tally.mean(score)).sum::<f64>() / tallies.len() as f64 {
        0.0 => "0".to_owned(),
        value if value < 0.1 => "<0.1".to_owned(),
        value if value < 10.0 => format!("{value:.1}"),
        value => format!("{value:.0}"),
    }
}

/// Prints how often each event had each cause, with a run that shows it.
pub fn print_causes(samples: &[Sample]) {
    let mut rows = vec![["cause", "times", "example"].map(str::to_owned).to_vec()];
    let mut found: BTreeMap<(Cause, usize), (u64, Run)> = BTreeMap::new();
    for (position, event) in samples.chunk_by(Sample::has_event_of).enumerate() {
        for (run, outcome) in event.iter().flat_map(Sample::runs) {
            outcome.causes.iter().for_each(|&cause| found.entry((cause, position)).or_insert((0, run)).0 += 1);
        }
    }
    for ((cause, _), (times, Run { combination, seed })) in found {
        rows.push(vec![cause.to_string(), times.to_string(), format!("ONLY={combination} SEED={seed}")]);
    }

    if rows.len() > 1 {
        println!();
        print_aligned(&rows);
    }
}

fn print_aligned(rows: &[Vec<String>]) {
    let width = |column: usize| rows.iter().map(|row| row[column].len()).max().unwrap_or(0);
    let widths = Vec::from_iter((0..rows[0].len()).map(width));
    for row in rows {
        let cells = Vec::from_iter(row.iter().zip(&widths).map(|(cell, &width)| format!("{cell:width$}")));
        println!("{}", cells.join("  ").trim_end());
    }
}

/// One line for each run, to compare two versions of the library exactly.
pub fn dump(samples: &[Sample]) -> String {
    let mut text = format!("# combination seed {} holds fingerprint\n", Score::ALL.map(Score::name).join(" "));
    for (Run { combination, seed }, outcome) in samples.iter().flat_map(Sample::runs) {
        let scores = outcome.scores.0.map(|value| value.to_string()).join(" ");
        writeln!(text, "{combination} {seed} {scores} {} {:x}", outcome.holds, outcome.fingerprint)
            .expect("a string has room");
    }
    text
}
