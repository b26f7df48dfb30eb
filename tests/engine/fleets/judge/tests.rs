//! The scores of calls that are made up.

use modelled::servers::journal::{Fact, Note};

use super::judge;
use crate::causes::Truth;
use crate::clock::{self, MS};
use crate::scores::Score;
use crate::settings::SETTINGS;
use crate::worker::{Answer, Call, End, Hold};
use crate::workloads::{Kind, ONCE_WAIT_MS, PERIOD_MS, SCHEDULED_WAIT_MS};

fn call(asked_ms: i64, answered_ms: i64, answer: Answer) -> Call {
    Call {
        client: 0,
        is_short_lived: false,
        lock: 0,
        kind: Kind::Plain,
        asked: asked_ms * MS,
        wait: 1_000 * MS,
        answered: answered_ms * MS,
        answer,
    }
}

fn hold(asked_ms: i64, got_ms: i64, ended_ms: i64, end: End) -> Call {
    call(asked_ms, got_ms, Answer::Granted(Hold { token: Vec::new(), ended: ended_ms * MS, end, freed: ended_ms * MS }))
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
        let grant = Fact::Write { key: b"lock0"[..].into(), token: b""[..].into() };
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

    let tries = [200, 600, 900].map(|ms| call(ms, ms + 1, Answer::Busy));
    assert_eq!(scores(&[&[first], &tries[..]].concat(), [Score::OutOfReachMs]), [301]);
}

#[test]
fn a_call_overruns_by_the_time_after_its_wait() {
    let calls = [call(0, 1_250, Answer::Failed), call(2_000, 2_900, Answer::Busy)];
    assert_eq!(scores(&calls, [Score::OverrunMs, Score::Failed]), [250, 1]);
}

#[test]
fn each_type_of_lock_has_its_own_rivals() {
    let overlaps = |holders: &[(Kind, i64)]| {
        let holder = |&(kind, lock)| Call { kind, lock, ..hold(0, 0, 100, End::Released) };
        scores(&Vec::from_iter(holders.iter().map(holder)), [Score::Overlaps])[0]
    };
    assert_eq!(overlaps(&[(Kind::Reader, 0); 3]), 0);
    assert_eq!(overlaps(&[(Kind::Reader, 0), (Kind::Reader, 0), (Kind::Plain, 0)]), 2);
    assert_eq!(overlaps(&[(Kind::Permit(2), 0); 2]), 0);
    assert_eq!(overlaps(&[(Kind::Permit(2), 0); 3]), 1);
    assert_eq!(overlaps(&[(Kind::Pair, 0), (Kind::Pair, 2)]), 0);
    assert_eq!(overlaps(&[(Kind::Pair, 0), (Kind::Plain, 1)]), 1);
}

#[test]
fn a_lock_is_lost_to_nobody_unless_others_had_it() {
    let lost_to_nobody = |kind, others: &[(i64, i64)]| {
        let others = others.iter().map(|&(got_ms, ended_ms)| hold(0, got_ms, ended_ms, End::Released));
        let calls = others.chain([hold(0, 100, 500, End::KeyLost)]).map(|call| Call { kind, ..call });
        scores(&Vec::from_iter(calls), [Score::LostToNobody])[0]
    };
    assert_eq!(lost_to_nobody(Kind::Plain, &[(0, 100), (600, 700)]), 1);
    assert_eq!(lost_to_nobody(Kind::Plain, &[(200, 300)]), 0);
    assert_eq!(lost_to_nobody(Kind::Reader, &[(200, 300)]), 1);
    assert_eq!(lost_to_nobody(Kind::Permit(2), &[(0, 200), (300, 700)]), 1);
    assert_eq!(lost_to_nobody(Kind::Permit(2), &[(0, 400), (300, 700)]), 0);
}

#[test]
fn busy_is_false_if_the_lock_had_room_at_the_end_of_the_call() {
    let false_busy = |kind, holder: Call| {
        scores(&[holder, call(1_000, 3_000, Answer::Busy)].map(|call| Call { kind, ..call }), [Score::FalseBusy])[0]
    };
    assert_eq!(false_busy(Kind::Plain, hold(0, 0, 2_900, End::Released)), 0);
    assert_eq!(false_busy(Kind::Plain, hold(2_990, 3_010, 4_000, End::Released)), 0);
    assert_eq!(false_busy(Kind::Plain, hold(0, 0, 2_000, End::Released)), 1);
    assert_eq!(false_busy(Kind::Plain, hold(3_005, 3_010, 4_000, End::Released)), 1);
    assert_eq!(false_busy(Kind::Permit(2), hold(0, 0, 4_000, End::Released)), 1);
}

#[test]
fn a_semaphore_is_out_of_reach_while_one_permit_is_free() {
    let calls = [hold(0, 0, 900, End::Released), hold(0, 0, 200, End::Released), hold(100, 500, 600, End::Released)];
    assert_eq!(scores(&calls.map(|call| Call { kind: Kind::Permit(2), ..call }), [Score::OutOfReachMs]), [300]);
}

#[test]
fn a_scheduled_run_must_begin_exactly_once() {
    let runs = |starts: [usize; 2], wait_ms: i64| {
        let machine = |(run, number)| {
            let ms = run as i64 * PERIOD_MS + number as i64 * 100;
            let call = match number < starts[run] {
                true => hold(ms, ms, ms + 50, End::Released),
                false => call(ms, ms + wait_ms, Answer::Failed),
            };
            Call { kind: Kind::Scheduled, wait: wait_ms * MS, ..call }
        };
        scores(&[(0, 0), (0, 1), (1, 0), (1, 1)].map(machine), [Score::Missed, Score::Repeated])
    };
    assert_eq!(runs([1, 1], SCHEDULED_WAIT_MS), [0, 0]);
    assert_eq!(runs([0, 2], SCHEDULED_WAIT_MS), [1, 1]);
    assert_eq!(runs([0, 1], 300), [0, 0], "the end of the run has cut the wait short");
}

#[test]
fn a_run_of_once_must_be_finished_exactly_once() {
    let run = |ends: [End; 2]| {
        let calls = [hold(0, 0, 100, ends[0]), hold(10, 3_000, 3_100, ends[1])];
        let calls = calls.map(|call| Call { kind: Kind::Once, wait: ONCE_WAIT_MS * MS, ..call });
        scores(&calls, [Score::Missed, Score::Repeated])
    };
    assert_eq!(run([End::KeyLost, End::Released]), [0, 0]);
    assert_eq!(run([End::KeyLost, End::Expired]), [1, 0]);
    assert_eq!(run([End::LostAtRelease, End::Released]), [0, 1]);
}

#[test]
fn a_client_starves_only_while_later_calls_of_others_get_turns() {
    let starved = |turns: &[(usize, i64, i64)]| {
        let turn = |&(client, asked_ms, got_ms)| Call { client, ..hold(asked_ms, got_ms, got_ms + 10, End::Released) };
        let calls = turns.iter().map(turn).chain([hold(100, 9_000, 9_100, End::Released)]);
        scores(&Vec::from_iter(calls), [Score::StarvedMs])[0]
    };
    assert_eq!(starved(&[]), 0);
    assert_eq!(starved(&[(1, 0, 1_000), (2, 50, 5_000)]), 0);
    assert_eq!(starved(&[(1, 900, 1_000), (1, 4_900, 5_000)]), 4_000);
    assert_eq!(starved(&[(1, 900, 1_000), (0, 1_900, 2_000), (1, 2_900, 3_000), (1, 4_900, 5_000)]), 2_000);
}
