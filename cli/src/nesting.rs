//! Recognises the locks of the `redlock run` commands that this process runs under.

use std::env;

use redlock::engine::Inspection;

/// The variable with the owner token of the innermost `redlock run`.
pub const TOKEN: &str = "REDLOCK_TOKEN";
/// The variable with the owner tokens of the outer `redlock run` commands. The tokens contain no spaces.
pub const OUTER_TOKENS: &str = "REDLOCK_OUTER_TOKENS";

/// The owner tokens of all enclosing commands, the outermost first.
pub fn tokens() -> Vec<String> {
    let lists = [OUTER_TOKENS, TOKEN].map(|name| env::var(name).unwrap_or_default());
    lists.iter().flat_map(|list| list.split_whitespace()).map(str::to_owned).collect()
}

/// Whether enclosing commands hold all `limit` permits of this lock, so that no other client can make it available.
pub fn holds_all(seen: &Inspection, limit: u64) -> bool {
    let tokens = tokens();
    let own = seen.holders.iter().filter(|holder| tokens.iter().any(|token| *token.as_bytes() == *holder.token));
    own.count() as u64 >= limit.max(1)
}
