//! Real servers answer as the simulated ones do. Like `behaviour`, these tests run only with `--ignored`.

mod answers;

use std::fs;

use answers::Ask;
use support::{Node, SOON, cluster_mode, server_version, skipped, wait_for};

fn asking(node: &Node) -> impl Ask {
    |command: &[&str]| node.cli(command)
}

fn open_server(arguments: &[&str]) -> Node {
    let node = Node::start(arguments);
    answers::check_open(asking(&node));
    node
}

fn replica_of(master: &Node) -> Node {
    Node::start(&["--replicaof", "127.0.0.1", &master.port().to_string()])
}

fn master_with_replica() -> (Node, Node) {
    let master = Node::start(&["--repl-diskless-sync-delay", "0"]);
    let replica = replica_of(&master);
    master.await_replica();
    (master, replica)
}

#[track_caller]
fn await_info(node: &Node, section: &str, text: &str) {
    assert!(wait_for(SOON, || node.cli(&["INFO", section]).contains(text)), "INFO lacks {text}");
}

#[test]
#[ignore = "tests the servers, and not the library"]
fn a_server_without_its_replica_or_without_memory_refuses_writes() {
    for (code, setting) in [("NOREPLICAS", "min-replicas-to-write"), ("OOM", "maxmemory")] {
        let node = open_server(&[]);
        node.cli(&["CONFIG", "SET", setting, "1"]);
        if code == "NOREPLICAS" && server_version().major < 7 {
            // The simulated servers lack this defect, which docs/failover.md describes.
            assert!(node.cli(&["SET", "held", "token"]).contains(code));
            assert_eq!(node.cli(&["EVAL", "return redis.call('SET', KEYS[1], 'token')", "1", "held"]), "OK");
        } else {
            answers::check_refusal(code, asking(&node));
        }
    }
}

#[test]
#[ignore = "tests the servers, and not the library"]
fn a_server_that_cannot_save_refuses_writes() {
    let node = open_server(&["--save", "3600", "1"]);
    fs::create_dir(node.socket_path().with_file_name("dump.rdb")).expect("a new directory");
    node.cli(&["BGSAVE"]);
    await_info(&node, "persistence", "rdb_last_bgsave_status:err");
    answers::check_refusal("MISCONF", asking(&node));
}

#[test]
#[ignore = "tests the servers, and not the library"]
fn a_loading_server_refuses_keys() {
    if server_version().major < 7 {
        return skipped("older servers refuse other commands while they load");
    }
    // It needs 100 seconds to load, and answers after each key.
    let node = open_server(&["--loading-process-events-interval-bytes", "1024", "--rdbcompression", "no"]);
    node.cli(&["DEBUG", "POPULATE", "10000", "key", "2000"]);
    node.cli(&["CONFIG", "SET", "key-load-delay", "10000"]);
    let mut reloading = node.connect();
    reloading.send(&[b"DEBUG", b"RELOAD"]).expect("an open connection");
    await_info(&node, "persistence", "\nloading:1");
    answers::check_refusal("LOADING", asking(&node));
}

#[test]
#[ignore = "tests the servers, and not the library"]
fn a_cluster_that_is_down_refuses_keys() {
    let Some(cluster) = cluster_mode::members_with(1, 0) else { return skipped("the servers are too old") };
    answers::check_open(asking(&cluster[0]));
    cluster[0].cli(&["CLUSTER", "DELSLOTS", "0"]);
    assert!(wait_for(SOON, || cluster[0].cli(&["CLUSTER", "INFO"]).contains("cluster_state:fail")));
    answers::check_refusal("CLUSTERDOWN", asking(&cluster[0]));
}

#[test]
#[ignore = "tests the servers, and not the library"]
fn a_deleted_user_loses_its_connections_and_cannot_log_in() {
    let node = Node::start(&[]);
    node.cli(&["ACL", "SETUSER", "app", "on", ">secret", "+@all"]);
    let mut connection = node.connect();
    assert!(!connection.query(&[b"AUTH", b"app", b"secret"]).expect("a reply").is_error());

    node.cli(&["ACL", "DELUSER", "app"]);
    assert!(connection.query(&[b"PING"]).is_err());
    answers::check_unknown_user(asking(&node));
}

#[test]
#[ignore = "tests the servers, and not the library"]
fn a_master_lists_a_replica_that_copies() {
    let master = Node::start(&["--repl-diskless-sync", "yes", "--repl-diskless-sync-delay", "1000"]);
    let _replica = replica_of(&master);
    await_info(&master, "replication", "connected_slaves:1");
    answers::check_copying(asking(&master));
    assert_eq!(master.cli(&["WAIT", "1", "10"]), "0");
}

#[test]
#[ignore = "tests the servers, and not the library"]
fn a_master_lists_a_dead_connection_beside_the_new_one() {
    let (master, replica) = master_with_replica();

    // The master cannot tell this from a host that has rebooted.
    replica.stop();
    let [master_port, port] = [&master, &replica].map(|node| node.port().to_string());
    let _rebooted = Node::start(&["--replicaof", "127.0.0.1", &master_port, "--replica-announce-port", &port]);
    master.await_replica();
    let is_silent = |line: &str| line.starts_with("slave0") && answers::lag_s(line) >= 2;
    assert!(wait_for(SOON, || master.cli(&["INFO", "replication"]).lines().any(is_silent)));
    answers::check_dead_link(asking(&master));
}

#[test]
#[ignore = "tests the servers, and not the library"]
fn a_replaced_master_lives_on() {
    let (old, new) = master_with_replica();
    new.cli(&["REPLICAOF", "NO", "ONE"]);
    await_info(&old, "replication", "connected_slaves:0");
    answers::check_replaced(asking(&old), asking(&new));
}

#[test]
#[ignore = "tests the servers, and not the library"]
fn a_master_inherits_a_history_from_its_snapshot() {
    if server_version().major < 7 {
        return skipped("older masters forget their history");
    }
    let (master, _) = master_with_replica();
    // It refuses until it has noticed the end of the process that copied its data.
    assert!(wait_for(SOON, || master.cli(&["SAVE"]) == "OK"));
    master.restart();
    await_info(&master, "persistence", "\nloading:0");
    answers::check_snapshot(asking(&master));
}
