//! All kinds of locks at random on the same names of one server. A schedule in `knobs.rs` has only one kind besides plain
//! locks.

use keyspace::Keyspace;
use redlock::core::claim::{Claim, ClaimSpec};
use redlock::core::request::{Bytes, GrantMode, Reply, Request};
use redlock::core::time::NS_PER_MS;

use crate::rng::{Rng, TokenId};
use crate::server::execute;

#[derive(Debug, Clone)]
struct Holder {
    claim: Claim,
    token: Bytes,
    since_ms: u64,
    until_ms: u64,
    /// Somebody has deleted one of its keys.
    is_robbed: bool,
}

impl Holder {
    fn claim_at(&self, now_ms: u64) -> Claim {
        self.claim.clone().after_ns((now_ms - self.since_ms) * NS_PER_MS)
    }

    fn excludes(&self, claim: &Claim) -> bool {
        !self.is_robbed && self.claim.overlaps(claim) && self.claim.excludes(claim)
    }
}

struct Server {
    rng: Rng,
    data: Keyspace,
    now_ms: u64,
    holders: Vec<Holder>,
    /// Names that nobody may have until then, because a lock with a minimum was released.
    rests: Vec<(Claim, u64)>,
    /// What has happened.
    story: String,
}

impl Server {
    fn ask(&mut self, request: Request) -> Reply {
        let reply = execute(&mut self.data, self.now_ms * 1_000, &request);
        self.story += &format!("{}: {request:?}: {reply:?}\n", self.now_ms);
        reply
    }

    fn any_claim(&mut self) -> Claim {
        let rng = &mut self.rng;
        let names = rng.pick(&["a", "b", "ab", "abc"]).bytes().map(|name| Bytes::from(&[name][..]));
        let names: Vec<Bytes> = names.collect();
        let is_shared = rng.one_in(3);
        let limit = (names.len() == 1 && !is_shared && rng.one_in(2)).then(|| rng.between(2, 3));
        let min_hold_ms = if !is_shared && rng.one_in(4) { rng.between(1, 600) } else { 0 };
        let claim =
            ClaimSpec { names, is_shared, limit, min_hold_ms, ..ClaimSpec::default() }.claim().expect("possible");
        claim.with_permit(rng.below(limit.unwrap_or(1)) as u8)
    }

    /// Locks something. Whoever is refused must have a rival, unless keys were deleted.
    fn lock(&mut self, number: usize, loses_keys: bool) {
        let claim = self.any_claim();
        let token = TokenId { client: 1, count: number }.bytes();
        let ttl_ms = self.rng.between(50, 800).max(claim.min_hold_ms());
        let is_granted = self.ask(Request::grant(GrantMode::Lock, claim.clone(), token.clone(), ttl_ms)) == Reply::Done;
        let rests = |(rest, _): &(Claim, u64)| rest.overlaps(&claim) && rest.permit() == claim.permit();
        let has_rival = self.holders.iter().any(|other| other.excludes(&claim)) || self.rests.iter().any(rests);
        assert!(is_granted != has_rival || !is_granted && loses_keys, "{}", self.story);
        if is_granted {
            let (since_ms, until_ms) = (self.now_ms, self.now_ms + ttl_ms);
            self.holders.push(Holder { claim, token, since_ms, until_ms, is_robbed: false });
        }
    }

    /// Extends a lock, or sets it again. This fails only if a key was deleted, and never succeeds beside another holder.
    fn extend(&mut self, at: usize) {
        let (ttl_ms, renews) = (self.rng.between(50, 800), self.rng.one_in(2));
        let holder = self.holders[at].clone();
        let claim = if renews { holder.claim_at(self.now_ms) } else { holder.claim.clone() };
        let is_extended = self.ask(Request::grant(
            if renews { GrantMode::Renew } else { GrantMode::Extend },
            claim,
            holder.token.clone(),
            ttl_ms,
        )) == Reply::Done;
        let is_rival = |other: &Holder| other.token != holder.token && other.excludes(&holder.claim);
        let has_rival = self.holders.iter().any(is_rival);
        assert!(if is_extended { !has_rival } else { holder.is_robbed }, "{}", self.story);
        if is_extended {
            self.holders[at].until_ms = holder.until_ms.max(self.now_ms + ttl_ms);
        }
    }

    fn release(&mut self, at: usize) {
        let holder = self.holders.swap_remove(at);
        let mut claim = holder.claim_at(self.now_ms);
        if claim.min_hold_ms() > 0 && !holder.is_robbed {
            self.rests.push((claim.clone(), self.now_ms + claim.min_hold_ms()));
        }
        if claim.plain().is_none() && !holder.is_robbed && self.rng.one_in(2) {
            claim = self.found(&claim, &holder.token);
        }
        let reply = self.ask(Request::Release { claim, token: holder.token });
        assert!(reply == Reply::Done || holder.is_robbed, "{}", self.story);
    }

    /// What another process finds out, which knows only one of the names and the token.
    fn found(&mut self, claim: &Claim, token: &Bytes) -> Claim {
        let name = claim.names().nth(self.rng.index(claim.names().count())).expect("a name").clone();
        let reply = self.ask(Request::Names { claim: name.into(), token: token.clone() });
        let Reply::Names(known) = reply else { panic!("it has nothing\n{}", self.story) };
        let found = Claim::known(known.names.clone(), known.how).expect("a name");
        assert!(found.names().eq(claim.names()) && found.permit() == claim.permit(), "{}", self.story);
        found
    }

    fn lose_a_key(&mut self) {
        let keys: Vec<Bytes> = self.data.entries().map(|(key, _)| key.clone()).collect();
        if !keys.is_empty() {
            let key = &keys[self.rng.index(keys.len())];
            self.data.remove(key);
            self.story += &format!("{}: {} is gone\n", self.now_ms, key.escape_ascii());
            // The keys beside a name begin with it.
            let is_hit = |claim: &Claim| claim.names().any(|name| key.starts_with(name));
            self.holders.iter_mut().for_each(|holder| holder.is_robbed |= is_hit(&holder.claim));
            self.rests.retain(|(claim, _)| !is_hit(claim));
        }
    }
}

fn play(seed: u64, loses_keys: bool) {
    let (data, story) = (Keyspace::default(), format!("seed {seed}\n"));
    let (holders, rests) = (Vec::new(), Vec::new());
    let mut server = Server { rng: Rng::new(seed), data, now_ms: 1_000_000, holders, rests, story };
    for number in 0..60 {
        server.now_ms += server.rng.between(0, 120);
        // At the end of a lock, either answer is right.
        while server.holders.iter().any(|holder| holder.until_ms.abs_diff(server.now_ms) <= 2) {
            server.now_ms += 5;
        }
        let now_ms = server.now_ms;
        server.holders.retain(|holder| holder.until_ms > now_ms);
        server.rests.retain(|(_, until_ms)| *until_ms > now_ms);
        let holder = server.rng.index(server.holders.len().max(1));
        match server.rng.below(6) {
            0 if loses_keys => server.lose_a_key(),
            1 | 2 if !server.holders.is_empty() => server.extend(holder),
            3 if !server.holders.is_empty() => server.release(holder),
            _ => server.lock(number, loses_keys),
        }
    }
}

#[test]
fn no_kind_of_lock_breaks_another_one_with_the_same_name() {
    (0..300).for_each(|seed| play(seed, false));
}

#[test]
fn whoever_has_lost_a_key_does_not_get_it_back_beside_the_next_holder() {
    (0..300).for_each(|seed| play(seed, true));
}
