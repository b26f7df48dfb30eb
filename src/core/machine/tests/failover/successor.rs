//! How a client without `min_replicas` and Sentinels looks for the successor of its master, and moves there.

use super::by_default::{DESERTED, online, script_with, script_with_tls};
use super::{TTL_MS, UNCONFIRMED};
use crate::core::event::MachineEvent;
use crate::core::machine::tests::scripted::{Scripted, one_attempt};
use crate::core::operation::{LockParams, Operation};
use crate::core::request::{GrantMode, Lineage, Reply, Request, RequestKind, ServerInfo};
use crate::core::time::NS_PER_MS;

impl Scripted {
    /// A scout has found a promoted replica, and the client connects to it.
    pub(super) fn move_to_successor(&mut self) {
        self.handle(MachineEvent::MasterReplaced { node: 0 });
        self.reach_successor();
    }

    fn reach_successor(&mut self) {
        let info =
            ServerInfo { run_id: "new".into(), promotion: "b".into(), uptime_s: 86_400, ..ServerInfo::default() };
        self.handle(MachineEvent::Up { node: 0, info, lineage: Lineage::default() });
    }

    /// The TTL of the request that replaces a released key, if one was sent.
    fn reclaimed_ms(&self) -> Option<u64> {
        self.asked[0].iter().find_map(|request| match *request {
            Request::Grant { how: GrantMode::Reclaim, ttl_ms, .. } => Some(ttl_ms),
            _ => None,
        })
    }
}

#[test]
fn scouts_become_rare_but_go_out_while_the_master_is_deserted() {
    for (replicas, expected) in [(DESERTED, 16..=18), (online(0), 0..=0), (online(1), 0..=0)] {
        let mut script = script_with(replicas);
        let mut inquiries = 0;
        script.run_for_ms(62_000, |script| inquiries += u32::from(script.answer_inquiry()));
        assert!(expected.contains(&inquiries), "{inquiries}");
    }
}

#[test]
fn a_grant_that_the_only_replica_does_not_confirm_waits_for_a_scout() {
    let mut script = script_with(online(1));
    let op = script.lock(TTL_MS);
    script.serve(online(1), &UNCONFIRMED);
    script.pass_ms(1);
    assert!(script.result(op).is_none() && script.answer_inquiry());
    script.serve(online(1), &UNCONFIRMED);
    script.lease(op);
}

#[test]
fn the_lock_of_a_client_that_has_slept_through_its_scouts_waits_for_one() {
    let mut script = script_with(DESERTED);
    script.now.mono_ns += 60_000 * NS_PER_MS;
    script.now.lease_ns += 60_000 * NS_PER_MS;
    script.lock(TTL_MS);
    assert!(script.asked[0].is_empty() && script.machine.needs_inquiry(0));
}

#[test]
fn a_client_with_tls_puts_its_reconnection_off_by_up_to_a_quarter_of_its_ttl() {
    let mut script = script_with_tls(online(2)).with_high_jitter();
    let lease = script.acquire_with_confirmation(one_attempt(8_000));
    script.pass_ms(1_000);
    script.submit(Operation::Extend { lease, ttl_ms: 8_000 });
    script.serve(DESERTED, &UNCONFIRMED);

    script.pass_ms(1_999);
    assert!(script.machine.is_connected(0));
    script.pass_ms(1);
    assert!(!script.machine.is_connected(0));
}

#[test]
fn a_move_that_leads_back_to_the_old_master_is_tried_three_more_times() {
    let mut script = script_with(online(1));
    script.handle(MachineEvent::MasterReplaced { node: 0 });
    script.lock(TTL_MS);
    for is_accepted in [false, false, false, true] {
        script.up(0, "process 0", 86_400, 0);
        assert_eq!((script.machine.is_connected(0), !script.asked[0].is_empty()), (is_accepted, is_accepted));
    }
}

#[test]
fn releases_are_repeated_after_a_move_but_not_after_a_crash() {
    for has_moved in [true, false] {
        let mut script = script_with(online(1));
        script.lock_and_release("r");
        if has_moved {
            script.move_to_successor();
        } else {
            script.down(0);
            script.reach_successor();
        }
        assert_eq!(script.unanswered_kinds().contains(&RequestKind::Release), has_moved);
    }
}

#[test]
fn only_a_lease_that_has_moved_replaces_a_key_from_before_its_grant() {
    for has_moved in [true, false] {
        let mut script = script_with(online(1));
        script.acquire_with_confirmation(one_attempt(TTL_MS));
        script.pass_ms(500);
        if has_moved {
            script.move_to_successor();
        } else {
            script.down(0);
            script.reach_successor();
        }
        assert_eq!(script.reclaimed_ms(), has_moved.then_some(TTL_MS - 500));
    }
}

#[test]
fn a_lease_replaces_no_key_from_after_the_replica_has_left_unless_it_may_have_returned() {
    for (pause_ms, left_ms) in [(2_000, 57_500), (13_000, 59_500)] {
        let mut script = script_with(DESERTED);
        script.run_for_ms(pause_ms, |script| _ = script.answer_inquiry());
        let op = script.lock(60_000);
        script.answer_inquiry();
        script.serve(DESERTED, &UNCONFIRMED);
        script.lease(op);

        script.pass_ms(500);
        script.move_to_successor();
        assert_eq!(script.reclaimed_ms(), Some(left_ms));
    }
}

#[test]
fn a_lease_that_meets_a_rivals_key_on_the_new_master_is_lost_at_once() {
    let mut script = script_with(online(1));
    script.acquire_with_confirmation(one_attempt(TTL_MS));
    script.move_to_successor();
    while !script.asked[0].is_empty() {
        script.reply(0, Reply::Not);
    }
    assert_eq!(script.machine.held_leases(script.now).count(), 0);
}

#[test]
fn an_extension_lets_a_lease_replace_no_further_keys() {
    let mut script = script_with(online(1));
    let lease = script.acquire_with_confirmation(one_attempt(5_000));
    script.submit(Operation::Extend { lease, ttl_ms: TTL_MS });
    script.reply(0, Reply::Done);
    script.pass_ms(500);
    script.move_to_successor();
    assert_eq!(script.reclaimed_ms(), Some(4_500));
}

#[test]
fn a_lease_with_the_callers_token_replaces_no_key() {
    let mut script = script_with(online(1));
    script.acquire_with_confirmation(LockParams { token: Some(b"mine"[..].into()), ..one_attempt(TTL_MS) });
    script.move_to_successor();
    assert_eq!(script.reclaimed_ms(), None);
}
