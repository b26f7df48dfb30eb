//! Reads the keys of one node, a bounded number at a time.

use std::collections::BTreeMap;
use std::time::Instant;

use redis::Value;

use super::keys::{Key, VALUE_BYTES, token_in};
use crate::probe::{Answer, Probe, code};

/// How many keys a node examines for one SCAN.
const PAGE_KEYS: u64 = 1_000;
/// The values of several pages are read together, which saves round trips. These are the limits of such a batch.
const BATCH_KEYS: usize = 10_000;
const BATCH_BYTES: usize = 1 << 20;

/// The beginnings of the values, by key.
pub type Values = BTreeMap<Vec<u8>, Vec<u8>>;

/// When a scan stops.
#[derive(Clone, Copy)]
pub struct Budget {
    /// About how many keys each node examines, including the application's.
    pub keys: u64,
    pub until: Option<Instant>,
}

/// A connection to a node, and how far its keys have been scanned.
pub struct Scanner {
    pub probe: Probe,
    cursor: u64,
    page_keys: u64,
    /// The server has not refused `CLIENT NO-TOUCH`, which exists since Redis 7.2.
    has_no_touch: bool,
}

impl Scanner {
    pub fn new(probe: Probe) -> Scanner {
        Scanner { probe, cursor: 0, page_keys: PAGE_KEYS, has_no_touch: true }
    }

    /// Continues the scan. Returns the keys of holders and waiters, and whether this call has examined all keys.
    pub fn scan(&mut self, prefix: &[u8], budget: Budget) -> Answer<(Vec<Vec<u8>>, bool)> {
        // The further keys of a lock may begin with a brace.
        let pattern = format!("*{}*", literal_pattern(&String::from_utf8_lossy(prefix)));
        let (is_from_start, mut keys_left) = (self.cursor == 0, budget.keys);
        let (mut found, mut batch) = (Vec::new(), Vec::new());
        while keys_left > 0 {
            for key in self.next_page(&pattern)? {
                match Key::parse(&key, prefix) {
                    Some(Key { is_waiter: true, .. }) => found.push(key),
                    Some(_) => batch.push(key),
                    None => {}
                }
            }
            let is_over = self.cursor == 0 || budget.until.is_some_and(|until| until <= Instant::now());
            keys_left = if is_over { 0 } else { keys_left.saturating_sub(self.page_keys) };
            if keys_left == 0 || batch.len() >= BATCH_KEYS || batch.iter().map(Vec::len).sum::<usize>() >= BATCH_BYTES {
                let values = self.read(&std::mem::take(&mut batch))?;
                found.extend(values.into_iter().filter_map(|(key, value)| token_in(&value).map(|_| key)));
            }
        }
        Ok((found, is_from_start && self.cursor == 0 && budget.keys > 0))
    }

    fn next_page(&mut self, pattern: &str) -> Answer<Vec<Vec<u8>>> {
        loop {
            let (cursor, count) = (self.cursor.to_string(), self.page_keys.to_string());
            match self.probe.ask(&["SCAN", &cursor, "MATCH", pattern, "COUNT", &count, "TYPE", "string"]) {
                Ok((next, keys)) => {
                    self.cursor = next;
                    return Ok(keys);
                }
                // The names do not fit into one reply.
                Err(error) if error.starts_with("a frame ") && self.page_keys > 1 => self.page_keys /= 10,
                Err(error) if error.starts_with("closed ") => {
                    return Err(format!("{error} after SCAN, which many proxies lack"));
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Reads those keys that expire, as all keys of locks do. Unlike a value, an expiry can be read on every server
    /// without resetting the key's idle time, on which eviction depends.
    pub fn read(&mut self, keys: &[Vec<u8>]) -> Answer<Values> {
        let (mut values, last_byte) = (Values::new(), (VALUE_BYTES - 1).to_string());
        for batch in keys.chunks(2 * BATCH_KEYS) {
            // The probe may have connected again since the last batch.
            self.has_no_touch = self.has_no_touch && self.probe.ask::<Value>(&["CLIENT", "NO-TOUCH", "ON"]).is_ok();
            let expiries: Vec<_> = batch.iter().map(|key| [b"PTTL", &key[..]]).collect();
            let mut reads = Vec::new();
            for (key, left_ms) in batch.iter().zip(self.probe.ask_all::<i64, 2>(&expiries)?) {
                if if_readable(left_ms)?.is_some_and(|left_ms| left_ms >= 0) {
                    reads.push([b"GETRANGE", &key[..], b"0", last_byte.as_bytes()]);
                }
            }
            for ([_, key, ..], value) in reads.iter().zip(self.probe.ask_all::<Vec<u8>, 4>(&reads)?) {
                values.extend(if_readable(value)?.filter(|value| !value.is_empty()).map(|value| (key.to_vec(), value)));
            }
        }
        Ok(values)
    }
}

/// Returns `None` for a key that has just been replaced or has left the server, or that belongs to another user.
fn if_readable<T>(answer: Answer<T>) -> Answer<Option<T>> {
    match answer {
        Err(error) if matches!(code(&error), "WRONGTYPE" | "ASK") || error.contains("permissions to access") => {
            Ok(None)
        }
        answer => answer.map(Some),
    }
}

/// Returns a glob pattern that matches only this text.
fn literal_pattern(text: &str) -> String {
    text.chars().flat_map(|c| if "*?[]\\^".contains(c) { vec!['\\', c] } else { vec![c] }).collect()
}
