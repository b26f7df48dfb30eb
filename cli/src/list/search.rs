//! Searches one node for keys that belong to locks. Such keys share the database with the application's own, and only
//! their values tell them apart (docs/wire.md).

use std::collections::BTreeSet;

use redlock::core::claim::{RESTING, SHARED};
use redlock::core::label::label_of;
use redlock::core::request::HOLDER_BYTES;
use redlock::redis::{claim::MARK, queue};

use crate::probe::{Answer, Probe, SCAN_COUNT, code, literal_pattern};

/// Follows the lock's key in the names of a semaphore's further permits.
const PERMIT: &[u8] = b":redlock-queue:slot-";

/// What the search has found on all nodes so far.
#[derive(Default)]
pub struct Candidates {
    /// The names that may be locked, without the prefix.
    pub names: BTreeSet<Vec<u8>>,
    /// The owner tokens that were stored in this library's own format. Their callers may have chosen them.
    marked_tokens: BTreeSet<Vec<u8>>,
    /// A node has more keys than were examined.
    pub is_cut: bool,
}

impl Candidates {
    /// Examines about `keys_max` keys of a node.
    pub fn search(&mut self, probe: &mut Probe, prefix: &str, keys_max: u64) -> Answer<()> {
        // In a cluster, the key of a permit may begin with a brace.
        let pattern = format!("*{}*", literal_pattern(prefix));
        let last_byte = (HOLDER_BYTES + MARK.len() - 1).to_string();
        let mut cursor = 0;
        for _ in 0..keys_max.div_ceil(SCAN_COUNT) {
            let (next, keys) = probe.scan(cursor, &pattern)?;
            let reads: Vec<_> = keys.iter().map(|key| [b"GETRANGE", &key[..], b"0", last_byte.as_bytes()]).collect();
            for (key, value) in keys.iter().zip(probe.ask_all::<Vec<u8>, 4>(&reads)?) {
                match value {
                    Ok(value) => self.examine(key, &value, prefix.as_bytes()),
                    // The application has just replaced this key, or it belongs to another user.
                    Err(error) if code(&error) == "WRONGTYPE" || error.contains("permissions to access") => {}
                    Err(error) => return Err(error),
                }
            }
            if next == 0 {
                return Ok(());
            }
            cursor = next;
        }
        self.is_cut = true;
        Ok(())
    }

    /// Whether this value of a key is that of a lock.
    pub fn is_token(&self, value: &[u8]) -> bool {
        is_generated(value) || [SHARED, RESTING].contains(&value) || self.marked_tokens.contains(value)
    }

    fn examine(&mut self, key: &[u8], value: &[u8], prefix: &[u8]) {
        let marked = before(value, MARK);
        self.marked_tokens.extend(marked.map(<[u8]>::to_vec));
        if marked.is_some() || self.is_token(value) {
            let semaphore = before(key, PERMIT).map(|lock| lock.strip_suffix(queue::SUFFIX).unwrap_or(lock));
            let locks = [Some(semaphore.unwrap_or(key)), semaphore.and_then(without_braces)].into_iter().flatten();
            self.names.extend(locks.filter_map(|lock| Some(lock.strip_prefix(prefix)?.to_vec())));
        }
    }
}

/// Returns `x` for `{x}`.
pub fn without_braces(key: &[u8]) -> Option<&[u8]> {
    key.strip_prefix(b"{")?.strip_suffix(b"}")
}

fn before<'a>(bytes: &'a [u8], part: &[u8]) -> Option<&'a [u8]> {
    bytes.windows(part.len()).position(|window| window == part).map(|start| &bytes[..start])
}

/// Whether the library may have generated this token: a version 4 UUID without dashes, perhaps followed by a label.
fn is_generated(token: &[u8]) -> bool {
    let Some((digits, rest)) = token.split_at_checked(32) else { return false };
    digits.iter().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'))
        && digits[12] == b'4'
        && b"89ab".contains(&digits[16])
        && (rest.is_empty() || label_of(token).is_some())
}
