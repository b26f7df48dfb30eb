//! Real redis-servers and faulty peers for the integration tests; `tests/net/fixture.rs` shows each in use.
//!
//! ```ignore
//! use support::{Cluster, SOON, wait_for};
//!
//! let cluster = Cluster::start(5);
//! cluster[0].stop();                                  // SIGSTOP; cont(), kill(), restart()
//! let handle = Redlock::new(&cluster.urls(), &Options::default());
//! assert!(wait_for(SOON, || cluster[0].get("key").is_none()));
//! ```
//! Everything ends with its value, also when the test panics; when the whole run is killed, the kernel ends the
//! servers.
//!
//! `REDIS_SERVER` names another server binary (the matrix of `make test-servers`). `REDLOCK_TEST_NODES`, URLs separated
//! by commas, names servers that already run: a suite that only locks and asks takes its nodes from
//! [`Cluster::given_or_start`] and so runs against them too; a suite that stops, kills or configures servers always
//! starts its own.

pub mod clock;
pub mod cluster_mode;
pub mod network;
pub mod node;
pub mod peer;
pub mod process;
pub mod proxy;
pub mod resp;
pub mod rng;
pub mod scratch;
pub mod selection;
pub mod sentinel;
pub mod shards;
pub mod spawn;
pub mod tls;
pub mod toxiproxy;

use std::ops::Index;

pub use node::{Node, ServerVersion, server_version};
pub use peer::Peer;
pub use process::{is_readable, is_stopped, library_threads, open_descriptors, ran_in_own_process};
pub use proxy::Proxy;
pub use resp::{Conn, Reply};
pub use scratch::{SOON, TempDir, resource, wait_for};
pub use selection::{IS_TIME_VIRTUAL, is_thorough, lacks, missing, skipped};
pub use sentinel::Sentinel;
pub use tls::Certificates;
pub use toxiproxy::{ToxicProxy, Toxiproxy};

/// Several independent masters.
pub struct Cluster {
    nodes: Vec<Node>,
}

impl Cluster {
    /// Starts `count` servers, and returns when they answer.
    pub fn start(count: usize) -> Cluster {
        Cluster::start_with(count, &[])
    }

    /// Starts servers with additional server arguments, such as `&["--requirepass", "x"]`. They are added at the end and thus
    /// take precedence.
    pub fn start_with(count: usize, arguments: &[&str]) -> Cluster {
        let nodes = (0..count).map(|_| Node::start(arguments)).collect();
        Cluster { nodes }
    }

    /// Uses the servers in `REDLOCK_TEST_NODES`, or else starts `count` servers. Existing servers are not flushed: use
    /// [`resource`] for names. Their `stop`, `kill` and `restart` panic.
    pub fn given_or_start(count: usize) -> Cluster {
        match std::env::var("REDLOCK_TEST_NODES") {
            Ok(urls) if !urls.is_empty() => Cluster { nodes: urls.split(',').map(Node::given).collect() },
            _ => Cluster::start(count),
        }
    }

    pub fn from_nodes(nodes: Vec<Node>) -> Cluster {
        Cluster { nodes }
    }

    pub fn urls(&self) -> Vec<String> {
        self.nodes.iter().map(Node::url).collect()
    }

    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    pub fn iter(&self) -> std::slice::Iter<'_, Node> {
        self.nodes.iter()
    }

    /// Returns how many running nodes have the key. Stopped and killed nodes are not asked.
    pub fn holding(&self, key: &str) -> usize {
        self.nodes.iter().filter(|node| node.is_running() && node.get(key).is_some()).count()
    }
}

impl Index<usize> for Cluster {
    type Output = Node;

    fn index(&self, index: usize) -> &Node {
        &self.nodes[index]
    }
}
