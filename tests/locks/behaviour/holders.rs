//! A lock tells whoever is refused it who has it.

use crate::locking::{connect, request};
use crate::test;
use redlock::core::claim::RESTING;
use redlock::core::label::label_of;
use redlock::core::report::Status;
use redlock::engine::{Lease, LockRequest, Options, Redlock};
use support::Cluster;

fn nightly() -> LockRequest {
    LockRequest { resource: b"nightly"[..].into(), ttl_ms: 10_000, report_remaining: true, ..LockRequest::default() }
}

#[test(with_moves)]
fn whoever_is_refused_a_lock_reads_its_name_and_who_has_it() {
    let cluster = Cluster::start(3);
    let labelled = Options { label: Some("web-3:812".to_owned()), key_prefix: b"jobs:".to_vec(), ..Options::default() };
    let holder = Redlock::new(&cluster.urls(), &labelled).expect("a handle");
    let other = Redlock::new(&cluster.urls(), &Options { label: Some(String::new()), ..labelled }).expect("a handle");
    holder.wait_ready(-1, None).expect("servers");
    let lease = holder.lock(&nightly()).expect("a free lock");
    assert_eq!(label_of(lease.token()), Some("web-3:812"));

    let refused = other.lock(&nightly()).expect_err("it is taken");
    assert!(refused.message.starts_with(r#"not acquired: "nightly" is held by web-3:812 on node"#), "{refused}");
    assert!(refused.message.contains("s left)"), "{refused}");
    lease.unlock().expect("a release");

    let unknown = other.lock(&nightly()).expect("a free lock");
    let refused = holder.lock(&nightly()).expect_err("it is taken");
    assert!(refused.message.starts_with(r#"not acquired: "nightly" is held on node"#), "{refused}");
    let text = refused.message.as_str();
    let lost = holder.unlock_token(b"nightly", b"another").expect_err("not this token");
    assert!(
        lost.message.starts_with(r#"lock lost: "nightly" is missing or taken by another owner on node"#),
        "{lost} after {text}"
    );
    unknown.unlock().expect("a release");
}

fn tokens(handle: &Redlock, resource: &str) -> Vec<Vec<u8>> {
    let found = handle.inspect(resource.as_bytes()).expect("answers");
    found.holders.iter().filter(|holder| holder.is_quorum).map(|holder| holder.token.to_vec()).collect()
}

fn sorted<'a>(leases: impl IntoIterator<Item = &'a Lease>) -> Vec<Vec<u8>> {
    let mut tokens: Vec<Vec<u8>> = leases.into_iter().map(|lease| lease.token().to_vec()).collect();
    tokens.sort_unstable();
    tokens
}

#[test]
fn an_operator_finds_everybody_who_holds_a_lock_and_can_release_them() {
    let cluster = Cluster::start(3);
    let (holder, operator) = (connect(&cluster), connect(&cluster));
    let kinds = [
        LockRequest { shared: true, ..request("readers", 0) },
        LockRequest { limit: 3, ..request("places", 0) },
        LockRequest { more_resources: vec![b"b".to_vec()], ..request("a", 0) },
        request("plain", 0),
    ];
    for (kind, count) in kinds.iter().zip([3, 3, 1, 1]) {
        let resource = str::from_utf8(&kind.resource).expect("text");
        assert!(tokens(&operator, resource).is_empty(), "{resource}");
        let leases: Vec<Lease> = (0..count).map(|_| holder.lock(kind).expect("room")).collect();
        let mut found = tokens(&operator, resource);
        found.sort_unstable();
        assert_eq!(found, sorted(&leases), "{resource}");
        let seen = [&holder, &operator].map(|handle| handle.inspect(&kind.resource).expect("answers").holders);
        assert!(seen[0].iter().all(|holder| holder.is_own) && seen[1].iter().all(|holder| !holder.is_own));
        assert!(seen[1].iter().all(|holder| holder.remaining_ms.is_some_and(|left_ms| left_ms > 1_000)), "{seen:?}");
        for token in found {
            operator.unlock_token(&kind.resource, &token).expect("it holds the lock");
        }
        assert!(tokens(&operator, resource).is_empty(), "{resource}");
    }
}

#[test(with_moves)]
fn the_rest_of_a_minimum_and_a_key_without_an_end_are_seen_and_the_rest_can_be_ended() {
    let cluster = Cluster::start(3);
    let handle = connect(&cluster);
    let nightly = LockRequest { min_hold_ms: 50_000, ..request("nightly", 0) };
    handle.lock(&nightly).expect("free").unlock().expect("ours");
    assert_eq!(tokens(&handle, "nightly"), [RESTING]);
    assert_eq!(handle.extend_token(b"nightly", RESTING, 1_000).expect_err("nobody has it").status, Status::Invalid);
    handle.unlock_token(b"nightly", RESTING).expect("a rest");
    handle.lock(&nightly).expect("free again");

    cluster.iter().for_each(|node| assert_eq!(node.cli(&["SET", "cache", "a value"]), "OK"));
    let found = handle.inspect(b"cache").expect("answers").holders;
    assert_eq!((found.len(), found[0].remaining_ms, found[0].is_quorum), (1, None, true));
}
