//! Decides whether a score is worse than the record by more than chance explains.
//!
//! A check makes thousands of comparisons, so some always look worse. That includes zeros: what happens in one run of a
//! thousand is missing from most records. A suspect therefore gets a second look, with twice as many other seeds as the
//! record has, and only that look counts. An overlap that the manual does not explain needs none if its event has never
//! had one.

use std::fmt;

use crate::combination::Combination;
use crate::record::{Record, Tally};
use crate::runner::Run;
use crate::sample::{Order, Sample};
use crate::scores::Score;

/// A score that is this many standard errors above the record gets a second look. So does every broken zero.
const SUSPECT: f64 = 2.5;

/// Chance exceeds this many standard errors in one of 30,000 comparisons.
const CERTAIN: f64 = 4.0;

/// The same for a zero. It takes about twenty runs with an incident.
const CERTAIN_FOR_ZERO: f64 = 3.5;

/// A time must also grow by this much and by this part of itself. One more round trip nearby is measurable, but harmless.
const TIME_MS_MIN: f64 = 10.0;
const TIME_PART_MIN: f64 = 0.05;

/// A broken rule makes hundreds of scores worse, and second looks at all of them would take longer than the check.
const FINDINGS_MAX: usize = 5;

/// One score of one combination or of all combinations of an event, now and in the record.
#[derive(Debug, Clone)]
pub struct Change {
    pub subject: String,
    pub score: Score,
    pub recorded: f64,
    pub now: f64,
    /// In standard errors. It is positive if the score is worse.
    pub distance: f64,
    /// The run that is furthest above its combination's record.
    pub worst: Run,
}

impl Change {
    /// `None` if none of the combinations has a record.
    fn of(samples: &[Sample], score: Score, record: &Record) -> Option<Change> {
        let known = Vec::from_iter(samples.iter().filter_map(|it| Some((it, record.get(&it.combination)?))));
        let excesses = known.iter().flat_map(|(sample, recorded)| {
            sample.runs().map(|(run, outcome)| (outcome.scores[score] as f64 - recorded.mean(score), run))
        });
        let (_, worst) = excesses.max_by(|(one, _), (other, _)| one.total_cmp(other))?;

        let pairs = Vec::from_iter(known.iter().map(|(sample, recorded)| (sample.tally(), *recorded)));
        let runs: f64 = pairs.iter().map(|(now, _)| now.runs as f64).sum();
        Some(Change {
            subject: worst.combination.parts()[..if samples.len() == 1 { 4 } else { 2 }].join("/"),
            score,
            recorded: pairs.iter().map(|(now, recorded)| now.runs as f64 * recorded.mean(score)).sum::<f64>() / runs,
            now: pairs.iter().map(|(now, _)| now.sums[score] as f64).sum::<f64>() / runs,
            distance: distance(&pairs, score),
            worst,
        })
    }

    fn matters(&self) -> bool {
        !self.score.is_time() || (self.now - self.recorded).abs() >= TIME_MS_MIN.max(TIME_PART_MIN * self.recorded)
    }

    fn is_broken_zero(&self) -> bool {
        !self.score.is_time() && self.recorded == 0.0 && self.now > 0.0
    }

    fn is_suspect(&self) -> bool {
        self.is_broken_zero() || self.matters() && self.distance >= SUSPECT
    }

    fn is_worse(&self) -> bool {
        self.matters() && self.distance >= if self.is_broken_zero() { CERTAIN_FOR_ZERO } else { CERTAIN }
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Change { subject, score, recorded, now, distance, .. } = self;
        write!(f, "{subject}: {} per run from {recorded:.3} to {now:.3} ({distance:+.1} standard errors)", score.name())
    }
}

/// By how many standard errors the new runs exceed the recorded ones. Each pair has the new and the recorded tally of one
/// combination. The error is that of a permutation test, which assumes nothing about how the scores are distributed.
fn distance(pairs: &[(Tally, Tally)], score: Score) -> f64 {
    let mut excess = 0.0;
    let mut variance = 0.0;
    for (now, recorded) in pairs {
        let runs = (now.runs + recorded.runs) as f64;
        let mean = (now.sums[score] + recorded.sums[score]) as f64 / runs;
        let spread = (now.squares[score] + recorded.squares[score]) as f64 - runs * mean * mean;
        excess += now.sums[score] as f64 - now.runs as f64 * mean;
        variance += (now.runs * recorded.runs) as f64 / runs * spread / (runs - 1.0);
    }
    if variance > 1e-9 { excess / variance.sqrt() } else { 0.0 }
}

/// Each combination alone, and those of each event together, which shows a small change that many workloads share.
fn changes<'a>(samples: &'a [Sample], record: &'a Record) -> impl Iterator<Item = (&'a [Sample], Change)> {
    let events = samples.chunk_by(Sample::has_event_of).filter(|event| event.len() > 1);
    let groups = samples.chunks(1).chain(events);
    groups.flat_map(move |group| {
        Score::ALL.into_iter().filter_map(move |it| Some((group, Change::of(group, it, record)?)))
    })
}

/// The scores that have certainly improved.
pub fn better(samples: &[Sample], record: &Record) -> Vec<Change> {
    let all = changes(samples, record).map(|(_, change)| change);
    all.filter(|change| change.matters() && change.distance <= -CERTAIN).collect()
}

/// The first few scores that are certainly worse. `take` runs the seeds of a second look.
pub fn worse(samples: &[Sample], record: &Record, mut take: impl FnMut(Order) -> Vec<Sample>) -> Vec<Change> {
    let mut findings = new_unexplained_overlaps(samples, record);
    let mut suspects = Vec::from_iter(changes(samples, record).filter(|(_, change)| change.is_suspect()));
    suspects.sort_by(|(_, one), (_, other)| other.distance.total_cmp(&one.distance));

    let mut looks: Vec<(&str, Vec<Sample>)> = Vec::new();
    for (group, Change { subject, score, .. }) in &suspects {
        if findings.len() >= FINDINGS_MAX {
            break;
        }
        let position = looks.iter().position(|(known, _)| known == subject).unwrap_or_else(|| {
            looks.push((subject, take(second_look(group, record))));
            looks.len() - 1
        });
        findings.extend(Change::of(&looks[position].1, *score, record).filter(Change::is_worse));
    }
    findings
}

fn second_look(samples: &[Sample], record: &Record) -> Order {
    let next_seeds = |Sample { combination, seeds, .. }: &Sample| {
        Some((*combination, seeds.end..seeds.end + 2 * record.get(combination)?.runs))
    };
    samples.iter().filter_map(next_seeds).collect()
}

fn new_unexplained_overlaps(samples: &[Sample], record: &Record) -> Vec<Change> {
    let known = |combination: &Combination| record.get(combination).is_some_and(|it| it.sums[Score::Unexplained] > 0);
    let excused = Vec::from_iter(Combination::all().into_iter().filter(known));
    let events = samples.chunk_by(Sample::has_event_of);
    let strict = events.filter(|event| excused.iter().all(|it| it.parts()[..2] != event[0].combination.parts()[..2]));
    strict.filter_map(|event| Change::of(event, Score::Unexplained, record)).filter(Change::is_broken_zero).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scores::Outcome;

    /// Checks 25 seeds against a record of 100. The functions give the score for a seed.
    fn findings(score: Score, recorded: fn(u64) -> u64, now: fn(u64) -> u64) -> Vec<Change> {
        let take = |order: Order, value: fn(u64) -> u64| {
            let outcome = |seed| {
                let mut outcome = Outcome::default();
                outcome.scores[score] = value(seed);
                outcome
            };
            Vec::from_iter(order.into_iter().map(|(combination, seeds)| {
                let outcomes = seeds.clone().map(outcome).collect();
                Sample { combination, seeds, outcomes }
            }))
        };

        let combination = Combination::all()[0];
        let mut record = Record::default();
        record.set(&combination, take(vec![(combination, 0..100)], recorded)[0].tally());
        worse(&take(vec![(combination, 0..25)], now), &record, |order| take(order, now))
    }

    #[test]
    fn a_broken_zero_fails_if_it_comes_back_and_names_a_seed() {
        let found = findings(Score::Lost, |_| 0, |seed| u64::from(seed % 8 == 3));
        assert_eq!(Vec::from_iter(found.iter().map(|it| (it.score, it.worst.seed % 8))), [(Score::Lost, 3)]);
        assert!(findings(Score::Lost, |_| 0, |seed| u64::from(seed == 3)).is_empty());
    }

    #[test]
    fn one_unexplained_overlap_is_enough() {
        assert_eq!(findings(Score::Unexplained, |_| 0, |seed| u64::from(seed == 3))[0].worst.seed, 3);
    }

    #[test]
    fn a_count_fails_only_if_it_is_clearly_higher() {
        assert_eq!(findings(Score::Failed, |seed| seed % 4, |seed| seed % 4 + 1).len(), 1);
        assert!(findings(Score::Failed, |seed| seed % 4, |seed| (seed + 1) % 4).is_empty());
        assert!(findings(Score::Failed, |seed| seed % 4, |_| 0).is_empty());
    }

    #[test]
    fn a_time_may_grow_a_little() {
        assert!(findings(Score::OverrunMs, |_| 0, |_| 9).is_empty());
        assert!(findings(Score::OverrunMs, |_| 1_000, |_| 1_040).is_empty());
        assert_eq!(findings(Score::OverrunMs, |_| 1_000, |_| 1_060).len(), 1);
    }
}
