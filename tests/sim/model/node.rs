//! One Redis master.

use keyspace::Keyspace;
use redlock::core::request::{Bytes, Reply, Request, ServerInfo};
use redlock::core::time::NS_PER_MS;

use crate::node::{key_of, locks_in};
use crate::rng::TokenId;
use crate::server;

/// The clocks at the start: more than any uptime.
pub const BEGIN_NS: u64 = 1_000_000_000 * NS_PER_MS;

/// The servers' `TIME` at the start, in milliseconds.
const EPOCH_MS: u64 = 1_700_000_000_000;
const US_PER_MS: u64 = 1_000;

/// A lock, or one name of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Key {
    pub resource: u8,
    pub token: TokenId,
    pub expires_ns: u64,
}

#[derive(Debug, Clone, Hash)]
pub struct Node {
    data: Keyspace,
    starts: u8,
    started_ns: u64,
}

impl Node {
    /// Creates a node that has been running for a day.
    pub fn new() -> Node {
        Node { data: Keyspace::default(), starts: 0, started_ns: BEGIN_NS - 86_400_000 * NS_PER_MS }
    }

    /// The process ends, and a new one starts without data.
    pub fn restart(&mut self, now_ns: u64) {
        *self = Node { data: Keyspace::default(), starts: self.starts + 1, started_ns: now_ns };
    }

    pub fn info(&self, node: usize, now_ns: u64, can_track: bool) -> ServerInfo {
        ServerInfo {
            run_id: format!("{node}.{}", self.starts),
            uptime_s: (now_ns - self.started_ns) / (1_000 * NS_PER_MS),
            time_us: clock_ms(now_ns) * US_PER_MS,
            can_track,
            ..ServerInfo::default()
        }
    }

    /// A client that takes no part in the run has the first resource.
    pub fn plant_holder(&mut self) {
        self.data.put(&key_of(0), b"somebody else's", clock_ms(BEGIN_NS) + 86_400_000);
        self.data.take_changed();
    }

    pub fn keys(&self) -> impl Iterator<Item = Key> {
        locks_in(&self.data).map(|(resource, token, _, until_ms)| Key { resource, token, expires_ns: when(until_ms) })
    }

    /// Until when it has this resource for the token; 0: it has not.
    pub fn holds_until(&self, resource: u8, token: TokenId) -> u64 {
        let key = self.keys().find(|key| (key.resource, key.token) == (resource, token));
        key.map_or(0, |key| key.expires_ns)
    }

    /// Removes what has expired. Returns the keys that were written or have expired since the last call.
    pub fn news(&mut self, now_ns: u64) -> Vec<Bytes> {
        self.data.expire(clock_ms(now_ns));
        self.data.take_changed()
    }

    /// Executes a command. Returns the reply, and the keys that it has read.
    pub fn execute(&mut self, now_ns: u64, request: &Request) -> (Reply, Vec<Bytes>) {
        if let Request::Confirm { replicas, .. } = *request {
            return (Reply::Count(replicas), Vec::new());
        }
        // Commands use a cached time, which may be a millisecond old.
        let reply = server::execute(&mut self.data, (clock_ms(now_ns) - 1) * US_PER_MS, request);
        (reply, self.data.take_read())
    }
}

/// The clocks of all servers are 1 % fast, so that keys expire as early as possible.
fn clock_ms(now_ns: u64) -> u64 {
    EPOCH_MS + (now_ns - BEGIN_NS) * 101 / (100 * NS_PER_MS)
}

/// The first moment at which the clocks show this time.
fn when(clock_ms: u64) -> u64 {
    BEGIN_NS + ((clock_ms - EPOCH_MS) * 100 * NS_PER_MS).div_ceil(101)
}
