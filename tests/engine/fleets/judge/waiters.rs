//! What those suffer who want a lock: they do not get it although it is free, or others always come first. All calls and
//! holds are in the order of their answers.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::clock::{self, MS, Time, seconds};
use crate::scores::{Outcome, Score};
use crate::worker::{Answer, Call, Held};
use crate::workloads::{Kind, ONCE_WAIT_MS, PERIOD_MS, SCHEDULED_WAIT_MS, lock_name};

/// "Busy" is true if the lock was taken within this time before the answer, or was granted within it afterwards. That is
/// ample for the answers' ways, and for a replica's confirmation.
const LEEWAY: Time = 500 * MS;

impl Outcome {
    pub(super) fn count_waits(&mut self, calls: &[Call], holds: &[Held<'_>]) {
        let mut by_names = BTreeMap::<_, Vec<&Call>>::new();
        calls.iter().for_each(|call| by_names.entry(call.locks().into_inner()).or_default().push(call));

        for calls in by_names.values() {
            // Readers count too, because they keep other readers out while a writer waits.
            let holds = Vec::from_iter(holds.iter().copied().filter(|(other, _)| other.shares_name_with(calls[0])));
            self.raise(Score::OutOfReachMs, longest_out_of_reach(calls, &holds));
            for call in calls {
                self.raise(Score::StarvedMs, longest_without_turn(call, &holds));
                if matches!(call.answer, Answer::Busy) && was_free(call, &holds) {
                    let (client, name, at) = (call.client, lock_name(call.lock), seconds(call.answered));
                    clock::trace(format_args!("== client {client} took the free {name} for busy at {at}"));
                    self.scores[Score::FalseBusy] += 1;
                }
            }
        }
    }

    pub(super) fn count_scheduled_runs(&mut self, calls: &[Call]) {
        let mut calls = Vec::from_iter(calls.iter().filter(|call| call.kind.is_periodic()));
        calls.sort_by_key(|call| (call.lock, call.asked));
        for run in calls.chunk_by(|one, next| is_same_run(one, next)) {
            // `once` starts an interrupted job again, so only the starts that reach their end count.
            let is_once = run[0].kind == Kind::Once;
            let holds = run.iter().filter_map(|call| call.held());
            let starts = holds.filter(|(_, hold)| !is_once || hold.end.is_finished()).count();
            let wait_ms = if is_once { ONCE_WAIT_MS } else { SCHEDULED_WAIT_MS };
            let is_missed = starts == 0 && run.iter().all(|call| call.wait == wait_ms * MS);
            if is_missed || starts > 1 {
                let (name, at) = (lock_name(run[0].lock), seconds(run[0].asked));
                clock::trace(format_args!("== {starts} machines did the run of {name} at {at}"));
            }
            self.scores[Score::Missed] += u64::from(is_missed);
            self.scores[Score::Repeated] += u64::from(starts > 1);
        }
    }
}

fn is_same_run(one: &Call, other: &Call) -> bool {
    one.lock == other.lock && (one.asked - other.asked).abs() < PERIOD_MS * MS / 2
}

/// Whether the lock had room at the end of this call.
fn was_free(call: &Call, holds: &[Held<'_>]) -> bool {
    let since = call.asked.max(call.answered - LEEWAY);
    let is_in_the_way = |(other, hold): &&Held<'_>| {
        let has_done_run = call.kind == Kind::Once && hold.end.is_finished() && is_same_run(other, call);
        let is_present = since <= hold.freed || has_done_run;
        other.asked <= call.answered && other.answered <= call.answered + LEEWAY && is_present
    };
    holds.iter().filter(is_in_the_way).count() < call.limit()
}

/// The longest time from the first to the last grant that has overtaken this call, without one for its own client in
/// between. An outage does not count, because nobody gets a turn in it.
fn longest_without_turn(call: &Call, holds: &[Held<'_>]) -> Time {
    let first = holds.partition_point(|(other, _)| other.answered <= call.asked);
    let mut overtaken_at = None;
    let mut longest = 0;
    for (other, _) in holds[first..].iter().take_while(|(other, _)| other.answered < call.answered) {
        if other.client == call.client {
            overtaken_at = None;
        } else if other.asked > call.asked && other.is_rival_of(call) {
            longest = longest.max(other.answered - *overtaken_at.get_or_insert(other.answered));
        }
    }
    longest
}

/// The longest part of a time with room for a holder in which one call waited, or from the first call that went away
/// without the lock to the last.
fn longest_out_of_reach(calls: &[&Call], holds: &[Held<'_>]) -> Time {
    let gaps = times_with_room(holds, calls[0].limit());
    let mut first_refusals = vec![Time::MAX; gaps.len()];
    let mut longest = 0;
    for call in calls {
        let first_gap = gaps.partition_point(|gap| gap.end <= call.asked);
        let met = gaps.iter().zip(&mut first_refusals).skip(first_gap);
        for (gap, first_refusal) in met.take_while(|(gap, _)| gap.start < call.answered) {
            let mut wanted_since = gap.start.max(call.asked);
            if call.held().is_none() {
                wanted_since = wanted_since.min(*first_refusal);
                *first_refusal = wanted_since;
            }
            longest = longest.max(gap.end.min(call.answered) - wanted_since);
        }
    }
    longest
}

/// The times in which the lock has fewer holders than this. Every grant ends one. A minimum hold time counts as a holder.
fn times_with_room(holds: &[Held<'_>], limit: usize) -> Vec<Range<Time>> {
    let mut gaps = Vec::new();
    // The latest ends of the holds so far. There is room from the first of them on.
    let mut ends = vec![Time::MIN; limit];
    let mut granted = Time::MIN;
    for (call, hold) in holds {
        gaps.push(ends[0].max(granted)..call.answered);
        granted = call.answered;
        ends[0] = ends[0].max(if call.kind.is_periodic() { hold.freed } else { hold.ended });
        ends.sort_unstable();
    }
    gaps.push(ends[0].max(granted)..Time::MAX);
    gaps.retain(|gap| !gap.is_empty());
    gaps
}
