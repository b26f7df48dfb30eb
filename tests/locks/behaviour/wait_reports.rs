//! A handle says why its calls are waiting, without making an attempt for that.

use std::thread;
use std::time::Duration;

use crate::locking::*;
use crate::test;
use redlock::engine::{LockRequest, Options, Redlock, Subject, WaitReason, WaitReport};
use support::{Cluster, Node, Proxy, wait_for};

/// Runs `look` while these requests wait, tagged from 1.
pub fn while_waiting<T>(handle: &Redlock, requests: &[LockRequest], look: impl FnOnce() -> T) -> T {
    let canceller = redlock::engine::Canceller::new();
    thread::scope(|scope| {
        for (tag, request) in (1..).zip(requests) {
            let request = LockRequest { tag, wait_ms: 30_000, canceller: Some(canceller.clone()), ..request.clone() };
            scope.spawn(move || drop(handle.lock(&request)));
        }
        let seen = look();
        canceller.cancel();
        seen
    })
}

fn next(handle: &Redlock, reason: WaitReason) -> WaitReport {
    let mut last = None;
    let is_found = wait_for(Duration::from_secs(20), || {
        if let Some(Subject::Wait(wait)) = handle.next_report().expect("an open handle").map(|report| report.subject) {
            last = Some(wait);
        }
        last.as_ref().is_some_and(|report| report.reason == reason)
    });
    assert!(is_found, "{last:?}");
    last.expect("found")
}

pub fn report(handle: &Redlock, request: LockRequest, reason: WaitReason) -> WaitReport {
    while_waiting(handle, &[request], || next(handle, reason))
}

#[test]
fn the_holder_is_named_once_however_many_calls_wait() {
    let cluster = Cluster::start(3);
    let prefixed = Options { key_prefix: b"app:".to_vec(), ..options() };
    let holder = connect_with(&cluster.urls(), &Options { label: Some("web-3:812".into()), ..prefixed.clone() });
    let (_lease, handle) = (lock(&holder, "held"), connect_with(&cluster.urls(), &prefixed));
    while_waiting(&handle, &vec![request("held", 0); 3], || {
        let report = next(&handle, WaitReason::Held);
        assert!(
            report.message.starts_with("waiting for the lock \"held\", which is held by web-3:812 ("),
            "{report:?}"
        );
        assert_eq!((report.holder.as_deref(), &*report.resource), (Some("web-3:812"), &b"held"[..]));
        assert!(report.remaining_ms.is_some_and(|left_ms| left_ms <= TTL_MS) && !report.is_warning());
        assert!(wait_for(Duration::from_secs(20), || handle.wait_reports(200).expect("open").len() == 3));
        assert_eq!(handle.next_report(), Ok(None));
        assert_eq!(handle.stats().expect("open").attempts, 1, "reports make no attempt");
        cluster.iter().for_each(Node::kill);
        let report = next(&handle, WaitReason::Nodes);
        assert!(report.is_warning() && report.message.contains("do not grant it: no quorum"), "{report:?}");
    });
}

#[test(without_moves)]
fn the_name_of_a_multi_lock_that_is_in_the_way_is_reported() {
    let cluster = Cluster::start(1);
    let handle = connect(&cluster);
    cluster[0].cli(&["SET", "stock/9", "not a lock"]);
    let both = LockRequest { more_resources: vec![b"stock/9".to_vec()], ..request("stock/7", 0) };
    let report = report(&handle, both, WaitReason::NeverExpires);
    assert!(report.resource == b"stock/9" && report.is_warning() && report.remaining_ms.is_none(), "{report:?}");
}

#[test(without_moves)]
fn every_call_that_waits_for_a_lease_of_its_own_handle_is_reported_with_the_token() {
    let cluster = Cluster::start(1);
    let handle = connect(&cluster);
    let lease = lock(&handle, "b");
    let mut reports =
        while_waiting(&handle, &vec![request("b", 0); 2], || [(); 2].map(|()| next(&handle, WaitReason::HeldByHandle)));
    assert_eq!(reports.each_ref().map(|report| report.is_repeat), [false, true]);
    reports.sort_by_key(|report| report.tag);
    assert!((1..).zip(&reports).all(|(tag, report)| report.tag == tag && report.own_tokens == [lease.token()]));
    let both = LockRequest { more_resources: vec![b"b".to_vec()], ..request("a", 0) };
    assert_eq!(report(&handle, both, WaitReason::HeldByHandle).resource, b"b");
}

#[test]
fn a_semaphore_is_held_by_the_handle_only_if_it_has_all_permits() {
    let cluster = Cluster::start(1);
    let (handle, other) = (connect(&cluster), connect(&cluster));
    let permit = LockRequest { limit: 2, ..request("pool", 5_000) };
    let (_own, foreign) = (handle.lock(&permit).expect("free"), other.lock(&permit).expect("free"));
    assert!(report(&handle, permit.clone(), WaitReason::Held).message.contains("and 1 more"));
    foreign.unlock().expect("ours");
    let _second = handle.lock(&permit).expect("free");
    assert_eq!(report(&handle, permit, WaitReason::HeldByHandle).own_tokens.len(), 2);
}

#[test(without_moves)]
fn a_first_attempt_that_awaits_its_answer_is_not_reported() {
    let cluster = Cluster::start(1);
    let proxy = Proxy::to(cluster[0].port());
    let patient = Options { node_timeout_ms: 20_000, stall_timeout_ms: 20_000, ..options() };
    let handle = connect_with(&[proxy.url()], &patient);
    proxy.hold_to_client();
    while_waiting(&handle, &[request("free", 0)], || {
        assert!(wait_for(Duration::from_secs(20), || handle.stats().expect("open").attempts == 1));
        let sent = handle.stats().expect("open").nodes[0].requests;
        assert_eq!(handle.wait_reports(0), Ok(Vec::new()));
        assert_eq!(handle.stats().expect("open").nodes[0].requests, sent, "nobody asks who holds the lock");
        proxy.release();
    });
}
