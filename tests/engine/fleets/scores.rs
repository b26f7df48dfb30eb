//! Counts what a fleet has suffered in one run, against the true time.

use std::ops::{Index, IndexMut};

use crate::causes::{Cause, Truth};
use crate::clock::{self, MS, Time, seconds};
use crate::worker::{Answer, Call, End, Hold};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Score {
    /// Pairs of holders that worked under one lock at the same time.
    Overlaps,
    /// Overlaps of which neither holder was told, because no call reported a loss.
    Untold,
    /// Overlaps with none of the causes that the manual names.
    Unexplained,
    /// Locks whose holders were told of a loss during their work.
    Lost,
    /// Releases that failed after the work was done, and lock calls that failed although the run went on.
    Failed,
    /// For how long there were two holders.
    OverlapMs,
    /// The longest time for which a client wanted a lock that nobody held.
    OutOfReachMs,
    /// The longest time by which a lock call returned after the end of its wait.
    OverrunMs,
}

impl Score {
    pub const ALL: [Score; 8] = [
        Score::Overlaps,
        Score::Untold,
        Score::Unexplained,
        Score::Lost,
        Score::Failed,
        Score::OverlapMs,
        Score::OutOfReachMs,
        Score::OverrunMs,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Score::Overlaps => "overlaps",
            Score::Untold => "untold",
            Score::Unexplained => "unexplained",
            Score::Lost => "lost",
            Score::Failed => "failed",
            Score::OverlapMs => "overlap-ms",
            Score::OutOfReachMs => "out-of-reach-ms",
            Score::OverrunMs => "overrun-ms",
        }
    }

    pub fn is_time(self) -> bool {
        matches!(self, Score::OverlapMs | Score::OutOfReachMs | Score::OverrunMs)
    }
}

/// One value for each score.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Scores(pub [u64; Score::ALL.len()]);

impl Index<Score> for Scores {
    type Output = u64;

    fn index(&self, score: Score) -> &u64 {
        &self.0[score as usize]
    }
}

impl IndexMut<Score> for Scores {
    fn index_mut(&mut self, score: Score) -> &mut u64 {
        &mut self.0[score as usize]
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    pub scores: Scores,
    /// One for each overlap and each lost lock.
    pub causes: Vec<Cause>,
    pub holds: u64,
    /// The sum of all times at which calls were answered. If two runs agree in it, they are almost certainly the same.
    pub fingerprint: u64,
}

/// A call that got its lock.
pub type Held<'a> = (&'a Call, &'a Hold);

pub fn judge(mut calls: Vec<Call>, truth: &Truth) -> Outcome {
    calls.sort_by_key(|call| (call.lock, call.answered));
    let mut outcome = Outcome::default();
    for calls in calls.chunk_by(|one, next| one.lock == next.lock) {
        let holds = Vec::from_iter(calls.iter().filter_map(|call| match &call.answer {
            Answer::Granted(hold) => Some((call, hold)),
            Answer::Refused | Answer::Failed => None,
        }));
        outcome.holds += holds.len() as u64;
        outcome.count_overlaps(&holds, truth);
        outcome.count_losses(&holds, truth);
        outcome.count_calls(calls);
        outcome.raise(Score::OutOfReachMs, longest_out_of_reach(calls, &holds));
    }
    outcome
}

impl Outcome {
    fn count_overlaps(&mut self, holds: &[Held<'_>], truth: &Truth) {
        for (position, &first @ (call, hold)) in holds.iter().enumerate() {
            for &second in holds[position + 1..].iter().take_while(|(other, _)| other.answered < hold.ended) {
                let (other, other_hold) = second;
                let length = hold.ended.min(other_hold.ended) - other.answered;
                let cause = truth.cause_of_overlap(first, second);
                clock::trace(format_args!(
                    "== clients {} and {} both held lock{} at {} for {} s: {cause}",
                    call.client,
                    other.client,
                    call.lock,
                    seconds(other.answered),
                    seconds(length)
                ));

                self.scores[Score::Overlaps] += 1;
                self.scores[Score::Untold] += u64::from(!hold.end.is_told() && !other_hold.end.is_told());
                self.scores[Score::Unexplained] += u64::from(cause == Cause::UnexplainedOverlap);
                self.scores[Score::OverlapMs] += (length / MS).unsigned_abs();
                self.causes.push(cause);
            }
        }
    }

    fn count_losses(&mut self, holds: &[Held<'_>], truth: &Truth) {
        for &(call, hold) in holds {
            match hold.end {
                End::Released => {}
                End::ReleaseFailed | End::LostAtRelease => self.scores[Score::Failed] += 1,
                End::KeyLost | End::Expired => {
                    let cause = truth.cause_of_loss((call, hold), holds);
                    let (client, lock) = (call.client, call.lock);
                    clock::trace(format_args!(
                        "== client {client} lost lock{lock} at {}: {cause}",
                        seconds(hold.ended)
                    ));
                    self.scores[Score::Lost] += 1;
                    self.causes.push(cause);
                }
            }
        }
    }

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

/// The longest part of a time without a holder in which one call waited, or from the first call that went away without
/// the lock to the last.
fn longest_out_of_reach(calls: &[Call], holds: &[Held<'_>]) -> Time {
    let mut gaps = Vec::new();
    let mut free_since = Time::MIN;
    for (call, hold) in holds {
        if free_since < call.answered {
            gaps.push((free_since, call.answered));
        }
        free_since = free_since.max(hold.ended);
    }
    gaps.push((free_since, Time::MAX));

    let mut first_refusals = vec![Time::MAX; gaps.len()];
    let mut longest = 0;
    for call in calls {
        let first_gap = gaps.partition_point(|&(_, end)| end <= call.asked);
        let met = gaps.iter().zip(&mut first_refusals).skip(first_gap);
        for (&(begin, end), first_refusal) in met.take_while(|((begin, _), _)| *begin < call.answered) {
            let mut wanted_since = begin.max(call.asked);
            if !matches!(call.answer, Answer::Granted(_)) {
                wanted_since = wanted_since.min(*first_refusal);
                *first_refusal = wanted_since;
            }
            longest = longest.max(end.min(call.answered) - wanted_since);
        }
    }
    longest
}

#[cfg(test)]
mod tests {
    use modelled::servers::journal::{Fact, Note};

    use super::*;
    use crate::settings::SETTINGS;

    fn call(asked_ms: i64, answered_ms: i64, answer: Answer) -> Call {
        Call {
            client: 0,
            is_short_lived: false,
            lock: 0,
            asked: asked_ms * MS,
            wait: 1_000 * MS,
            answered: answered_ms * MS,
            answer,
        }
    }

    fn hold(asked_ms: i64, got_ms: i64, ended_ms: i64, end: End) -> Call {
        call(asked_ms, got_ms, Answer::Granted(Hold { token: Vec::new(), ended: ended_ms * MS, end }))
    }

    fn scores<const N: usize>(calls: &[Call], which: [Score; N]) -> [u64; N] {
        let outcome = judge(calls.to_vec(), &Truth { journal: Vec::new(), nodes: 1, settings: &SETTINGS[0] });
        which.map(|score| outcome.scores[score])
    }

    #[test]
    fn an_overlap_is_untold_unless_a_call_reports_a_loss() {
        let which = [Score::Overlaps, Score::Untold, Score::OverlapMs, Score::Lost, Score::Failed];
        let beside = |end| [hold(0, 0, 100, end), hold(0, 70, 200, End::Released), hold(0, 200, 300, End::Released)];
        assert_eq!(scores(&beside(End::Released), which), [1, 1, 30, 0, 0]);
        assert_eq!(scores(&beside(End::KeyLost), which), [1, 0, 30, 1, 0]);
        assert_eq!(scores(&beside(End::LostAtRelease), which), [1, 0, 30, 0, 1]);
        assert_eq!(scores(&beside(End::ReleaseFailed), which), [1, 1, 30, 0, 1]);
    }

    #[test]
    fn a_promotion_explains_no_overlap_that_began_before_it() {
        let unexplained = |promoted_ms| {
            let note = |ms, server, fact| Note { at_ns: clock::virtual_ns(ms), server, fact };
            let grant = Fact::Write { key: b"lock0"[..].into(), token: Some(b""[..].into()) };
            let journal = vec![note(0, 0, grant), note(promoted_ms, 1, Fact::Promotion { old: 0 })];
            let calls = vec![hold(0, 0, 100, End::Released), hold(0, 70, 200, End::Released)];
            judge(calls, &Truth { journal, nodes: 1, settings: &SETTINGS[0] }).scores[Score::Unexplained]
        };
        assert_eq!([60, 80].map(unexplained), [0, 1]);
    }

    #[test]
    fn holders_of_different_locks_do_not_overlap() {
        let calls = [hold(0, 0, 100, End::Released), Call { lock: 1, ..hold(0, 0, 100, End::Released) }];
        assert_eq!(scores(&calls, [Score::Overlaps]), [0]);
    }

    #[test]
    fn a_lock_is_out_of_reach_only_while_it_is_free_and_wanted() {
        let first = hold(0, 0, 500, End::Released);
        assert_eq!(scores(&[first.clone(), hold(100, 540, 600, End::Released)], [Score::OutOfReachMs]), [40]);
        assert_eq!(scores(&[first.clone(), hold(900, 905, 990, End::Released)], [Score::OutOfReachMs]), [5]);

        let tries = [200, 600, 900].map(|ms| call(ms, ms + 1, Answer::Refused));
        assert_eq!(scores(&[&[first], &tries[..]].concat(), [Score::OutOfReachMs]), [301]);
    }

    #[test]
    fn a_call_overruns_by_the_time_after_its_wait() {
        let calls = [call(0, 1_250, Answer::Failed), call(2_000, 2_900, Answer::Refused)];
        assert_eq!(scores(&calls, [Score::OverrunMs, Score::Failed]), [250, 1]);
    }
}
