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

/// Starts a master without slots, and returns when it and the members know each other.
pub fn join(cluster: &Cluster) -> Node {
    let bus = spawn::free_port().to_string();
    let node = Node::start(&["--cluster-enabled", "yes", "--cluster-node-timeout", "60000", "--cluster-port", &bus]);
    let id = node.cli(&["CLUSTER", "MYID"]);
    for member in cluster.iter() {
        assert_eq!(member.cli(&["CLUSTER", "MEET", "127.0.0.1", &node.port().to_string(), &bus]), "OK");
    }
    let is_known = || cluster.iter().all(|member| member.cli(&["CLUSTER", "NODES"]).contains(&id));
    let has_joined = || is_known() && node.cli(&["CLUSTER", "INFO"]).contains("cluster_state:ok");
    assert!(wait_for(Duration::from_secs(30), has_joined), "the server does not join");
    node
}

/// Moves the slot of `key` to another master, a few keys at a time, as `redis-cli --cluster reshard` does.
pub fn move_slot(key: &str, old: &Node, new: &Node) {
    const PATIENCE: Duration = Duration::from_secs(90);
    let slot = old.cli(&["CLUSTER", "KEYSLOT", key]);
    let [old_id, new_id] = [old, new].map(|server| server.cli(&["CLUSTER", "MYID"]));
    // Each of them may not have heard yet that the other one is a master. And a master that has lost its last slot
    // becomes a replica, which refuses the command.
    let set_slot = |server: &Node, state: &str, id: &str| {
        let is_set = || {
            let reply = server.cli(&["CLUSTER", "SETSLOT", &slot, state, id]);
            reply == "OK" || (state == "NODE" && reply.contains("only with masters"))
        };
        assert!(wait_for(PATIENCE, is_set), "slot {slot} does not change to {state}");
    };
    set_slot(new, "IMPORTING", &old_id);
    set_slot(old, "MIGRATING", &new_id);
    let port = new.port().to_string();
    let has_moved_all = || {
        std::thread::sleep(Duration::from_millis(100));
        let keys = old.cli(&["CLUSTER", "GETKEYSINSLOT", &slot, "3"]);
        let migrate = ["MIGRATE", "127.0.0.1", &port, "", "0", "5000", "KEYS"];
        old.cli(&migrate.into_iter().chain(keys.lines()).collect::<Vec<_>>());
        keys.is_empty()
    };
    assert!(wait_for(PATIENCE, has_moved_all), "the keys of slot {slot} do not move");
    [new, old].into_iter().for_each(|server| set_slot(server, "NODE", &new_id));
}
