//! What the holders suffer: second holders and lost locks. All holds are in the order of their grants.

use crate::causes::{Cause, Truth};
use crate::clock::{self, MS, Time, seconds};
use crate::scores::{Outcome, Score};
use crate::worker::{End, Held};
use crate::workloads::lock_name;

/// A rival can hear of its grant this much later than the holder hears of its loss, because a replica confirms it first.
const CONFIRMATION: Time = 5 * MS;

impl Outcome {
    pub(super) fn count_overlaps(&mut self, holds: &[Held<'_>], truth: &Truth) {
        let mut working: Vec<Held<'_>> = Vec::new();
        for &second @ (call, _) in holds {
            working.retain(|(_, hold)| call.answered < hold.ended);
            let rivals = Vec::from_iter(working.iter().copied().filter(|(other, _)| other.is_rival_of(call)));
            match call.limit() {
                1 => rivals.chunks(1).for_each(|first| self.count_overlap(first, second, truth)),
                limit if rivals.len() >= limit => self.count_overlap(&rivals, second, truth),
                _ => {}
            }
            working.push(second);
        }
    }

    /// `firsts` together should have kept `second` out.
    fn count_overlap(&mut self, firsts: &[Held<'_>], second @ (call, hold): Held<'_>, truth: &Truth) {
        let length = firsts.iter().map(|(_, first)| first.ended).fold(hold.ended, Time::min) - call.answered;
        let is_told = hold.end.is_told() || firsts.iter().any(|(_, first)| first.end.is_told());
        let mut causes = firsts.iter().map(|&first| truth.cause_of_overlap(first, second));
        let cause = causes.find(|&cause| cause != Cause::UnexplainedOverlap).unwrap_or(Cause::UnexplainedOverlap);
        clock::trace(format_args!(
            "== client {} got {} beside clients {:?} at {} for {} s: {cause}",
            call.client,
            lock_name(call.lock),
            Vec::from_iter(firsts.iter().map(|(first, _)| first.client)),
            seconds(call.answered),
            seconds(length)
        ));

        self.scores[Score::Overlaps] += 1;
        self.scores[Score::Untold] += u64::from(!is_told);
        self.scores[Score::Unexplained] += u64::from(cause == Cause::UnexplainedOverlap);
        self.scores[Score::OverlapMs] += (length / MS).unsigned_abs();
        self.causes.push(cause);
    }

    pub(super) fn count_losses(&mut self, holds: &[Held<'_>], truth: &Truth) {
        for &held @ (call, hold) in holds {
            match hold.end {
                End::Released => {}
                End::ReleaseFailed | End::LostAtRelease => self.scores[Score::Failed] += 1,
                End::KeyLost | End::Expired => {
                    let (cause, has_rival) = (truth.cause_of_loss(held, holds), has_had_rival(held, holds));
                    clock::trace(format_args!(
                        "== client {} lost {} to {} at {}: {cause}",
                        call.client,
                        lock_name(call.lock),
                        if has_rival { "a rival" } else { "nobody" },
                        seconds(hold.ended)
                    ));
                    self.scores[Score::Lost] += 1;
                    self.scores[Score::LostToNobody] += u64::from(!has_rival);
                    self.causes.push(cause);
                }
            }
        }
    }
}

/// Whether others have had the lock, or all of its permits, at some moment of this hold.
fn has_had_rival((call, hold): Held<'_>, holds: &[Held<'_>]) -> bool {
    let is_beside = |(other, other_hold): &&Held<'_>| {
        other.is_rival_of(call)
            && !std::ptr::eq(*other, call)
            && other.answered <= hold.ended + CONFIRMATION
            && call.answered < other_hold.ended
    };
    let rivals = Vec::from_iter(holds.iter().filter(is_beside));
    let working_at = |time| rivals.iter().filter(|(other, hold)| (other.answered..=hold.ended).contains(&time)).count();
    rivals.iter().any(|(other, _)| working_at(other.answered) >= call.limit())
}
