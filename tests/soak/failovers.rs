//! One node whose master changes: a master and its replica with a Sentinel, or a cluster of three such pairs.
//!
//! The faults stay within the guarantee of `min_replicas=1`: each master has one replica, and the next fault begins only when
//! that replica confirms writes again.

use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::nemesis::Fault;
use crate::plan::{LIMITED, TAGGED_PREFIX, Topology};
use support::cluster_mode::{members_with, move_slot, set_node_timeout};
use support::rng::Rng;
use support::{Cluster, Node, Sentinel, wait_for};

/// The servers find their roles within this time, also on a busy machine.
const SETTLING: Duration = Duration::from_secs(90);

/// For so long a master that was replaced lives on beside its successor.
const RIVALRY: Duration = Duration::from_secs(2);

/// After this time, the members of a cluster take a silent one for dead.
const NODE_TIMEOUT_MS: &str = "1500";

/// The end of the keys that test whether a server takes writes.
pub const PROBE_SUFFIX: &str = ":probe";

/// The servers of the node.
pub struct Replicated {
    servers: Cluster,
    /// `None`: they are a cluster.
    sentinel: Option<Sentinel>,
    /// A key in each slot that has locks.
    probes: Vec<String>,
}

impl Replicated {
    /// Starts the servers, and returns when they grant locks. `None`: the topology has independent masters.
    pub fn start(topology: Topology) -> Option<Replicated> {
        let probes: Vec<String> = match topology {
            Topology::Cluster => (0..=LIMITED).map(|at| format!("{{resource/{at}}}{PROBE_SUFFIX}")).collect(),
            _ => vec![format!("{TAGGED_PREFIX}{PROBE_SUFFIX}")],
        };
        let replicated = match topology {
            Topology::Masters => return None,
            Topology::TaggedCluster | Topology::Cluster => {
                let servers = members_with(3, 3).expect("Redis 7 or later");
                set_node_timeout(&servers, NODE_TIMEOUT_MS);
                Replicated { servers, sentinel: None, probes }
            }
            Topology::Sentinel => {
                let start = |more: &[&str]| Node::start(&[&["--repl-diskless-sync-delay", "0"], more].concat());
                let master = start(&[]);
                let replica = start(&["--replicaof", "127.0.0.1", &master.port().to_string()]);
                // A Sentinel looks for new replicas only every ten seconds.
                settle("the replica follows", || confirms(&master, &probes[0]));
                let sentinel = Some(Sentinel::start(&master, ""));
                Replicated { servers: Cluster::from_nodes(vec![master, replica]), sentinel, probes }
            }
        };
        replicated.masters();
        Some(replicated)
    }

    /// The URL of the node. It has no commas, which separate the nodes in the orders of a client.
    pub fn url(&self) -> String {
        match &self.sentinel {
            Some(sentinel) => format!("redis+sentinel://127.0.0.1:{}/main?min_replicas=1", sentinel.port()),
            None => format!("{}?addr=127.0.0.1:{}&min_replicas=1", self.servers[0].url(), self.servers[1].port()),
        }
    }

    /// Waits until every slot with locks has a master whose replica confirms its writes, and returns those masters.
    pub fn masters(&self) -> Vec<&Node> {
        self.probes.iter().map(|probe| self.master(probe)).collect()
    }

    fn master(&self, probe: &str) -> &Node {
        let mut master = None;
        settle("a master has its replica", || {
            master = self.servers.iter().find(|server| confirms(server, probe));
            master.is_some()
        });
        master.expect("it was found")
    }

    /// Injects one fault after the other until `end`. Returns them.
    pub fn rage(&self, seed: u64, end: Instant) -> Vec<Fault> {
        let mut rng = Rng::new(seed);
        let mut kinds = vec![Fault::MasterKilled, Fault::MasterStopped, Fault::PlannedFailover, Fault::ReplicaStopped];
        kinds.extend(self.sentinel.is_none().then_some(Fault::SlotMoved));
        let (mut injected, mut left) = (Vec::new(), Vec::new());
        loop {
            self.masters();
            sleep(Duration::from_millis(rng.between(2_000, 4_000)));
            if Instant::now() >= end {
                return injected;
            }
            // Even a short run has different faults.
            if left.is_empty() {
                left.clone_from(&kinds);
            }
            let fault = left.swap_remove(rng.index(left.len()));
            self.inject(fault, &self.probes[rng.index(self.probes.len())]);
            injected.push(fault);
        }
    }

    /// Injects a fault at the master that has the slot of `probe`.
    fn inject(&self, fault: Fault, probe: &str) {
        let master = self.master(probe);
        let follows = |server: &&Node| replication(server).contains(&format!("master_port:{}\r", master.port()));
        let replica = self.servers.iter().find(follows).expect("it has just confirmed a write");
        let is_promoted = || replication(replica).contains("role:master");
        let takes_over = || settle("the replica takes over", is_promoted);
        match fault {
            Fault::MasterKilled => {
                master.kill();
                takes_over();
                master.restart();
                if self.sentinel.is_none() {
                    set_node_timeout(&self.servers, NODE_TIMEOUT_MS);
                }
            }
            Fault::MasterStopped => {
                master.stop();
                takes_over();
                master.cont();
            }
            Fault::PlannedFailover => match &self.sentinel {
                // A Sentinel does not repeat such a failover if it has aborted it, for example after a slow reply.
                Some(sentinel) => settle("the replica takes over", || {
                    let is_done = is_promoted();
                    if !is_done {
                        sentinel.cli(None, &["SENTINEL", "FAILOVER", "main"]);
                    }
                    is_done
                }),
                None => {
                    settle("the failover begins", || replica.cli(&["CLUSTER", "FAILOVER"]) == "OK");
                    takes_over();
                }
            },
            Fault::ReplicaStopped => {
                replica.stop();
                sleep(Duration::from_millis(700));
                return replica.cont();
            }
            _ => return move_slot(probe, master, self.other_master(master)),
        }
        if self.sentinel.is_some() {
            sleep(RIVALRY);
            // The Sentinel would do this ten seconds later.
            master.try_cli(&["REPLICAOF", "127.0.0.1", &replica.port().to_string()]);
        }
    }

    fn other_master(&self, master: &Node) -> &Node {
        let is_other = |server: &&Node| server.port() != master.port() && replication(server).contains("state=online");
        self.servers.iter().find(is_other).expect("three masters have replicas")
    }
}

fn settle(what: &str, mut is_done: impl FnMut() -> bool) {
    let looks = || {
        sleep(Duration::from_millis(100));
        is_done()
    };
    assert!(wait_for(SETTLING, looks), "waited in vain until {what}");
}

fn replication(server: &Node) -> String {
    server.try_cli(&["INFO", "replication"]).unwrap_or_default()
}

/// Whether the server takes a write to this key, and a replica confirms it.
fn confirms(server: &Node, key: &str) -> bool {
    let mut conn = server.connect();
    let mut ask = |words: &[&[u8]]| conn.query(words).map(|reply| reply.text()).unwrap_or_default();
    ask(&[b"SET", key.as_bytes(), b"probe", b"PX", b"1"]) == "OK" && ask(&[b"WAIT", b"1", b"200"]) == "1"
}
