//! A real failover, with the settings that an operator gives in the environment.

use std::time::Duration;

use libredlock::Client;
use support::{Node, Sentinel, wait_for};

use crate::{PATIENCE, in_child, until};

#[test]
#[ignore = "takes long: tests/run runs it with THOROUGH=1"]
fn two_variables_let_the_first_program_hold_its_lock_through_a_failover() {
    let master = Node::start(&["--repl-diskless-sync-delay", "0"]);
    let replica = |priority| {
        let (port, arguments) = (master.port().to_string(), ["--repl-diskless-sync-delay", "0"]);
        Node::start(&[&["--replica-priority", priority, "--replicaof", "127.0.0.1", &port], &arguments[..]].concat())
    };
    let replicas = [replica("100"), replica("0")];
    let is_linked = |replica: &Node| replica.cli(&["INFO", "replication"]).contains("link_status:up");
    assert!(wait_for(PATIENCE, || replicas.iter().all(is_linked)));
    let sentinel = Sentinel::start(&master, "");
    let linked = || sentinel.cli(None, &["SENTINEL", "REPLICAS", "main"]).matches("master-link-status\nok").count();
    assert!(wait_for(PATIENCE, || linked() == 2), "the Sentinel does not know the replicas");

    let url = format!("redis+sentinel://127.0.0.1:{}/main?timeout=2s", sentinel.port());
    let (old, new) = (master.url(), replicas[0].url());
    let variables =
        [("REDLOCK_MIN_REPLICAS", "1"), ("REDLOCK_TTL", "30s"), ("REDIS_URL", &url), ("OLD", &old), ("NEW", &new)];
    in_child("failover::the_master_fails_under_a_lock", &variables);
    assert!(replicas[0].cli(&["ROLE"]).starts_with("master") && replicas[0].get("orders/42").is_none());
}

#[tokio::test]
#[ignore = "needs variables"]
async fn the_master_fails_under_a_lock() {
    let [old, new] = ["OLD", "NEW"].map(|name| Node::given(&std::env::var(name).expect("a server")));
    let locks = Client::from_env().expect("a client");
    let work = async |lease: libredlock::Lease| {
        assert!(lease.remaining() > Duration::from_secs(20));
        assert!(old.cli(&["INFO", "commandstats"]).contains("cmdstat_wait"));
        old.try_cli(&["SHUTDOWN", "NOSAVE"]);
        until("the replica is the master", || new.try_cli(&["ROLE"]).is_some_and(|role| role.starts_with("master")))
            .await;
        until("the lock is extended there", || locks.stats().expect("counters").extended() > 0).await;
    };
    locks.lock("orders/42").run_with(work).await.expect("the lock is held throughout");
}
