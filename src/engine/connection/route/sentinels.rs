//! Finds a node's master through the Sentinels in its URL.

use super::seed::Seed;
use crate::core::request::{Fault, FaultKind, ServerInfo};
use crate::redis::handshake::Login;

/// The Sentinels of a route, and which of them it asks next.
pub(in crate::engine) struct SentinelDiscovery {
    pub(in crate::engine) login: Login,
    seeds: Vec<Seed>,
    /// The index in `seeds` of the Sentinel that is asked next. They take turns, because one that is cut off from the
    /// others keeps reporting the old master after a failover.
    current: usize,
    /// How many Sentinels have failed in a row during the current pass.
    failed: usize,
    /// For how many seconds the last Sentinel has known the server that it named as the master.
    master_for_s: u64,
}

impl SentinelDiscovery {
    pub(super) fn new(seeds: Vec<Seed>, login: Login) -> SentinelDiscovery {
        SentinelDiscovery { login, seeds, current: 0, failed: 0, master_for_s: 0 }
    }

    /// Whether the URL lists more than one host.
    pub(in crate::engine) fn has_several_hosts(&self) -> bool {
        self.seeds.len() > 1
    }

    /// The Sentinel whose turn it is.
    pub(super) fn current_seed(&self) -> &Seed {
        &self.seeds[self.current]
    }

    /// Records that this Sentinel has named a master.
    pub(super) fn note_answer(&mut self, master_for_s: u64) {
        self.master_for_s = master_for_s;
        self.failed = 0;
        self.current = (self.current + 1) % self.seeds.len();
    }

    /// Fails unless the server that the Sentinels have named is a master. Adds to `info` for how long they have known it
    /// as one.
    pub(super) fn accept_master(&self, info: &mut ServerInfo) -> Result<(), Fault> {
        if info.is_replica {
            return Err(Fault::new(FaultKind::Refused, "is a replica, which the Sentinels still call the master"));
        }
        info.master_for_s = self.master_for_s;
        Ok(())
    }

    /// Selects the next Sentinel after the failure of one. Returns false if the pass is over.
    pub(super) fn select_next_seed(&mut self) -> bool {
        self.current = (self.current + 1) % self.seeds.len();
        self.failed = (self.failed + 1) % self.seeds.len();
        self.failed != 0
    }

    /// Whether the pass goes on after the current Sentinel.
    pub(super) fn has_next_seed(&self) -> bool {
        self.failed + 1 < self.seeds.len()
    }
}
