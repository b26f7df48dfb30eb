//! Locks of all kinds whose token is chosen by the caller, and used again.

use super::claims::{TTL_MS, claim, job, one};
use super::scripted::{Scripted, one_attempt};
use crate::core::claim::{Claim, Wish};
use crate::core::config::Config;
use crate::core::operation::{Input, LockParams, OpId, Operation};
use crate::core::quorum::NodeSet;
use crate::core::report::Status;
use crate::core::request::{Bytes, Fault, FaultKind, Reply, Request};
use crate::core::state::lease::Lease;
use crate::core::state::releases::PendingRelease;

fn lock_with_token(claim: &Claim) -> Operation {
    Operation::Lock(LockParams { claim: claim.clone(), token: Some(b"mine"[..].into()), ..one_attempt(TTL_MS) })
}

#[test]
fn names_can_be_released_while_they_are_asked_for_again_with_the_same_token() {
    let mut script = Scripted::connected(Config::new(1));
    let op = script.submit(lock_with_token(&claim(&["a", "b"])));
    script.reply(0, Reply::Done);
    let lease = script.lease(op);
    let again = script.submit(lock_with_token(&claim(&["a", "b"])));
    script.submit(Operation::Unlock { lease });
    assert_eq!(script.failure(again).status, Status::NotAcquired);
}

/// The release of a plain lock does not match the keys of other kinds, and the other way round.
#[test]
fn a_cancelled_attempt_leaves_no_key_although_a_lock_of_another_kind_has_its_token() {
    let shared = Wish { names: vec![b"a"[..].into()], is_shared: true, ..Wish::default() }.claim().unwrap();
    let kinds = [claim(&["a"]), claim(&["a", "b"]), shared];
    for (cancelled, other) in (0..9).map(|pair| (&kinds[pair / 3], &kinds[pair % 3])) {
        let mut script = Scripted::connected(Config::new(1));
        let op = script.submit(lock_with_token(cancelled));
        script.submit(lock_with_token(other));
        script.handle(Input::Cancel { op, status: Status::Cancelled });
        let is_released = matches!(script.asked[0].back(), Some(Request::Release { claim, .. }) if claim == cancelled);
        assert_eq!(is_released, cancelled != other, "{cancelled:?} {other:?}");
    }
}

/// The release would also delete the name that both have, and must wait.
#[test]
fn names_that_only_a_cancelled_attempt_had_are_free_when_the_lock_with_its_token_ends() {
    for ends_well in [true, false] {
        let mut script = Scripted::connected(Config::new(1));
        let op = script.submit(lock_with_token(&claim(&["a", "b"])));
        let other = script.submit(lock_with_token(&claim(&["b", "c"])));
        script.handle(Input::Cancel { op, status: Status::Cancelled });
        let releases = |script: &Scripted| {
            let requests = script.asked[0].iter();
            requests
                .filter(|request| matches!(request, Request::Release { .. }))
                .filter_map(Request::claim)
                .cloned()
                .collect()
        };
        let none: Vec<Claim> = releases(&script);
        assert!(none.is_empty());
        if ends_well {
            (0..2).for_each(|_| drop(script.reply(0, Reply::Done)));
            let lease = script.lease(other);
            script.submit(Operation::Unlock { lease });
        } else {
            script.handle(Input::Cancel { op: other, status: Status::Cancelled });
        }
        let (own, taken_over) = (claim(&["b", "c"]), claim(&["a", "b"]));
        assert_eq!(releases(&script), if ends_well { [own, taken_over] } else { [taken_over, own] });
    }
}

/// One of the attempts may still set its keys.
#[test]
fn two_releases_that_a_lease_takes_over_last_as_long_as_the_longer_one() {
    let now = Scripted::new(Config::new(1)).now;
    let release = |is_open_ended| PendingRelease {
        claim: claim(&["a", "b"]),
        token: b"t"[..].into(),
        is_callers_token: true,
        void_after_mono_ns: now.mono_after_ms(1_000),
        is_open_ended,
        since_mono_ns: now.mono_ns,
    };
    for ends in [[true, false], [false, true]] {
        let mut heir = Lease::attempt(OpId::default(), claim(&["b", "c"]), b"t"[..].into(), 1_000, 2, now);
        (0..2).for_each(|node| heir.inherit_release(now, NodeSet::of(node), &release(ends[node]).into()));
        assert_eq!(heir.inherited, [(NodeSet::first(2), release(true).into())]);
    }
}

/// Each name's list of holders has the token with the next name.
#[test]
fn a_cancelled_attempt_to_share_names_waits_only_for_a_lock_with_the_same_entries() {
    let shared = |names: &[&str]| {
        let names = names.iter().map(|name| Bytes::from(name.as_bytes())).collect();
        Wish { names, is_shared: true, ..Wish::default() }.claim().unwrap()
    };
    for (other, waits) in [(&["b", "c"][..], false), (&["b"], false), (&["a", "b", "c"], true), (&["a", "b"], true)] {
        let mut script = Scripted::connected(Config::new(1));
        let op = script.submit(lock_with_token(&shared(&["a", "b"])));
        script.submit(lock_with_token(&shared(other)));
        script.handle(Input::Cancel { op, status: Status::Cancelled });
        let is_released = matches!(script.asked[0].back(), Some(Request::Release { .. }));
        assert_eq!(is_released, !waits, "{other:?}");
    }
}

#[test]
fn a_token_gets_another_slot_only_after_the_release_of_its_first() {
    let mut script = Scripted::connected(Config::new(1));
    let slots = one(|wish| wish.limit = Some(4));
    let first = script.submit(lock_with_token(&slots));
    script.reply(0, Reply::Done);
    let lease = script.lease(first);
    let second = script.submit(lock_with_token(&slots));
    script.reply(0, Reply::Free(0b1110));
    assert_eq!(script.failure(second).status, Status::NotAcquired);
    script.submit(Operation::Unlock { lease });
    script.reply(0, Reply::Done);
    let third = script.submit(lock_with_token(&slots));
    script.reply(0, Reply::Free(0b1110));
    script.reply(0, Reply::Done);
    script.lease(third);
}

/// The minimum of each release that the first node has not answered, in seconds.
fn minimums(script: &Scripted) -> Vec<u64> {
    let releases = script.asked[0].iter().filter(|request| matches!(request, Request::Release { .. }));
    releases.filter_map(Request::claim).map(|claim| claim.min_hold_ms() / 1_000).collect()
}

/// The holder's keys are still there, and the release of the attempt matches them.
#[test]
fn a_failed_attempt_spares_the_minimum_of_an_earlier_holder_of_its_token() {
    let refusal = || Fault::new(FaultKind::Refused, "no");
    for second in [job(1_000), claim(&["job", "other"])] {
        for fate in ["in flight", "to be rephrased", "refused", "confirmed"] {
            let mut script = Scripted::connected(Config::new(1));
            let op = script.submit(lock_with_token(&job(8_000)));
            script.reply(0, Reply::Done);
            let lease = script.lease(op);
            script.pass_ms(3_000);
            script.submit(Operation::Unlock { lease });
            let op = script.submit(lock_with_token(&second));
            match fate {
                "to be rephrased" => {
                    script.asked[0].pop_front();
                    script.handle(Input::Rephrase { node: 0, fault: refusal() });
                }
                "refused" => drop(script.reply(0, Reply::Refused(refusal()))),
                "confirmed" => drop(script.reply(0, Reply::Done)),
                _ => {}
            }
            script.handle(Input::Cancel { op, status: Status::Cancelled });
            let expected: &[u64] = match fate {
                "confirmed" => &[0],
                "refused" => &[5],
                _ => &[5, 5],
            };
            assert_eq!(minimums(&script), expected, "{second:?} {fate}");
        }
    }
}

#[test]
fn a_failed_attempt_owes_nothing_to_the_minimum_of_other_keys() {
    let other_kind = Wish { names: vec![b"job"[..].into()], is_shared: true, ..Wish::default() }.claim().unwrap();
    for (second, token) in [(claim(&["a", "b"]), "mine"), (other_kind, "mine"), (job(1_000), "another")] {
        let mut script = Scripted::connected(Config::new(1));
        let op = script.submit(lock_with_token(&job(8_000)));
        script.reply(0, Reply::Done);
        let lease = script.lease(op);
        script.submit(Operation::Unlock { lease });
        let token = Some(token.as_bytes().into());
        let op = script.submit(Operation::Lock(LockParams { claim: second.clone(), token, ..one_attempt(TTL_MS) }));
        script.handle(Input::Cancel { op, status: Status::Cancelled });
        let last = script.asked[0].back();
        assert!(matches!(last, Some(Request::Release { claim, .. }) if *claim == second.void()), "{last:?}");
    }
}

#[test]
fn the_repeated_release_of_an_attempt_spares_the_minimum_of_a_later_holder_of_its_token() {
    let busy = || Reply::Refused(Fault::new(FaultKind::Refused, "BUSY"));
    let mut script = Scripted::connected(Config::new(1));
    let op = script.submit(lock_with_token(&job(8_000)));
    script.handle(Input::Cancel { op, status: Status::Cancelled });
    (0..2).for_each(|_| drop(script.reply(0, busy())));
    let op = script.submit(lock_with_token(&job(8_000)));
    script.reply(0, Reply::Done);
    let lease = script.lease(op);
    script.submit(Operation::Unlock { lease });
    script.reply(0, busy());
    script.pass_until_due(2_000);
    let rests: Vec<bool> = script.asked[0].iter().filter_map(Request::claim).map(|its| its.min_hold_ms() > 0).collect();
    assert_eq!(rests, [true, true]);
}

/// Whoever has been given the token still relies on the keys, which a node that has not answered yet may have.
#[test]
fn an_attempt_deletes_no_keys_that_were_left_with_its_token() {
    for (name, token, released) in [("a", "mine", vec![0]), ("b", "mine", vec![0, 1, 2]), ("a", "other", vec![0, 1, 2])]
    {
        let mut script = Scripted::connected(Config::new(3));
        let op = script.submit(lock_with_token(&claim(&["a"])));
        (0..3).for_each(|node| drop(script.reply(node, if node == 0 { Reply::Not } else { Reply::Done })));
        let lease = script.lease(op);
        let (claim, token) = (claim(&[name]), Some(token.as_bytes().into()));
        let op = script.submit(Operation::Lock(LockParams { claim, token, ..one_attempt(TTL_MS) }));
        script.forget(lease);
        script.reply(0, Reply::Done);
        script.handle(Input::Cancel { op, status: Status::Cancelled });
        let is_released = |&node: &usize| matches!(script.asked[node].back(), Some(Request::Release { .. }));
        assert_eq!((0..3).filter(is_released).collect::<Vec<_>>(), released, "{name}");
    }
}

#[test]
fn a_release_that_a_holder_has_taken_over_spares_its_minimum() {
    let mut script = Scripted::connected(Config::new(1));
    let op = script.submit(lock_with_token(&job(8_000)));
    let other = script.submit(lock_with_token(&claim(&["job", "other"])));
    script.handle(Input::Cancel { op: other, status: Status::Cancelled });
    script.reply(0, Reply::Done);
    script.reply(0, Reply::Taken(0));
    let lease = script.lease(op);
    script.submit(Operation::Unlock { lease });
    assert_eq!(minimums(&script), [8, 8]);
}

/// Its holder may still be at work.
#[test]
fn an_attempt_deletes_no_keys_of_a_lost_lease_with_its_token() {
    let mut script = Scripted::connected(Config::new(1));
    let op = script.submit(lock_with_token(&claim(&["a"])));
    script.reply(0, Reply::Done);
    let lease = script.lease(op);
    script.handle(Input::Expired { lease });
    let op = script.submit(lock_with_token(&claim(&["a"])));
    script.handle(Input::Cancel { op, status: Status::Cancelled });
    let releases =
        |script: &Scripted| script.asked[0].iter().filter(|it| matches!(it, Request::Release { .. })).count();
    assert_eq!(releases(&script), 0);
    script.forget(lease);
    assert_eq!(releases(&script), 1);
}
