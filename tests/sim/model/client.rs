//! A client: the library's state machine, and the state of its single thread.

use std::hash::Hash;

use redlock::core::entropy::Entropy;
use redlock::core::machine::{Context, Machine};
use redlock::core::operation::{LeaseId, LeaseState, LockParams, LossNotice, OpId, Operation};
use redlock::core::request::Bytes;
use redlock::core::time::Now;

use super::fingerprint::fingerprint;
use super::scenario::{Act, Scenario, TTL_MS, WAIT_MS};
use crate::kinds::Wanted;
use crate::node::key_of;
use crate::rng::TokenId;

/// Tokens in order. The first client always gets the shortest pause, the second the longest.
#[derive(Debug, Clone, Hash)]
struct Tokens {
    client: u8,
    count: u8,
}

impl Entropy for Tokens {
    fn token(&mut self) -> Bytes {
        self.count += 1;
        TokenId { client: usize::from(self.client), count: usize::from(self.count) }.bytes()
    }

    fn up_to(&mut self, most: u64) -> u64 {
        if self.client == 0 { 0 } else { most }
    }
}

/// A lease held by a client.
#[derive(Debug, Clone, Hash)]
pub struct Claim {
    pub lease: LeaseId,
    pub token: TokenId,
    pub state: LeaseState,
    pub valid_until_ns: u64,
    /// Its owner has started to release it.
    pub is_let_go: bool,
    /// Number of nodes that have confirmed the extension or the release in progress.
    pub confirmations: usize,
}

impl Claim {
    /// Whether its owner may use it.
    pub fn is_valid(&self, now_ns: u64) -> bool {
        self.state == LeaseState::Held && !self.is_let_go && now_ns < self.valid_until_ns
    }
}

#[derive(Clone)]
pub struct Client {
    pub machine: Machine,
    tokens: Tokens,
    /// The remaining steps.
    pub script: &'static [Act],
    /// The operation in progress.
    pub pending: Option<(OpId, Act)>,
    /// The operations that the script does not wait for.
    pub asides: Vec<(OpId, Act)>,
    pub claim: Option<Claim>,
    /// The hash of all fields above.
    pub fingerprint: u128,
}

impl Client {
    pub fn new(client: usize, scenario: &Scenario) -> Client {
        Client {
            machine: Machine::new(scenario.config()),
            tokens: Tokens { client: client as u8, count: 0 },
            script: scenario.scripts[client],
            pending: None,
            asides: Vec::new(),
            claim: None,
            fingerprint: 0,
        }
    }

    pub fn context(&mut self, now_ns: u64) -> (&mut Machine, Context<'_>) {
        (&mut self.machine, Context { now: at(now_ns), entropy: &mut self.tokens })
    }

    pub fn note_fingerprint(&mut self) {
        let Client { machine, tokens, script, pending, asides, claim, fingerprint: _ } = self;
        self.fingerprint = fingerprint(&(machine, tokens, script.len(), pending, asides, claim));
    }

    /// The next step of the script.
    pub fn next_act(&self) -> Option<Act> {
        self.script.first().copied().filter(|_| self.pending.is_none())
    }

    /// Converts a step to an operation of the library.
    pub fn operation(&self, act: Act, wanted: Wanted, fence: bool) -> Operation {
        let lease = self.claim.as_ref().map(|claim| claim.lease).unwrap_or_default();
        match act {
            Act::LockAside => self.operation(Act::Lock, Wanted { names: 1 << self.script.len(), ..wanted }, fence),
            Act::Extend | Act::ExtendAside => Operation::Extend { lease, ttl_ms: TTL_MS },
            Act::Inspect => Operation::Inspect { key: key_of(0) },
            Act::Unlock => Operation::Unlock { lease },
            Act::Lock | Act::Retry | Act::Wait => Operation::Lock(LockParams {
                claim: wanted.claim(fence),
                ttl_ms: TTL_MS,
                wait_ms: Some(if act == Act::Wait { WAIT_MS } else { 0 }),
                retries: Some(u64::from(act == Act::Wait)),
                token: None,
                is_token_new: false,
                explain: false,
                auto_extend: false,
                max_hold_ms: None,
                notice: LossNotice::Never,
                fence,
            }),
        }
    }
}

/// The clocks of all clients are correct.
pub fn at(now_ns: u64) -> Now {
    Now { mono_ns: now_ns, lease_ns: now_ns }
}
