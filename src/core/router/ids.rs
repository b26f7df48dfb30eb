//! Ids that stay the same when an operation or a lease moves to the machine of another master. Threads and leases keep
//! these ids across moves, so an id cannot contain the master's number.

use std::collections::{BTreeSet, HashMap};

use foldhash::fast::RandomState;
use slotmap::{Key, KeyData, SecondaryMap, SlotMap};

use super::calls::{LinkId, Recast, cast_id};
use crate::core::slot::HashSlot;

/// The master and the hash slot to which an operation or a lease currently belongs.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Location<Local> {
    pub(super) master: LinkId,
    /// The id of the operation or lease within the machine of `master`.
    pub(super) local: Local,
    /// The hash slot of the lock's key. `None` for an operation without a lock, such as waiting for a connection.
    pub(super) slot: Option<HashSlot>,
}

/// Maps the router's ids to those of the machines, and back.
#[derive(Debug, Clone)]
pub(super) struct Ids<Local: Recast> {
    allocated: SlotMap<Local::Other, ()>,
    /// Ids up to this index were given out before the handle knew of several masters. They stay valid, and the engine's
    /// tables may still have entries for them.
    offset: u64,
    locations: SecondaryMap<Local::Other, Location<Local>>,
    router_ids: HashMap<(LinkId, Local), Local::Other, RandomState>,
    /// Finds a slot's ids without scanning all of them.
    by_slot: BTreeSet<(HashSlot, Local::Other)>,
}

impl<Local: Recast> Ids<Local> {
    /// Creates the table with the `existing` ids of the first master's machine, which keep their values. That machine
    /// has never used an id with an index above `largest_index`.
    pub(super) fn new(largest_index: usize, existing: impl Iterator<Item = (Local, Option<HashSlot>)>) -> Ids<Local> {
        let mut ids = Ids {
            allocated: SlotMap::with_key(),
            offset: largest_index as u64,
            locations: SecondaryMap::new(),
            router_ids: HashMap::default(),
            by_slot: BTreeSet::new(),
        };
        for (local, slot) in existing {
            ids.insert(cast_id(local), Location { master: 0, local, slot });
        }
        ids
    }

    fn insert(&mut self, id: Local::Other, location: Location<Local>) {
        self.locations.insert(id, location);
        self.router_ids.insert((location.master, location.local), id);
        if let Some(slot) = location.slot {
            self.by_slot.insert((slot, id));
        }
    }

    /// Returns a new router id for an operation or a lease that a machine has created.
    pub(super) fn allocate(&mut self, location: Location<Local>) -> Local::Other {
        let key = self.allocated.insert(());
        let id = KeyData::from_ffi(key.data().as_ffi() + self.offset).into();
        self.insert(id, location);
        id
    }

    /// Looks up a router id. For an unknown id, the result has a null local id, which every machine treats as unknown.
    pub(super) fn location(&self, id: Local::Other) -> Location<Local> {
        self.locations.get(id).copied().unwrap_or_default()
    }

    pub(super) fn router_id(&self, master: LinkId, local: Local) -> Option<Local::Other> {
        self.router_ids.get(&(master, local)).copied()
    }

    /// The ids in the machine of `master` that belong to one of `slots`.
    pub(super) fn local_ids_in_slots(&self, master: LinkId, slots: &[HashSlot]) -> Vec<Local> {
        let least = KeyData::from_ffi(0).into();
        let in_slot = |&slot| self.by_slot.range((slot, least)..).take_while(move |(its, _)| *its == slot);
        let locations = slots.iter().flat_map(in_slot).map(|&(_, id)| self.location(id));
        locations.filter(|location| location.master == master).map(|location| location.local).collect()
    }

    /// Records that operations or leases have moved to the machine of `to`. `renamed` has the old and the new local id
    /// of each.
    pub(super) fn relocate(&mut self, from: LinkId, to: LinkId, renamed: Vec<(Local, Local)>) {
        for (old, new) in renamed {
            if let Some(id) = self.router_ids.remove(&(from, old)) {
                self.insert(id, Location { master: to, local: new, ..self.location(id) });
            }
        }
    }

    /// Forgets an id, and returns its slot.
    pub(super) fn remove(&mut self, id: Local::Other) -> Option<HashSlot> {
        let Location { master, local, slot } = self.locations.remove(id)?;
        self.router_ids.remove(&(master, local));

        // The lower 32 bits of a slotmap key are its index. Ids up to `offset` were not allocated here.
        if id.data().as_ffi() & u64::from(u32::MAX) > self.offset {
            self.allocated.remove(KeyData::from_ffi(id.data().as_ffi() - self.offset).into());
        }
        self.by_slot.remove(&(slot?, id));
        slot
    }

    pub(super) fn len(&self) -> usize {
        self.locations.len().max(self.by_slot.len()).max(self.router_ids.len())
    }
}
