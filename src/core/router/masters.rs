//! Basic operations on masters and slots, for `assignment.rs`, the engine and tests. Before [`Router::begin_routing`],
//! the only machine has all slots, and these operations have no effect.

use super::calls::LinkId;
use super::cluster::{Cluster, PAUSED};
use super::{Machines, Router};
use crate::core::config::Config;
use crate::core::machine::{Context, Machine};
use crate::core::slot::{self, HashSlot};

impl Router {
    /// Begins to route by hash slot. The handle must have one node, which becomes the first master, with all slots.
    pub fn begin_routing(&mut self, cx: &mut Context<'_>) {
        if let Machines::One(only) = &mut self.0 {
            let first = std::mem::replace(only, Machine::new(Config::new(1)));
            self.0 = Machines::Cluster(Box::new(Cluster::new(cx, first)));
        }
    }

    /// Whether the handle has a machine for each cluster master. False if the cluster has a single master, or if the
    /// key prefix has a hash tag.
    #[must_use]
    pub fn routes_by_slot(&self) -> bool {
        self.cluster().is_some()
    }

    pub(super) fn cluster(&self) -> Option<&Cluster> {
        let Machines::Cluster(cluster) = &self.0 else { return None };
        Some(cluster)
    }

    pub(super) fn cluster_mut(&mut self) -> Option<&mut Cluster> {
        let Machines::Cluster(cluster) = &mut self.0 else { return None };
        Some(cluster)
    }

    /// Adds a master without slots, and returns the number of its link. `None` if the maximum number of masters has
    /// been reached.
    pub fn add_master(&mut self) -> Option<LinkId> {
        self.cluster_mut()?.add_master()
    }

    /// The master to which the slot's requests go. `None` while the slot is paused between two tries.
    #[must_use]
    pub fn slot_owner(&self, slot: HashSlot) -> Option<LinkId> {
        let owner = self.cluster().map_or(0, |cluster| cluster.slot_owner(slot));
        (owner != PAUSED).then_some(owner)
    }

    /// One of the master's hash slots. `None` if it has none, in which case its link may be closed.
    #[must_use]
    pub fn any_slot_of(&self, master: LinkId) -> Option<HashSlot> {
        self.cluster()?.any_slot_of(master)
    }

    /// Moves `slots`, which must be in ascending order, from the master `from` to the master `to`. `from` must be
    /// disconnected, or its latest reply must say that it no longer has these slots. If `has_all_keys` is false, `from`
    /// may have lost keys, and the restart guard applies to the slots.
    pub fn move_by_topology(
        &mut self,
        cx: &mut Context<'_>,
        from: LinkId,
        to: LinkId,
        slots: &[HashSlot],
        has_all_keys: bool,
    ) {
        if let Some(cluster) = self.cluster_mut() {
            debug_assert!(slots.is_sorted() && slots.iter().all(|&slot| cluster.slot_owner(slot) == from));
            cluster.move_by_topology(cx, from, to, slots, has_all_keys);
        }
    }

    /// Records that the engine is asking a connected master for the topology.
    pub fn begin_refresh(&mut self, master: LinkId) {
        if let Some(cluster) = self.cluster_mut() {
            cluster.masters[master].is_refresh_stale = false;
        }
    }

    /// Forgets the server of a master without slots, whose link the engine has closed. The link's number can then be
    /// used for another master.
    pub fn retire_master(&mut self, cx: &mut Context<'_>, master: LinkId) {
        if let Some(cluster) = self.cluster_mut() {
            cluster.retire_master(cx, master);
        }
    }

    /// Whether every machine has only leases of its own slots. For tests.
    #[must_use]
    pub fn are_leases_with_their_slots(&self) -> bool {
        self.cluster().is_none_or(|cluster| {
            cluster.masters_and_paused().all(|(number, master)| {
                master.machine.leases_with_keys().all(|(_, key)| cluster.slot_owner(slot::for_key(key)) == number)
            })
        })
    }
}
