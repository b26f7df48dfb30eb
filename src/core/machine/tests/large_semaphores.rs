//! The rules for semaphores hold for every permit up to the highest limit, and cost smaller ones nothing.

use std::ops::Range;

use super::claims::lock;
use super::guard::server_info;
use super::permits::{answer_with, ask_for, connected, granted_of, nothing, restart};
use super::scripted::Scripted;
use crate::core::claim::{Bytes, ClaimSpec, Granted, RESTING};
use crate::core::event::MachineEvent;
use crate::core::invalidation::Invalidation;
use crate::core::operation::{Force, Operation};
use crate::core::permit_set::PermitSet;
use crate::core::request::{Dealt, Fault, FaultKind, KeyHolder, Names, Push, Remaining, Reply, Request, ServerInfo};

/// Permits at both ends of the range, and beside the highest limit of version 0.20.
const EDGES: [u8; 4] = [0, 63, 64, 127];

/// A handle with two calls that wait for one of 128 permits. Its last deal has found all but `free` taken.
fn waiter(free: PermitSet) -> Scripted {
    let mut script = connected();
    ask_for(&mut script, 128, 600_000);
    ask_for(&mut script, 128, 600_000);
    answer_with(&mut script, &Reply::Free(Box::default()), || Dealt { maybe_free: free, ..nothing(2) });
    script
}

#[test]
fn after_a_restart_a_waiter_avoids_each_of_128_permits_that_it_saw_taken() {
    for free in [PermitSet::EMPTY].into_iter().chain(EDGES.map(PermitSet::of)) {
        let mut script = waiter(free);
        restart(&mut script);
        assert_eq!(granted_of(&mut script, PermitSet::ALL, 2_000), free);
    }
}

#[test]
fn after_a_restart_a_change_of_any_of_128_permits_ends_only_its_own_avoidance() {
    for permit in EDGES {
        let mut script = waiter(PermitSet::EMPTY);
        restart(&mut script);
        let invalidation = Invalidation { push: Push::Key(b"r".to_vec()), permit: Some(permit) };
        script.handle(MachineEvent::Invalidated { node: 0, invalidation });
        assert_eq!(granted_of(&mut script, PermitSet::ALL, 2_000), PermitSet::of(permit));
    }
}

#[test]
fn after_a_restart_the_refusal_of_a_single_attempt_protects_all_128_holders() {
    let mut script = connected();
    ask_for(&mut script, 128, 0);
    granted_of(&mut script, PermitSet::EMPTY, 1_000);
    script.down(0);
    script.up_with(0, ServerInfo { can_track: true, ..server_info("b") });
    ask_for(&mut script, 128, 600_000);
    assert_eq!(granted_of(&mut script, PermitSet::ALL, 2_000), PermitSet::EMPTY);
}

#[test]
fn a_single_attempt_finds_the_only_free_one_of_128_permits() {
    for free in EDGES.map(PermitSet::of) {
        let mut script = connected();
        ask_for(&mut script, 128, 0);
        assert_eq!(granted_of(&mut script, free, 1_000), free);
    }
}

/// Answers all requests, and returns them.
fn answer(script: &mut Scripted, reply_to: impl Fn(&Request) -> Reply) -> Vec<Request> {
    let mut requests = Vec::new();
    while let Some(reply) = script.asked[0].front().map(&reply_to) {
        requests.push(script.reply(0, reply));
    }
    requests
}

fn searched_permits(requests: Vec<Request>) -> Option<Range<u16>> {
    requests.into_iter().find_map(|request| match request {
        Request::Permits { numbers, .. } => Some(numbers),
        _ => None,
    })
}

fn name_of(bytes: usize) -> Bytes {
    vec![b'r'; bytes].into()
}

#[test]
fn a_refused_call_examines_at_most_64_permits_beyond_its_limit() {
    let cases =
        [(1, 3, Some(3..67)), (1, 100, Some(100..128)), (1, 128, None), (5_000, 3, Some(3..64)), (5_000, 64, None)];
    for (name_bytes, limit, expected) in cases {
        let mut script = connected();
        let spec = ClaimSpec { names: vec![name_of(name_bytes)], limit: Some(limit), ..ClaimSpec::default() };
        lock(&mut script, spec.claim().unwrap(), Some(0));
        let requests = answer(&mut script, |request| match request {
            Request::Grant { .. } => Reply::Free(Box::default()),
            Request::Remaining { .. } => Reply::Remaining(Remaining::Absent),
            _ => Reply::Not,
        });
        assert_eq!(searched_permits(requests), expected, "{name_bytes} bytes, limit {limit}");
    }
}

/// The requests of a forced unlock of a name whose first permit is free, and whose list of holders is `holders`.
fn requests_of_forced_unlock(holders: &Reply) -> Vec<Request> {
    let mut script = connected();
    script.submit(Operation::ForceUnlock { key: name_of(1), how: Force::default() });
    answer(&mut script, |request| match request {
        Request::Holders { .. } => holders.clone(),
        Request::Remaining { .. } => Reply::Remaining(Remaining::Absent),
        _ => Reply::Not,
    })
}

#[test]
fn a_forced_unlock_that_gets_no_list_of_holders_examines_all_permits() {
    let requests = requests_of_forced_unlock(&Reply::Refused(Fault::new(FaultKind::Permanent, "NOPERM")));
    assert_eq!(searched_permits(requests), Some(1..128));
}

#[test]
fn a_forced_unlock_ends_the_minimum_hold_times_of_all_permits() {
    let resting = KeyHolder { token: RESTING.into(), left: Remaining::Ms(60_000), is_own: false };
    let released = requests_of_forced_unlock(&Reply::Holders(vec![resting], None))
        .into_iter()
        .filter_map(|request| if let Request::Release { claim, .. } = request { Some(claim.permit()) } else { None });
    assert!(released.eq(1..=127));
}

#[test]
fn a_release_by_token_deals_all_permits_that_the_name_can_have() {
    for (name_bytes, limit) in [(1, 128), (5_000, 64)] {
        let mut script = connected();
        script.submit(Operation::UnlockToken { key: name_of(name_bytes), token: b"t"[..].into() });
        let requests = answer(&mut script, |request| match request {
            Request::Release { claim, .. } if claim.plain().is_some() => Reply::Not,
            Request::Names { .. } => {
                Reply::Names(Names { names: vec![name_of(name_bytes)], how: Granted::Permit(63) }.into())
            }
            Request::Deal { .. } => Reply::Dealt(Box::default()),
            _ => Reply::Done,
        });
        assert!(
            requests.iter().any(|request| matches!(request, Request::Deal { claim, .. } if claim.limit() == limit))
        );
    }
}
