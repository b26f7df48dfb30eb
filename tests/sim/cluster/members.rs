//! The ids and addresses of the servers, and what they say about their cluster.
//!
//! A failover gives a master a new id and a new address. The server at the former address is dead or a replica, until a
//! member of another cluster answers there.

use std::collections::BTreeMap;
use std::sync::Arc;

use redlock::core::request::ServerInfo;
use redlock::core::router::{self, ServerAddress, Topology};
use redlock::core::slot::{HASH_SLOTS, HashSlot};
use redlock::core::time::NS_PER_MS;

use super::World;
use super::masters::{Master, Slot};

/// A server of the cluster, and its address: the number of a master, and how many failovers that had before it.
pub type Member = (usize, usize);

/// The id of the only master of the other cluster.
const FOREIGN_MASTER_ID: &str = "foreign master";

/// What is at the address that a master had before a failover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Former {
    Dead,
    Replica,
    /// A replica in another cluster. It has the old id if it is the former member itself.
    Foreign {
        has_old_id: bool,
    },
}

pub fn address((master, failovers): Member) -> ServerAddress {
    ServerAddress { host: format!("10.0.{master}.{failovers}"), name: None, port: 6379 }
}

pub fn foreign_master_address() -> ServerAddress {
    ServerAddress { host: "10.1.0.0".into(), name: None, port: 6379 }
}

/// `None` for an address that the cluster has never had.
pub fn member_at(address: &ServerAddress) -> Option<Member> {
    let (master, failovers) = address.host.strip_prefix("10.0.")?.split_once('.')?;
    master.parse().ok().zip(failovers.parse().ok())
}

pub fn is_foreign(topology: &Topology) -> bool {
    topology.master(FOREIGN_MASTER_ID).is_some()
}

fn id_of((master, failovers): Member) -> String {
    format!("{master}@{failovers}")
}

impl World {
    /// The server that is this master now.
    pub(super) fn current(&self, master: usize) -> Member {
        (master, self.masters[master].formers.len())
    }

    /// `None` if the server is a master.
    pub(super) fn former(&self, (master, failovers): Member) -> Option<Former> {
        self.masters[master].formers.get(failovers).copied()
    }

    /// What a server says about itself, when it describes its cluster with `topology`.
    pub(super) fn info(&self, server: Member, topology: &Topology) -> ServerInfo {
        let Master { run, is_promoted, started_ns, .. } = self.masters[server.0];
        let myself = topology.myself().expect("every server lists itself");
        let others = topology.masters().filter(|master| master.id != myself.master_id);
        let is_replica = self.former(server).is_some();
        ServerInfo {
            run_id: if is_replica { myself.id.clone() } else { format!("{}.{run}", server.0) },
            member_id: myself.id.clone(),
            other_masters: others.map(|master| master.id.clone()).collect(),
            uptime_s: started_ns.map_or(86_400, |started_ns| self.now.saturating_sub(started_ns) / (1_000 * NS_PER_MS)),
            time_us: self.time_us(),
            is_replica,
            promotion: if is_promoted { run.to_string() } else { String::new() },
            can_track: true,
            ..ServerInfo::default()
        }
    }

    /// Which master has the slot, according to the master `asked`.
    pub(super) fn believed_master(&self, asked: usize, slot: usize) -> Member {
        let Slot { master, former, circles_until_ns, outdated_until_ns, .. } = self.slots[slot];
        let is_outdated =
            asked != former && self.now < if asked == master { circles_until_ns } else { outdated_until_ns };
        self.current(if is_outdated { former } else { master })
    }

    /// What a server says about its cluster. The only replicas that it lists are former masters.
    pub(super) fn topology_of(&self, myself: Member) -> Arc<Topology> {
        if let Some(Former::Foreign { has_old_id }) = self.former(myself) {
            return foreign_topology(myself, has_old_id);
        }
        let mut slots: BTreeMap<Member, Vec<HashSlot>> = BTreeMap::new();
        for (master, its) in self.masters.iter().enumerate() {
            let replicas = (0..its.formers.len()).filter(|&failovers| its.formers[failovers] == Former::Replica);
            slots.extend(replicas.map(|failovers| ((master, failovers), Vec::new())));
            let fixed = self.knobs.has_fixed_slot[master].then_some(HASH_SLOTS - 1 - master as HashSlot);
            slots.insert(self.current(master), fixed.into_iter().collect());
        }
        for (at, slot) in self.slots.iter().enumerate() {
            slots.entry(self.believed_master(myself.0, at)).or_default().push(slot.number);
        }
        let describe = |(member, slots): (Member, Vec<HashSlot>)| router::Member {
            id: id_of(member),
            master_id: id_of(self.current(member.0)),
            address: Some(address(member)),
            is_myself: member == myself,
            slots: slots.into_iter().map(|slot| slot..=slot).collect(),
            ..router::Member::default()
        };
        Arc::new(Topology::new(slots.into_iter().map(describe).collect()))
    }
}

#[expect(clippy::single_range_in_vec_init, reason = "a member has a list of ranges")]
fn foreign_topology(server: Member, has_old_id: bool) -> Arc<Topology> {
    let member = |id: String, address: ServerAddress| router::Member {
        id,
        master_id: FOREIGN_MASTER_ID.into(),
        address: Some(address),
        ..router::Member::default()
    };
    let id = if has_old_id { id_of(server) } else { "foreign replica".into() };
    let myself = router::Member { is_myself: true, ..member(id, address(server)) };
    let master = member(FOREIGN_MASTER_ID.into(), foreign_master_address());
    Arc::new(Topology::new(vec![myself, router::Member { slots: vec![0..=HASH_SLOTS - 1], ..master }]))
}
