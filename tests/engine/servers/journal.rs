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
    /// A master has set or extended a key with this token, or has got it with its promotion.
    Write { key: Bytes, token: Bytes },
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

    /// Notes the present holders of those keys that have any.
    pub(super) fn note_writes(&mut self, server: usize, keys: &[Bytes]) {
        if self.journal.is_none() || self.nodes[server].is_replica() {
            return;
        }
        for key in keys {
            for token in tokens(key, self.nodes[server].data.get(key)) {
                self.note(server, Fact::Write { key: Bytes::clone(key), token });
            }
        }
    }

    /// Notes the holders in an entry that a replica receives.
    pub(super) fn note_copy(&mut self, replica: usize, key: &[u8], entry: Option<&Entry>) {
        for token in tokens(key, entry) {
            self.note(replica, Fact::Copy { token });
        }
    }
}

/// The owner tokens in the key of a lock, of a permit or of readers, as `docs/wire.md` describes them. Names and labels
/// must have no colon.
fn tokens(key: &[u8], entry: Option<&Entry>) -> Vec<Bytes> {
    let kind = key.iter().rposition(|&byte| byte == b':').map(|colon| &key[colon + 1..]);
    let token = |value: &Bytes| Bytes::from(value.split(|&byte| byte == b':').next().unwrap_or_default());
    match entry.map(|entry| &entry.value) {
        Some(Value::Text(value)) if kind.is_none_or(|kind| kind.starts_with(b"slot-")) => vec![token(value)],
        Some(Value::Scores(readers)) if kind == Some(b"readers-and-ends") => {
            readers.iter().map(|(_, reader)| token(reader)).collect()
        }
        _ => Vec::new(),
    }
}
