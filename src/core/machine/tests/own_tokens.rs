//! Extensions by token after restarts, of locks that this handle has taken or extended itself.

use super::guard::TTL_MS;
use super::scripted::Scripted;
use crate::core::config::Config;
use crate::core::operation::{LeaseId, Operation};
use crate::core::report::Status;
use crate::core::request::{Bytes, Reply, ServerInfo};

fn holding() -> (Scripted, LeaseId, Bytes) {
    let mut script = Scripted::connected(Config::new(3));
    let op = script.lock(TTL_MS);
    script.reply_each(0..3, &Reply::Done);
    let lease = script.lease(op);
    let token = script.machine.leases[lease].token.clone();
    (script, lease, token)
}

fn detached() -> (Scripted, Bytes) {
    let (mut script, lease, token) = holding();
    script.free_lease(lease);
    (script, token)
}

fn answer_all(script: &mut Scripted, reply: &Reply) {
    while let Some(node) = (0..3).find(|&node| !script.asked[node].is_empty()) {
        script.reply(node, reply.clone());
    }
}

/// Replaces two of the three servers by new processes that are like `info`.
fn replace_majority(script: &mut Scripted, info: &ServerInfo) {
    for node in 0..2 {
        script.down(node);
        script.up_with(node, ServerInfo { run_id: format!("{node} at {}", script.now.mono_ns), ..info.clone() });
        answer_all(script, &Reply::Done);
    }
}

fn extend(script: &mut Scripted, token: &Bytes, reply: &Reply) -> Result<(), Status> {
    let op = script.submit(Operation::ExtendToken { key: b"r"[..].into(), token: token.clone(), ttl_ms: TTL_MS });
    answer_all(script, reply);
    script.result(op).expect("all have answered").map(drop).map_err(|failure| failure.status)
}

fn extend_after_restarts(script: &mut Scripted, token: &Bytes) -> Result<(), Status> {
    replace_majority(script, &ServerInfo::default());
    extend(script, token, &Reply::Done)
}

#[test]
fn restarted_nodes_count_for_a_detached_lock_only_until_its_deadline() {
    for (pause_ms, expected) in [(TTL_MS - 500, Ok(())), (TTL_MS, Err(Status::NoQuorum))] {
        let (mut script, token) = detached();
        script.pass_ms(pause_ms);
        assert_eq!(extend_after_restarts(&mut script, &token), expected);
    }
}

#[test]
fn restarted_nodes_count_for_the_token_of_a_held_lease_and_for_no_other() {
    let (mut script, _, token) = holding();
    assert_eq!(extend_after_restarts(&mut script, &token), Ok(()));
    assert_eq!(extend(&mut script, &b"another"[..].into(), &Reply::Done), Err(Status::NoQuorum));
}

#[test]
fn each_extension_by_token_lets_restarted_nodes_count_for_the_next() {
    let mut script = Scripted::connected(Config::new(3));
    let token = Bytes::from(&b"of another process"[..]);
    assert_eq!(extend(&mut script, &token, &Reply::Done), Ok(()));
    for _ in 0..3 {
        script.pass_ms(TTL_MS / 2);
        assert_eq!(extend_after_restarts(&mut script, &token), Ok(()));
    }
}

#[test]
fn restarted_nodes_do_not_count_for_a_token_that_was_released_even_during_an_extension() {
    let (mut script, token) = detached();
    script.submit(Operation::ExtendToken { key: b"r"[..].into(), token: token.clone(), ttl_ms: TTL_MS });
    script.submit(Operation::UnlockToken { key: b"r"[..].into(), token: token.clone() });
    answer_all(&mut script, &Reply::Done);
    assert_eq!(extend_after_restarts(&mut script, &token), Err(Status::NoQuorum));
}

#[test]
fn restarted_nodes_do_not_count_for_a_token_that_has_lost_its_lock() {
    let (mut script, token) = detached();
    assert_eq!(extend(&mut script, &token, &Reply::Not), Err(Status::Lost));
    assert_eq!(extend_after_restarts(&mut script, &token), Err(Status::NoQuorum));
}

#[test]
fn new_masters_do_not_count_for_a_token_whose_lock_the_old_ones_may_grant_again() {
    let (mut script, token) = detached();
    let promoted = ServerInfo { promotion: "a promotion".into(), needs_replicas: true, ..ServerInfo::default() };
    replace_majority(&mut script, &promoted);
    assert_eq!(extend(&mut script, &token, &Reply::Done), Err(Status::NoQuorum));
}
