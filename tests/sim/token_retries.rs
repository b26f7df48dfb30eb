//! The retry of a failed release by token reports what the earlier requests have done.

use redlock::core::operation::Completion;
use redlock::core::quorum::NodeSet;
use redlock::core::report::{Failure, Status};
use redlock::core::time::NS_PER_MS;

use crate::client::{Asked, Pending};
use crate::rng::TokenId;
use crate::trace::named;
use crate::world::World;

const RETRY: &str = "a retried release reports no false loss";
/// For how long a client certainly remembers a release, whatever the drift of its clock.
const MEMORY_NS: u64 = 100_000 * NS_PER_MS;

/// One client's releases by one token.
pub struct TokenCalls {
    token: TokenId,
    /// When the first call began.
    since_ns: u64,
    /// The nodes that have told the client of a deletion since then.
    deleted: NodeSet,
    /// A call has ended without a definite result.
    has_failed: bool,
    /// A call has reported success or a loss.
    is_decided: bool,
}

impl World {
    pub fn note_token_call(&mut self, client: usize, token: TokenId) {
        if self.token_calls(client, token).is_none() {
            let calls =
                TokenCalls { token, since_ns: self.now, deleted: NodeSet::EMPTY, has_failed: false, is_decided: false };
            self.clients[client].token_calls.push(calls);
        }
    }

    pub fn note_deletion_heard(&mut self, client: usize, node: usize, token: TokenId) {
        if let Some(calls) = self.token_calls(client, token) {
            calls.deleted.insert(node);
        }
    }

    /// Since when deletions count for a release by token. Only a retry may count those from before its own start.
    pub fn release_begun_ns(&mut self, client: usize, pending: &Pending, token: TokenId) -> u64 {
        match self.token_calls(client, token) {
            Some(calls) if calls.has_failed => calls.since_ns,
            _ => pending.submitted_ns,
        }
    }

    pub fn check_token_retry(&mut self, client: usize, pending: &Pending, result: &Result<Completion, Failure>) {
        let Asked::UnlockToken { token } = pending.asked else { return };
        let now = self.now;
        let quorum = self.quorum();
        let Some(calls) = self.token_calls(client, token) else { return };

        let is_retry = calls.has_failed && !calls.is_decided && now < calls.since_ns + MEMORY_NS;
        let must_succeed = is_retry && calls.deleted.len() >= quorum;
        let is_lost = result.as_ref().is_err_and(|failure| failure.status == Status::Lost);
        if result.is_ok() || is_lost {
            calls.is_decided = true;
        } else {
            calls.has_failed = true;
        }

        if must_succeed && is_lost && self.are_deletions_by_token(client, token) {
            self.fail(RETRY, format!("c{client} has released {}, and reports it as lost", named(token)));
        }
    }

    /// Whether each deletion that the client has heard of answers a release by token of one and the same lock.
    fn are_deletions_by_token(&mut self, client: usize, token: TokenId) -> bool {
        let owner = &mut self.clients[token.client];
        let fate = *owner.fate(token);
        let Some(claim) = owner.claims.iter().find(|claim| claim.token == token) else { return false };
        let has_released_lease = token.client == client && claim.is_let_go;
        // With confirmations, the machine may not have seen an answer yet.
        !(has_released_lease || fate.is_chosen || fate.is_ambiguous || self.knobs.confirms)
    }

    fn token_calls(&mut self, client: usize, token: TokenId) -> Option<&mut TokenCalls> {
        self.clients[client].token_calls.iter_mut().find(|calls| calls.token == token)
    }
}
