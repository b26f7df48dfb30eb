//! A map whose entries expire. It holds the keys of a node, and also the nodes of a process.
//!
//! It uses B-trees because they may still exist when the process ends. valgrind reports a hash table as "possibly
//! lost", because the only pointer to it points into its middle.

use std::collections::{BTreeMap, BTreeSet};

/// Values by name, each with the time at which it expires, in milliseconds.
#[derive(Debug)]
pub struct Expiring<V> {
    entries: BTreeMap<Vec<u8>, (i64, V)>,
    by_end: BTreeSet<(i64, Vec<u8>)>,
}

impl<V> Expiring<V> {
    /// Creates an empty map.
    #[must_use]
    pub const fn new() -> Expiring<V> {
        Expiring { entries: BTreeMap::new(), by_end: BTreeSet::new() }
    }

    /// Returns an entry's end and value.
    #[must_use]
    #[inline(never)]
    pub fn get(&self, name: &[u8]) -> Option<&(i64, V)> {
        self.entries.get(name)
    }

    /// All entries, in the order of their names.
    pub fn entries(&self) -> impl Iterator<Item = (&Vec<u8>, &(i64, V))> {
        self.entries.iter()
    }

    /// When the last entry expires. `None`: the map is empty.
    #[must_use]
    pub fn last_end_ms(&self) -> Option<i64> {
        self.by_end.last().map(|(end_ms, _)| *end_ms)
    }

    /// Adds or replaces an entry.
    pub fn insert(&mut self, name: &[u8], end_ms: i64, value: V) {
        self.remove(name);
        self.by_end.insert((end_ms, name.to_vec()));
        self.entries.insert(name.to_vec(), (end_ms, value));
    }

    /// Removes an entry, and returns its value.
    #[inline(never)]
    pub fn remove(&mut self, name: &[u8]) -> Option<V> {
        let (name, (end_ms, value)) = self.entries.remove_entry(name)?;
        self.by_end.remove(&(end_ms, name));
        Some(value)
    }

    /// Removes one entry that has expired by `now_ms`, and returns its name.
    pub fn pop_expired(&mut self, now_ms: i64) -> Option<Vec<u8>> {
        let name = self.by_end.first().filter(|(end_ms, _)| *end_ms <= now_ms)?.1.clone();
        self.remove(&name).map(|_| name)
    }
}

impl<V> Default for Expiring<V> {
    fn default() -> Expiring<V> {
        Expiring::new()
    }
}
