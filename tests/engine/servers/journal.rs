//! What has really happened on the servers, so that a test can tell why a lock had two holders.

use std::virtual_time;

use keyspace::{Bytes, Entry, Value};

use super::{Network, with};

#[derive(Debug)]
pub struct Note {
    pub at_ns: u64,
    pub server: usize,
    pub fact: Fact,
}

#[derive(Debug)]
pub enum Fact {
    /// A master has set or extended the key of a lock, or has got it with its promotion. Without a token, the key is gone.
    Write { key: Bytes, token: Option<Bytes> },
    /// A replica has received a key with this token. The note can be late, but precedes the replica's confirmation.
    Copy { token: Bytes },
    /// The server has replaced this master.
    Promotion { old: usize },
    /// The server no longer replicates this master.
    Departure { old: usize },
    /// A Sentinel has announced a new master.
    Announcement,
    /// The server has started without its keys.
    LossOfData,
}

/// Keeps a journal from now on.
pub fn begin() {
    with(|network| network.journal = Some(Vec::new()));
}

/// Ends the journal, and returns it in the order of time.
#[must_use]
pub fn end() -> Vec<Note> {
    with(|network| network.journal.take()).expect("a journal")
}

impl Network {
    pub(super) fn note(&mut self, server: usize, fact: Fact) {
        if let Some(journal) = &mut self.journal {
            journal.push(Note { at_ns: virtual_time::now_ns(), server, fact });
        }
    }

    /// Notes the present values of those keys that are locks. The library's other keys have a colon in their names.
    pub(super) fn note_writes(&mut self, server: usize, keys: &[Bytes]) {
        if self.journal.is_none() || self.nodes[server].is_replica() {
            return;
        }
        for key in keys.iter().filter(|key| !key.contains(&b':')) {
            let token = self.nodes[server].data.get(key).and_then(|entry| match &entry.value {
                Value::Text(token) => Some(Bytes::clone(token)),
                Value::Scores(_) => None,
            });
            self.note(server, Fact::Write { key: Bytes::clone(key), token });
        }
    }

    /// Notes that a replica receives this entry, if it can be that of a lock.
    pub(super) fn note_copy(&mut self, replica: usize, entry: Option<&Entry>) {
        if let Some(Entry { value: Value::Text(token), .. }) = entry {
            self.note(replica, Fact::Copy { token: Bytes::clone(token) });
        }
    }
}
