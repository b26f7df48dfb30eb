//! The releases and extensions for which a caller gives a token instead of a lease.

use crate::core::operation::OpId;
use crate::core::state::token_releases::TokenReleases;

/// What a machine remembers about releases and extensions by token.
#[derive(Debug, Clone, Default)]
pub struct TokenCalls {
    pub releases: TokenReleases,
    /// The extensions in progress. Entries of those that have ended are removed lazily.
    pub extensions: Vec<OpId>,
    /// Whether the program has ever detached a held lease, or extended or released a lock by its token. It may then
    /// hold locks for which this handle has no lease.
    pub are_used: bool,
}
