//! Servers that answer, but refuse writes for a while. `tests/locks/model/` compares their answers with real ones.

use super::node::Node;
use super::with;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// The server is reading its data.
    Loading,
    /// A member of a cluster has just started, or reaches too few others. `cluster.rs` refuses all its keys.
    ClusterDown,
    /// The server has `min-replicas-to-write`, and too few replicas.
    NoReplicas,
    /// The last snapshot has failed.
    CannotSave,
    OutOfMemory,
}

impl Refusal {
    pub(super) fn error(self) -> &'static str {
        match self {
            Refusal::Loading => "LOADING Redis is loading the dataset in memory",
            Refusal::ClusterDown => "CLUSTERDOWN The cluster is down",
            Refusal::NoReplicas => "NOREPLICAS Not enough good replicas to write.",
            Refusal::CannotSave => "MISCONF Redis is configured to save RDB snapshots, but it's currently unable to",
            Refusal::OutOfMemory => "OOM command not allowed when used memory > 'maxmemory'.",
        }
    }

    /// Whether the server refuses this command before it looks at any key.
    pub(super) fn precedes(self, command: &[u8]) -> bool {
        match self {
            Refusal::Loading => !matches!(command, b"CLIENT" | b"INFO" | b"TIME"),
            Refusal::CannotSave => command == b"PING",
            Refusal::ClusterDown | Refusal::NoReplicas | Refusal::OutOfMemory => false,
        }
    }
}

/// The server refuses writes for this reason, until it is called with `None`.
pub fn set(server: usize, refusal: Option<Refusal>) {
    with(|network| network.nodes[server].set_refusal(refusal));
}

/// Gives the server `min-replicas-to-write`. It still accepts writes until it gets [`Refusal::NoReplicas`].
pub fn require_replica(server: usize) {
    with(|network| network.nodes[server].needs_replica = true);
}

impl Node {
    pub(super) fn set_refusal(&mut self, refusal: Option<Refusal>) {
        self.refusal = refusal;
        // The setting stays when the replica is back.
        self.needs_replica |= refusal == Some(Refusal::NoReplicas);
        self.data.fill(refusal == Some(Refusal::OutOfMemory));
        let of_all_writes = refusal.filter(|it| matches!(it, Refusal::NoReplicas | Refusal::CannotSave));
        self.data.refuse_writes(of_all_writes.map(Refusal::error));
    }
}
