//! A map whose entries expire. It holds the keys of a node, and also the nodes of a process.
//!
//! Such a map may still exist when the process ends. valgrind would then report a `HashMap` as "possibly lost", because
//! the only pointer to its table points into the middle. `BTreeMap` would add 40 kB to the library.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::hash::BuildHasher as _;
use std::mem;

use foldhash::fast::FixedState;

/// A map has at least this many buckets after its first entry.
const BUCKETS_MIN: usize = 4;

/// A value with its name.
#[derive(Debug)]
pub struct Entry<V> {
    /// The name.
    pub name: Vec<u8>,
    /// When the entry expires, in milliseconds.
    pub end_ms: i64,
    /// The value.
    pub value: V,
}

/// A hash table of entries, and a priority queue of their expiry times.
#[derive(Debug)]
pub struct Expiring<V> {
    buckets: Vec<Vec<Entry<V>>>,
    len: usize,
    /// The expiry time and name of every entry. Records of removed entries stay until they are due, or until the next
    /// rebuild.
    ends: BinaryHeap<Reverse<(i64, Vec<u8>)>>,
}

impl<V> Expiring<V> {
    /// Creates an empty map.
    #[must_use]
    pub const fn new() -> Expiring<V> {
        Expiring { buckets: Vec::new(), len: 0, ends: BinaryHeap::new() }
    }

    /// Finds an entry.
    #[must_use]
    pub fn get(&self, name: &[u8]) -> Option<&Entry<V>> {
        self.buckets.get(self.bucket_of(name))?.iter().find(|entry| entry.name == name)
    }

    /// All entries, in no particular order.
    pub fn entries(&self) -> impl Iterator<Item = &Entry<V>> {
        self.buckets.iter().flatten()
    }

    /// No entry expires before this time. `None`: the map is empty.
    #[must_use]
    pub fn next_end_ms(&self) -> Option<i64> {
        if self.len == 0 {
            return None;
        }
        self.ends.peek().map(|Reverse((end_ms, _))| *end_ms)
    }

    /// Adds or replaces an entry.
    pub fn insert(&mut self, name: &[u8], end_ms: i64, value: V) {
        self.remove(name);
        if self.ends.len() >= 2 * self.buckets.len() {
            self.rebuild();
        }
        self.add(Entry { name: name.to_vec(), end_ms, value });
    }

    /// Removes an entry, and returns it.
    pub fn remove(&mut self, name: &[u8]) -> Option<Entry<V>> {
        let index = self.bucket_of(name);
        let bucket = self.buckets.get_mut(index)?;
        let at = bucket.iter().position(|entry| entry.name == name)?;
        self.len -= 1;
        Some(bucket.swap_remove(at))
    }

    /// Removes one entry that has expired by `now_ms`, and returns it.
    pub fn pop_expired(&mut self, now_ms: i64) -> Option<Entry<V>> {
        while self.next_end_ms()? <= now_ms {
            let Reverse((_, name)) = self.ends.pop()?;
            if self.get(&name).is_some_and(|entry| entry.end_ms <= now_ms) {
                return self.remove(&name);
            }
        }
        None
    }

    /// Resizes the table for its entries, and drops the expiry records of removed entries. The cost is amortised,
    /// because the next rebuild is at least `len` insertions away.
    fn rebuild(&mut self) {
        let old = mem::take(self);
        self.buckets.resize_with(old.len + BUCKETS_MIN, Vec::new);
        for entry in old.buckets.into_iter().flatten() {
            self.add(entry);
        }
    }

    fn add(&mut self, entry: Entry<V>) {
        let index = self.bucket_of(&entry.name);
        self.ends.push(Reverse((entry.end_ms, entry.name.clone())));
        self.buckets[index].push(entry);
        self.len += 1;
    }

    fn bucket_of(&self, name: &[u8]) -> usize {
        hash(name) % self.buckets.len().max(1)
    }
}

impl<V> Default for Expiring<V> {
    fn default() -> Expiring<V> {
        Expiring::new()
    }
}

fn hash(name: &[u8]) -> usize {
    FixedState::default().hash_one(name) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_map_grows_with_its_entries_and_not_with_their_changes() {
        let mut map = Expiring::new();
        for number in 0..1_000_i64 {
            map.insert(&number.to_be_bytes(), 1_000 - number, number);
        }
        assert!(map.buckets.len() >= 500);

        let expired: Vec<i64> = std::iter::from_fn(|| map.pop_expired(998)).map(|entry| entry.value).collect();
        assert!(expired.into_iter().eq((2..1_000).rev()));
        for value in 0..10_000 {
            map.insert(b"again", i64::MAX, value);
        }
        assert!(map.ends.len() < 20 && map.buckets.len() < 10);
        assert_eq!((map.entries().count(), map.get(b"again").unwrap().value, map.next_end_ms()), (3, 9_999, Some(999)));
    }
}
