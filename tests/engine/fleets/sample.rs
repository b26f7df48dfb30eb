//! Some runs of one combination.

use std::ops::Range;

use crate::combination::Combination;
use crate::record::Tally;
use crate::runner::{Run, run_all};
use crate::scores::Outcome;

#[derive(Debug)]
pub struct Sample {
    pub combination: Combination,
    pub seeds: Range<u64>,
    /// One for each seed.
    pub outcomes: Vec<Outcome>,
}

/// Which seeds of which combinations are to be run.
pub type Order = Vec<(Combination, Range<u64>)>;

impl Sample {
    pub fn take(order: Order) -> Vec<Sample> {
        let runs = Vec::from_iter(order.iter().flat_map(|(combination, seeds)| Run::each(*combination, seeds.clone())));
        let mut outcomes = run_all(&runs, false).into_iter();
        let sample = |(combination, seeds): (Combination, Range<u64>)| {
            let outcomes = outcomes.by_ref().take(seeds.clone().count()).collect();
            Sample { combination, seeds, outcomes }
        };
        order.into_iter().map(sample).collect()
    }

    pub fn tally(&self) -> Tally {
        Tally::of(self.outcomes.iter().map(|outcome| &outcome.scores))
    }

    pub fn runs(&self) -> impl Iterator<Item = (Run, &Outcome)> {
        Run::each(self.combination, self.seeds.clone()).zip(&self.outcomes)
    }

    pub fn has_event_of(&self, other: &Sample) -> bool {
        self.combination.parts()[..2] == other.combination.parts()[..2]
    }
}
