//! Counts what a fleet has suffered in one run, against the true time.

mod holders;
#[cfg(test)]
mod tests;
mod waiters;

use crate::causes::Truth;
use crate::clock::{MS, Time};
use crate::scores::{Outcome, Score};
use crate::worker::{Answer, Call};

pub fn judge(mut calls: Vec<Call>, truth: &Truth) -> Outcome {
    calls.sort_by_key(|call| call.answered);
    let holds = Vec::from_iter(calls.iter().filter_map(Call::held));

    let mut outcome = Outcome { holds: holds.len() as u64, ..Outcome::default() };
    outcome.count_overlaps(&holds, truth);
    outcome.count_losses(&holds, truth);
    outcome.count_calls(&calls);
    outcome.count_waits(&calls, &holds);
    outcome.count_scheduled_runs(&calls);
    outcome
}

impl Outcome {
    fn count_calls(&mut self, calls: &[Call]) {
        for call in calls {
            self.scores[Score::Failed] += u64::from(matches!(call.answer, Answer::Failed));
            self.raise(Score::OverrunMs, call.answered - call.asked - call.wait);
            self.fingerprint = self.fingerprint.wrapping_add_signed(call.answered);
        }
    }

    fn raise(&mut self, score: Score, time: Time) {
        self.scores[score] = self.scores[score].max((time.max(0) / MS).unsigned_abs());
    }
}
