//! Servers that form one Redis Cluster.

use std::time::Duration;

use super::resp::Reply;
use super::{Cluster, Node, server_version, spawn, wait_for};

/// So long that the members do not take each other for dead on a busy machine. It is also the time after which a server
/// gives up a `CLUSTER MEET` for good.
const NODE_TIMEOUT_MS: &str = "60000";
const PATIENCE: Duration = Duration::from_secs(90);

/// Starts `count` masters, which share the slots evenly, and then so many replicas: the first of the first master, and so
/// on. The first master has slot 1236, that of `{locks}`. `None`: the servers are too old for this.
///
/// The members notice no failure by themselves; see [`detect_failure`].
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
    let start = |(index, bus): (usize, &String)| start_member(bus, &arguments(index));
    let cluster = Cluster::from_nodes(buses.iter().enumerate().map(start).collect());
    let members = Vec::from_iter(cluster.iter());
    let (masters, replicas) = members.split_at(count.into());
    let share = 16384_u32.div_ceil(count.into());
    for (index, master) in (0_u32..).zip(masters) {
        // Masters with the same epoch would raise it for a while, and one that does could take back a slot that has moved.
        order(master, &format!("CLUSTER SET-CONFIG-EPOCH {}", index + 1));
        order(master, &format!("CLUSTER ADDSLOTSRANGE {} {}", share * index, (share * (index + 1)).min(16384) - 1));
    }
    // Gossip is slow to spread a change of role, so the replicas get theirs before they meet the other members.
    for ((master, bus), replica) in masters.iter().zip(&buses).zip(replicas) {
        meet(replica, master, bus);
        let id = master.cli(&["CLUSTER", "MYID"]);
        let follows = || replica.cli(&["CLUSTER", "REPLICATE", &id]) == "OK";
        assert!(wait_for(PATIENCE, follows), "a replica does not know its master");
    }
    // A server learns its own address from the first one that it meets, so a lone server meets itself.
    let guests = if members.len() == 1 { masters } else { &masters[1..] };
    guests.iter().for_each(|master| meet(master, masters[0], &buses[0]));
    await_agreement(&members);
    members.iter().for_each(|member| await_shards(member, masters.len()));
    // Unlike a write to a key, this one works on a master with any slots. There are no keys yet.
    masters[..replicas.len()].iter().for_each(|master| master.await_replica_of(&[&[b"FLUSHALL"]], PATIENCE));
    Some(cluster)
}

/// Starts a master without slots, and returns when it and the members know each other.
pub fn join(cluster: &Cluster) -> Node {
    let bus = spawn::free_port().to_string();
    let node = start_member(&bus, &[]);
    cluster.iter().for_each(|member| meet(member, &node, &bus));
    await_agreement(&Vec::from_iter(cluster.iter().chain([&node])));
    node
}

/// Lets the running members notice that one has been killed, until `has_effect` holds. Returns when they serve keys again.
///
/// The node timeout is short only for that time. A member that merely is slow then lacks the dead master's vote against it.
#[track_caller]
pub fn detect_failure(cluster: &Cluster, has_effect: impl FnMut() -> bool) {
    set_node_timeout(cluster, "2000");
    assert!(wait_for(PATIENCE, has_effect), "the failure goes unnoticed");
    set_node_timeout(cluster, NODE_TIMEOUT_MS);
    let are_ready = || cluster.iter().filter(|member| member.is_running()).all(is_ready);
    assert!(wait_for(PATIENCE, are_ready), "the cluster stays down");
}

/// Sets `cluster-node-timeout` on the running members, until they restart.
pub fn set_node_timeout(cluster: &Cluster, ms: &str) {
    let running = cluster.iter().filter(|member| member.is_running());
    running.for_each(|member| order(member, &format!("CONFIG SET cluster-node-timeout {ms}")));
}

/// Moves the slot of `key` to another master, as `redis-cli --cluster reshard` does.
pub fn move_slot(key: &str, old: &Node, new: &Node) {
    begin_move(key, old, new);
    finish_move(key, old, new);
}

/// Marks the slot of `key` as moving to another master. Its keys stay where they are.
pub fn begin_move(key: &str, old: &Node, new: &Node) {
    // The new master will claim the slot with the highest epoch that it knows of, which has to beat the old master's.
    let knows_epoch = || epoch(new, "cluster_current_epoch:") >= epoch(old, "cluster_my_epoch:");
    assert!(wait_for(PATIENCE, knows_epoch), "the new master does not hear from the old one");
    set_slot(new, key, "IMPORTING", old);
    set_slot(old, key, "MIGRATING", new);
}

/// Moves one key of a slot that is moving.
pub fn move_key(key: &str, old: &Node, new: &Node) {
    order(old, &format!("MIGRATE 127.0.0.1 {} {key} 0 30000", new.port()));
}

/// Moves the remaining keys in the slot of `key`, a few at a time, and then the slot itself.
pub fn finish_move(key: &str, old: &Node, new: &Node) {
    let (slot, port) = (old.cli(&["CLUSTER", "KEYSLOT", key]), new.port().to_string());
    let has_moved_all = || {
        std::thread::sleep(Duration::from_millis(100));
        let keys = old.cli(&["CLUSTER", "GETKEYSINSLOT", &slot, "3"]);
        let migrate = ["MIGRATE", "127.0.0.1", &port, "", "0", "30000", "KEYS"];
        old.cli(&migrate.into_iter().chain(keys.lines()).collect::<Vec<_>>());
        keys.is_empty()
    };
    assert!(wait_for(PATIENCE, has_moved_all), "the keys of slot {slot} do not move");
    [new, old].into_iter().for_each(|server| set_slot(server, key, "NODE", new));
}

fn set_slot(server: &Node, key: &str, state: &str, named: &Node) {
    let (slot, id) = (server.cli(&["CLUSTER", "KEYSLOT", key]), named.cli(&["CLUSTER", "MYID"]));
    // The server may not have heard yet that the other one is a master. And a master that has lost its last slot can
    // become a replica, which refuses the command.
    let is_set = || {
        let reply = server.cli(&["CLUSTER", "SETSLOT", &slot, state, &id]);
        reply == "OK" || (state == "NODE" && reply.contains("only with masters"))
    };
    assert!(wait_for(PATIENCE, is_set), "slot {slot} does not change to {state}");
}

fn start_member(bus: &str, arguments: &[String]) -> Node {
    let settings = format!(
        "--cluster-enabled yes --cluster-port {bus} --cluster-node-timeout {NODE_TIMEOUT_MS} \
         --cluster-allow-replica-migration no --cluster-replica-validity-factor 0 --repl-diskless-sync-delay 0"
    );
    Node::start(&Vec::from_iter(settings.split(' ').chain(arguments.iter().map(String::as_str))))
}

fn meet(server: &Node, other: &Node, bus: &str) {
    order(server, &format!("CLUSTER MEET 127.0.0.1 {} {bus}", other.port()));
}

/// Waits until all members serve keys, and each is connected to all others and describes them as they describe themselves.
fn await_agreement(members: &[&Node]) {
    let views = || Vec::from_iter(members.iter().copied().map(view));
    let agree = || {
        std::thread::sleep(Duration::from_millis(50));
        let views = views();
        views[0].len() == members.len()
            && views.iter().all(|view| *view == views[0])
            && members.iter().copied().all(is_ready)
    };
    assert!(wait_for(PATIENCE, agree), "the members do not agree: {:#?}", views());
}

/// Waits until the member has put each replica into its master's shard, and has saved that.
///
/// If Valkey 8.1.1 is killed earlier, it refuses its own `nodes.conf` and cannot restart
/// (<https://github.com/valkey-io/valkey/issues/2171>).
fn await_shards(member: &Node, count: usize) {
    let has_grouped_all = || {
        let reply = member.query(&[b"CLUSTER", b"SHARDS"]);
        matches!(reply, Reply::Array(shards) if shards.len() == count)
    };
    assert!(wait_for(PATIENCE, has_grouped_all), "a replica stays in a shard of its own");

    order(member, "CLUSTER SAVECONFIG");
}

/// The id, address, flags, master, state of the link and slots of each member that this one knows.
fn view(member: &Node) -> Vec<String> {
    let describe = |line: &str| {
        let fields = Vec::from_iter(line.split(' ').filter(|field| !field.starts_with('[')));
        [&fields[..4], &fields[7..]].concat().join(" ").replace("myself,", "")
    };
    let mut lines = Vec::from_iter(member.cli(&["CLUSTER", "NODES"]).lines().map(describe));
    lines.sort();
    lines
}

fn is_ready(member: &Node) -> bool {
    member.cli(&["CLUSTER", "INFO"]).contains("cluster_state:ok")
}

fn epoch(member: &Node, field: &str) -> u64 {
    let info = member.cli(&["CLUSTER", "INFO"]);
    info.lines().find_map(|line| line.strip_prefix(field)?.parse().ok()).expect("CLUSTER INFO has the epochs")
}

#[track_caller]
fn order(server: &Node, command: &str) {
    assert_eq!(server.cli(&Vec::from_iter(command.split(' '))), "OK", "{command}");
}
