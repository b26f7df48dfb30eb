//! Servers that form one Redis Cluster.

use std::time::Duration;

use super::{Cluster, Node, server_version, spawn, wait_for};

/// Starts `count` masters, which share the slots evenly, and then so many replicas: the first of the first master, and so
/// on. The first master has slot 1236, that of `{locks}`. `None`: the servers are too old for this.
pub fn members_with(count: u16, replicas: u16) -> Option<Cluster> {
    configured_members(count, replicas, |_| Vec::new())
}

/// Like [`members_with`], with further arguments for the member at each index.
pub fn configured_members(count: u16, replicas: u16, arguments: impl Fn(usize) -> Vec<String>) -> Option<Cluster> {
    if server_version().major < 7 {
        // Without `cluster-port`, only some ports can be used.
        return None;
    }
    let buses: Vec<String> = (0..count + replicas).map(|_| spawn::free_port().to_string()).collect();
    let start = |(index, bus): (usize, &String)| {
        let settings = "--cluster-enabled yes --cluster-node-timeout 1500 --cluster-allow-replica-migration no \
                        --cluster-replica-validity-factor 0 --repl-diskless-sync-delay 0 --cluster-port";
        Node::start(
            &settings
                .split(' ')
                .chain([bus.as_str()])
                .chain(arguments(index).iter().map(String::as_str))
                .collect::<Vec<_>>(),
        )
    };
    let cluster = Cluster::from_nodes(buses.iter().enumerate().map(start).collect());
    let share = 16384_u32.div_ceil(count.into());
    for (index, node) in (0_u32..).zip(cluster.iter()) {
        if index < u32::from(count) {
            let last = (share * (index + 1)).min(16384) - 1;
            let reply = node.cli(&["CLUSTER", "ADDSLOTSRANGE", &(share * index).to_string(), &last.to_string()]);
            assert_eq!(reply, "OK");
        }
        let reply = node.cli(&["CLUSTER", "MEET", "127.0.0.1", &cluster[0].port().to_string(), &buses[0]]);
        assert_eq!(reply, "OK");
    }
    let is_ready = |node: &Node| {
        let info = node.cli(&["CLUSTER", "INFO"]);
        info.contains("cluster_state:ok") && info.contains(&format!("cluster_size:{count}"))
    };
    assert!(wait_for(Duration::from_secs(30), || cluster.iter().all(is_ready)), "the cluster does not form");
    for (master, replica) in cluster.iter().zip(cluster.iter().skip(count.into())) {
        let id = master.cli(&["CLUSTER", "MYID"]);
        let follows = || replica.cli(&["CLUSTER", "REPLICATE", &id]) == "OK";
        assert!(wait_for(Duration::from_secs(30), follows), "a replica does not know its master");
    }
    let is_online = |master: &Node| master.cli(&["INFO", "replication"]).contains("state=online");
    let are_online = || cluster.iter().take(replicas.into()).all(is_online);
    assert!(wait_for(Duration::from_secs(30), are_online), "replicas do not connect");
    // A master ignores the failover of a replica that it does not know as its own yet.
    let knows_all = |node: &Node| node.cli(&["CLUSTER", "NODES"]).matches("slave ").count() == usize::from(replicas);
    assert!(wait_for(Duration::from_secs(30), || cluster.iter().all(knows_all)), "replicas are not known");
    Some(cluster)
}
