//! How a server answers the requests of the library: it gets the bytes that the library would send, and executes them.

use keyspace::{Answer, Keyspace};
use redlock::core::claim::{Claim, ClaimSpec, Granted};
use redlock::core::invalidation::Invalidation;
use redlock::core::request::{Bytes, GrantMode, Remaining, Reply, Request, RequestKind};
use redlock::redis::command::Encoder;
use redlock::redis::dialect::Dialect;
use redlock::redis::reply::{Incoming, Joiner, classify};

use crate::proxies::Delivery;
use crate::rng::TokenId;

/// Executes a request at this time by the server's clock.
pub fn execute(data: &mut Keyspace, time_us: u64, request: &Request) -> Reply {
    execute_in(Dialect::Lua, data, time_us, request)
}

/// Like [`execute`], for a server to which the library speaks this dialect.
pub fn execute_in(dialect: Dialect, data: &mut Keyspace, time_us: u64, request: &Request) -> Reply {
    deliver(Delivery { dialect, is_reversed: false }, data, time_us, request)
}

/// Like [`execute`], for a request that may come through a proxy.
pub fn deliver(delivery: Delivery, data: &mut Keyspace, time_us: u64, request: &Request) -> Reply {
    let mut sent = Vec::new();
    Encoder::new().prepare(request).encode(delivery.dialect, None, &mut sent);
    let mut commands = Vec::new();
    let mut rest = &sent[..];
    while let Some((words, length)) = keyspace::command(rest) {
        rest = &rest[length..];
        commands.push(words);
    }

    // A proxy returns the answers in the order of the commands, in whatever order they were executed.
    let mut answers = Vec::new();
    if delivery.is_reversed {
        answers.extend(commands.iter().rev().map(|words| answer(data, time_us, words)));
        answers.reverse();
    } else {
        answers.extend(commands.iter().map(|words| answer(data, time_us, words)));
    }

    let kind = request.kind();
    let mut joiner = Joiner::default();
    let mut reply = None;
    for answer in answers {
        let next = joiner.next(Some(kind)).unwrap_or(kind);
        reply = joiner.join(Some(kind), read(next, &answer.resp()));
    }
    reply.unwrap_or_else(|| panic!("no answer to {request:?}"))
}

fn answer(data: &mut Keyspace, time_us: u64, words: &[&[u8]]) -> Answer {
    data.execute(time_us, words)
}

/// How the library understands what a server answers to a request of this kind.
pub fn read(kind: RequestKind, answer: &[u8]) -> Reply {
    match classify(Some(kind), answer) {
        Ok(Incoming::Reply(reply)) => reply,
        Ok(Incoming::Retry(_, fault)) => Reply::Refused(fault),
        other => panic!("{other:?} answers {kind:?}"),
    }
}

/// How the library understands the news that a key has changed.
pub fn news(key: &[u8]) -> Vec<Invalidation> {
    let key = Answer::List(vec![Answer::Text(key.to_vec())]).resp();
    match classify(None, &[b">2\r\n$10\r\ninvalidate\r\n", &key[..]].concat()) {
        Ok(Incoming::Push(pushes)) => pushes,
        other => panic!("{other:?} is news"),
    }
}

/// In a schedule, a key is lost without those beside it only by hand, which excuses everything.
#[test]
fn who_shares_a_name_whose_key_was_lost_cannot_extend() {
    let (mut data, key) = (Keyspace::default(), crate::node::key_of(0));
    let spec = ClaimSpec { names: vec![key.clone()], is_shared: true, ..ClaimSpec::default() };
    let claim = spec.claim().expect("a lock that can exist");
    let [first, second] = [1, 2].map(|count| TokenId { client: 0, count }.bytes());
    let lock = |token: &Bytes| Request::grant(GrantMode::Lock, claim.clone(), token.clone(), 1_000);
    let extend = Request::grant(GrantMode::Extend, claim.clone(), first.clone(), 1_000);
    assert_eq!(execute(&mut data, 1_000_000, &lock(&first)), Reply::Done);
    data.remove(&key);
    assert_ne!(execute(&mut data, 1_000_000, &extend), Reply::Done, "nothing refuses other clients any more");
    assert_eq!(execute(&mut data, 1_000_000, &lock(&second)), Reply::Done);
    assert_ne!(
        execute(&mut data, 1_000_000, &extend),
        Reply::Done,
        "somebody may have had the lock alone in the meantime"
    );
}

#[test]
fn what_is_left_of_a_minimum_does_not_grow_when_the_clock_is_set_back() {
    let (key, token) = (crate::node::key_of(0), TokenId { client: 0, count: 1 }.bytes());
    let spec = ClaimSpec { names: vec![key.clone()], min_hold_ms: 5_000, ..ClaimSpec::default() };
    let claim = spec.claim().expect("a lock that can exist");
    let found = Claim::known(vec![key.clone()], Granted::Permit(0)).expect("it has a name");
    let (hour_us, second_us) = (3_600_000_000, 1_000_000);
    for (released, rests_ms) in
        [(claim.clone().with_min_hold_ms(2_000), 2_000), (found, 5_000), (claim.clone().without_min_hold(), 0)]
    {
        let mut data = Keyspace::default();
        let lock = Request::grant(GrantMode::Lock, claim.clone(), token.clone(), 10_000);
        assert_eq!(execute(&mut data, 2 * hour_us, &lock), Reply::Done);
        let now_us = hour_us + 3 * second_us;
        let release = Request::Release { claim: released, token: token.clone() };
        assert_eq!(execute(&mut data, now_us, &release), Reply::Done);
        assert_eq!(data.get(&key).map_or(0, |entry| entry.expires_ms - now_us / 1_000), rests_ms);
    }
}

#[test]
fn a_reader_waits_for_readers_whose_set_has_another_name() {
    let spec = ClaimSpec { names: vec![crate::node::key_of(0)], is_shared: true, ..ClaimSpec::default() };
    let claim = spec.claim().expect("a lock that can exist");
    let lock = |count| Request::grant(GrantMode::Lock, claim.clone(), TokenId { client: 0, count }.bytes(), 1_000);
    let renew = Request::grant(GrantMode::Renew, claim.clone(), TokenId { client: 1, count: 1 }.bytes(), 10);
    let wait = Request::Remaining { claim: claim.clone(), closes: false };

    for (own, other) in [(Dialect::Lua, Dialect::LuaInCluster), (Dialect::LuaInCluster, Dialect::Lua)] {
        let mut data = Keyspace::default();
        let mut ask = |dialect, request: &Request| execute_in(dialect, &mut data, 1_000_000, request);
        assert_eq!(ask(own, &lock(1)), Reply::Done);

        assert_eq!(ask(other, &lock(2)), Reply::Taken(0));
        assert_eq!(ask(other, &renew), Reply::Taken(0));
        assert_eq!(ask(other, &wait), Reply::Remaining(Remaining::Ms(1_000)));
        assert_eq!(ask(own, &wait), Reply::Remaining(Remaining::Absent));
        assert_eq!(ask(own, &lock(3)), Reply::Done);
    }
}
