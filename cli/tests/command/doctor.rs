//! `redlock doctor` against nodes that void the guarantee, each in its own way.

use crate::{Running, SOON, bare, code, json, redlock, stdout};
use support::clock::wrong_clock;
use support::proxy::Proxy;
use support::sentinel::Sentinel;
use support::spawn::free_port;
use support::{Cluster, Node, Peer, TempDir, wait_for};

/// Persistence is what the servers of the tests do not have.
const DURABLE: [&str; 4] = ["--appendonly", "yes", "--appendfsync", "always"];

fn checks(output: &std::process::Output) -> Vec<(String, String, Vec<u64>)> {
    let found = json(output)["findings"].as_array().cloned().expect("findings");
    let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
    let nodes =
        |value: &serde_json::Value| value.as_array().map(|list| list.iter().filter_map(|n| n.as_u64()).collect());
    found
        .iter()
        .map(|one| (text(&one["severity"]), text(&one["check"]), nodes(&one["nodes"]).unwrap_or_default()))
        .collect()
}

fn has(found: &[(String, String, Vec<u64>)], severity: &str, check: &str, nodes: &[u64]) -> bool {
    found.iter().any(|one| one == &(severity.to_owned(), check.to_owned(), nodes.to_vec()))
}

#[test]
fn healthy_nodes_are_found_healthy() {
    let cluster = Cluster::start_with(3, &DURABLE);
    let output = redlock(&cluster, &["doctor"]).output().unwrap();
    assert_eq!(code(&output), 0, "{output:?}");
    assert!(stdout(&output).contains("no problems found"), "{output:?}");
    assert_eq!(cluster.iter().map(|node| node.query(&[b"DBSIZE"]).int()).sum::<i64>(), 0, "nothing is left behind");
}

#[test]
fn the_restart_guard_may_be_off_on_a_durable_server_until_it_has_a_replica() {
    let cluster = Cluster::start_with(1, &DURABLE);
    let doctor = || redlock(&cluster, &["--json", "doctor"]).env("REDLOCK_RESTART_GUARD", "off").output().unwrap();
    assert_eq!(code(&doctor()), 0, "{:?}", doctor());
    let _replica = Node::start(&["--replicaof", "127.0.0.1", &cluster[0].port().to_string()]);
    assert!(wait_for(SOON, || cluster[0].cli(&["INFO", "replication"]).contains("connected_slaves:1")));
    assert!(has(&checks(&doctor()), "warning", "restart-guard", &[1]), "{:?}", doctor());
}

#[test]
fn each_misconfiguration_is_named_with_its_node_and_a_cure() {
    let no_master = Peer::refusing();
    let replica = ["--replicaof", "127.0.0.1", &no_master.port().to_string()];
    let eviction = ["--maxmemory", "50mb", "--maxmemory-policy", "allkeys-lru"];
    let cluster = Cluster::from_nodes(vec![
        Node::start(&DURABLE),
        Node::start(&[&DURABLE[..], &eviction].concat()),
        Node::start(&[&DURABLE[..], &replica].concat()),
        Node::start(&[]),
        Node::start(&[&DURABLE[..], &["--cluster-enabled", "yes"]].concat()),
        Node::start(&DURABLE),
    ]);
    cluster[5].kill();
    // The doctor tries a dead node for twice the connect timeout.
    let doctor = |more: &[&str]| {
        redlock(&cluster, &[&["--connect-timeout", "500ms", "doctor"], more].concat()).output().unwrap()
    };
    let output = doctor(&["--json"]);
    assert_eq!(code(&output), 78, "{output:?}");
    let found = checks(&output);
    assert!(has(&found, "error", "eviction", &[2]), "{found:?}");
    assert!(has(&found, "error", "replica", &[3]), "{found:?}");
    assert!(has(&found, "warning", "persistence", &[4]), "{found:?}");
    assert!(has(&found, "error", "refusal", &[5]), "its cluster has no slots: {found:?}");
    assert!(has(&found, "error", "unreachable", &[6]), "{found:?}");
    assert!(has(&found, "note", "node-count", &[]), "{found:?}");
    assert!(!found.iter().any(|(_, _, nodes)| nodes == &[1]), "{found:?}");
    let text = doctor(&["--restart-guard", "off"]);
    assert!(stdout(&text).contains("CONFIG SET maxmemory-policy noeviction"), "{text:?}");
    assert!(stdout(&text).contains("error: node 4: keeps no data on disk"), "{text:?}");
    // What it prints for people has a cure below each finding.
    let said = stdout(&text);
    let is_finding = |line: &str| ["error: ", "warning: ", "note: "].iter().any(|start| line.starts_with(start));
    let below_findings: Vec<_> = said.lines().zip(said.lines().skip(1)).filter(|(line, _)| is_finding(line)).collect();
    assert!(below_findings.len() >= 6 && below_findings.iter().all(|(_, next)| next.starts_with("    ")), "{said}");
    let members = format!("{},127.0.0.1:{}", cluster[5].url(), cluster[4].port());
    let found = checks(&bare(&["-S", &members, "--json", "doctor"]).output().unwrap());
    assert!(has(&found, "error", "refusal", &[1]), "of a cluster, the member that answers is examined: {found:?}");
}

/// Some web servers answer a request that is not HTTP with a bare page.
#[test]
fn a_port_of_another_service_is_named_as_such() {
    let web = Peer::malformed(b"<!DOCTYPE HTML>\n<html>Bad request</html>\n".to_vec());
    let output = bare(&["-S", &web.url(), "--connect-timeout", "1s", "doctor"]).output().unwrap();
    let said = stdout(&output);
    assert!(said.contains("this port is not a Redis server") && said.contains("correct the URL"), "{output:?}");
}

#[test]
fn a_database_that_does_not_exist_is_named_as_the_cause() {
    let server = Node::start(&["--databases", "2"]);
    let output = bare(&["-S", &format!("{}/2", server.url()), "doctor"]).output().unwrap();
    assert!(code(&output) == 78 && stdout(&output).contains("correct the database"), "{output:?}");
}

#[test]
fn servers_that_answer_the_doctor_but_not_the_library_are_an_error() {
    let servers = Cluster::start_with(2, &DURABLE);
    let url = format!("{},127.0.0.1:{}", servers[0].url(), servers[1].port());
    let output = bare(&["-S", &url, "doctor"]).output().unwrap();
    let said = stdout(&output);
    assert!(said.contains("clients cannot connect") && said.contains("a URL of its own"), "{output:?}");
    assert_eq!(code(&output), 78);
}

/// They still answer that nobody holds the lock.
#[test]
fn nodes_that_refuse_to_write_are_named_with_their_own_words() {
    let cluster = Cluster::from_nodes(vec![
        Node::start(&DURABLE),
        Node::start(&[&DURABLE[..], &["--min-replicas-to-write", "1"]].concat()),
        Node::start(&[&DURABLE[..], &["--maxmemory", "1"]].concat()),
    ]);
    let output = redlock(&cluster, &["doctor"]).output().unwrap();
    assert_eq!(code(&output), 78, "{output:?}");
    for said in ["error: node 2: refuses SET: NOREPLICAS Not enough good replicas", "error: node 3: refuses SET: OOM "]
    {
        assert!(stdout(&output).contains(said), "{said}: {output:?}");
    }
    assert!(stdout(&output).contains("raise its maxmemory"), "{output:?}");
}

/// A user as docs/permissions.md recommends it may not read the configuration.
#[test]
fn what_info_says_of_the_disk_counts_without_config() {
    let cluster = Cluster::from_nodes(vec![Node::start(&DURABLE), Node::start(&[]), Node::start(&DURABLE)]);
    let urls = cluster.iter().map(|node| {
        node.cli(&["ACL", "SETUSER", "locker", "on", "nopass", "~*", "&*", "+@all", "-config"]);
        node.url().replace("redis://", "redis://locker@")
    });
    let urls = urls.collect::<Vec<_>>().join(" ");
    let output = bare(&["--json", "doctor"]).env("REDLOCK_SERVERS", urls).output().unwrap();
    let found = checks(&output);
    assert!(has(&found, "warning", "persistence", &[2]), "{output:?}");
    assert!(has(&found, "note", "persistence", &[1, 3]), "not checked: {output:?}");
    assert!(stdout(&output).contains("ACL SETUSER locker +config|get"), "{output:?}");
}

/// Some versions replay transactions as the default user.
#[test]
fn a_default_user_that_may_not_replay_locks_is_named() {
    let cluster = Cluster::start_with(1, &DURABLE);
    let output = || redlock(&cluster, &["--json", "doctor"]).output().unwrap();
    assert!(!has(&checks(&output()), "error", "default-user", &[1]), "{:?}", output());
    cluster[0].cli(&["ACL", "SETUSER", "default", "-scan"]);
    assert!(has(&checks(&output()), "error", "default-user", &[1]), "{:?}", output());
    cluster[0].cli(&["ACL", "SETUSER", "default", "~*", "&*", "+@all"]);
    assert!(!has(&checks(&output()), "error", "default-user", &[1]), "{:?}", output());
}

/// Any password does for a user that needs none, and a user without a password is not the default user.
#[test]
fn it_logs_in_as_all_other_commands() {
    let cluster = Cluster::start_with(1, &DURABLE);
    let ask = |login: &str| {
        let url = cluster[0].url().replace("redis://", &format!("redis://{login}@"));
        stdout(&bare(&["-q", "-S", &url, "doctor"]).output().unwrap())
    };
    assert!(!ask(":secret").contains("login"), "{}", ask(":secret"));
    cluster[0].cli(&["ACL", "SETUSER", "locker", "on", "nopass", "~*", "+set", "+eval", "+get"]);
    let said = ask("locker");
    assert!(said.contains("(NOPERM)") && said.contains("ACL SETUSER locker +eval +get +pttl +pexpire +del"), "{said}");
}

/// The rules for a user do not name commands that the server lacks.
#[test]
fn a_sentinel_is_recognised_without_further_advice() {
    let directory = TempDir::new();
    let port = free_port();
    let path = directory.path().join("sentinel.conf");
    std::fs::write(&path, format!("port {port}\nbind 127.0.0.1\ndir {}\n", directory.path().display())).unwrap();
    let mut command = support::node::server_command();
    let sentinel = Running::start({
        command.arg(&path).arg("--sentinel");
        command
    });
    assert!(wait_for(SOON, || std::net::TcpStream::connect(("127.0.0.1", port)).is_ok()));
    let output = bare(&["--json", "-S", &format!("redis://127.0.0.1:{port}"), "doctor"]).output().unwrap();
    let found = checks(&output);
    assert!(has(&found, "error", "sentinel", &[1]) && found.len() == 1, "{output:?}");
    // With the master's name, it leads there.
    let master = Node::start(&DURABLE);
    let monitor = ["SENTINEL", "MONITOR", "shop", "127.0.0.1", &master.port().to_string(), "1"];
    assert_eq!(Node::given(&format!("redis://127.0.0.1:{port}")).cli(&monitor), "OK");
    let url = format!("redis+sentinel://127.0.0.1:{port}/shop");
    for command in [&["doctor"][..], &["top", "-c", "1"], &["lock", "-t", "30s", "x"]] {
        let output = bare(&[&["--json", "-S", &url], command].concat()).output().unwrap();
        assert!([0, 1].contains(&code(&output)) && !stdout(&output).contains("error"), "{output:?}");
    }
    assert!(master.pttl_ms("x") > 0);
    drop(sentinel);
}

/// One server is less available than three, which is a choice and no misconfiguration.
#[test]
fn a_single_server_that_keeps_its_data_passes() {
    let cluster = Cluster::start_with(1, &DURABLE);
    let output = redlock(&cluster, &["--json", "doctor"]).output().unwrap();
    assert_eq!(code(&output), 0, "{output:?}");
    assert_eq!(checks(&output), [], "{output:?}");
}

#[test]
fn one_server_under_two_names_is_one_vote() {
    let cluster = Cluster::start_with(2, &DURABLE);
    let urls = [cluster[0].url(), cluster[0].url().replace("127.0.0.1", "localhost"), cluster[1].url()].join(",");
    let output = bare(&["--json", "doctor"]).env("REDLOCK_SERVERS", urls).output().unwrap();
    assert_eq!(code(&output), 78, "{output:?}");
    assert!(has(&checks(&output), "error", "same-server", &[1, 2]), "{output:?}");
}

#[test]
fn missing_permissions_are_named() {
    let cluster = Cluster::start_with(1, &DURABLE);
    cluster[0].cli(&["ACL", "SETUSER", "least", "on", ">pw", "~*", "+set", "+eval", "+get", "+del"]);
    let url = cluster[0].url().replace("redis://", "redis://least@");
    let output = bare(&["-S", &url, "--json", "doctor"]).env("REDLOCK_PASSWORD", "pw").output().unwrap();
    assert_eq!(code(&output), 78, "{output:?}");
    let found = checks(&output);
    assert!(has(&found, "error", "permission", &[1]), "extension needs more: {output:?}");
    assert!(has(&found, "warning", "hidden-info", &[1]), "{found:?}");
    assert!(has(&found, "note", "tracking", &[1]), "{found:?}");
    let cures = stdout(&output);
    for cure in
        ["+eval +get +pttl +pexpire", "+info", "+client|tracking +client|caching", "+client|info +client|kill", "+time"]
    {
        assert!(cures.contains(&format!("ACL SETUSER least {cure}")), "{cure}: {cures}");
    }
    // Typing what it says cures what it names.
    let found = json(&output)["findings"].as_array().cloned().expect("findings");
    for cure in found.iter().filter_map(|finding| finding["cure"].as_str()) {
        let typed: Vec<&str> = cure.split(';').next().unwrap_or_default().split_whitespace().collect();
        if typed.first() == Some(&"ACL") {
            assert_eq!(cluster[0].cli(&typed).trim(), "OK", "{cure}");
        }
    }
    let again = bare(&["-S", &url, "--json", "doctor"]).env("REDLOCK_PASSWORD", "pw").output().unwrap();
    let left = checks(&again);
    let unchecked = ("note".to_owned(), "persistence".to_owned(), vec![1]);
    assert_eq!(left, [unchecked], "this needs a permission that locking does not: {again:?}");
    let secured = cluster[0].url().replace("redis://", "rediss://");
    let none = bare(&["-S", &secured, "--connect-timeout", "1s", "doctor"]).output().unwrap();
    assert!(code(&none) == 78 && stdout(&none).contains("use redis:// instead of rediss://"), "{none:?}");
    // A user for certain names: more permissions for commands would not help.
    cluster[0].cli(&["ACL", "SETUSER", "least", "resetkeys", "~locks:*", "~{locks:*"]);
    for (prefix, severity) in [("", Some("warning")), ("other:", Some("error")), ("locks:", None)] {
        let output =
            bare(&["-S", &url, "-k", prefix, "--json", "doctor"]).env("REDLOCK_PASSWORD", "pw").output().unwrap();
        let found: Vec<_> = checks(&output).into_iter().filter(|(_, check, _)| check.contains("permission")).collect();
        let expected = severity.map(|severity| (severity.to_owned(), "key-permission".to_owned(), vec![1]));
        assert_eq!(found, Vec::from_iter(expected), "{output:?}");
    }
    let wrong = bare(&["-S", &url, "doctor"]).env("REDLOCK_PASSWORD", "wrong").output().unwrap();
    assert!(code(&wrong) == 78 && stdout(&wrong).contains("ACL GETUSER"), "{wrong:?}");
}

#[test]
fn a_slow_node_is_compared_with_the_timeout_and_the_ttl() {
    let cluster = Cluster::start_with(3, &DURABLE);
    let far = Proxy::to(cluster[1].port());
    far.delay(30);
    let urls = [cluster[0].url(), far.url(), cluster[2].url()].join(" ");
    let ask = |ttl: &str| {
        bare(&["--node-timeout", "100ms", "--json", "doctor", "-t", ttl])
            .env("REDLOCK_SERVERS", &urls)
            .output()
            .unwrap()
    };
    let output = ask("500ms");
    assert_eq!(code(&output), 1, "warnings: {output:?}");
    assert!(has(&checks(&output), "warning", "ttl", &[2]), "{output:?}");
    assert!(has(&checks(&output), "warning", "node-timeout", &[2]), "{output:?}");
    let output = ask("1h");
    assert!(!has(&checks(&output), "warning", "ttl", &[2]), "{output:?}");
    assert!(stdout(&output).contains("--node-timeout "), "{output:?}");
}

#[test]
fn clocks_that_are_off_or_run_too_fast_are_named() {
    let cluster = Cluster::from_nodes(vec![
        Node::start(&DURABLE),
        Node::start_in(wrong_clock(30_000, 0), &DURABLE),
        Node::start(&DURABLE),
        Node::start_in(wrong_clock(0, 900_000), &DURABLE),
        Node::start(&DURABLE),
    ]);
    let output = redlock(&cluster, &["--json", "doctor"]).output().unwrap();
    let found = checks(&output);
    assert!(has(&found, "warning", "clock-offset", &[2]), "{output:?}");
    assert!(has(&found, "error", "clock-rate", &[4]), "{output:?}");
    assert!(!found.iter().any(|(_, _, nodes)| [1, 3, 5].iter().any(|node| nodes.contains(node))), "{output:?}");
    let strict =
        redlock(&cluster, &["--json", "doctor", "--restart-guard", "strict", "--max-ttl", "1m"]).output().unwrap();
    assert!(has(&checks(&strict), "error", "clock-offset", &[2]), "{strict:?}");
}

#[test]
fn what_a_crash_loses_is_told_by_its_severity() {
    let cluster = Cluster::from_nodes(vec![
        Node::start(&DURABLE),
        Node::start(&["--appendonly", "yes"]),
        Node::start(&["--save", "3600", "1"]),
    ]);
    let ask = |arguments: &[&str]| redlock(&cluster, &[&["--json", "doctor"], arguments].concat()).output().unwrap();
    let seen = ask(&[]);
    assert_eq!(code(&seen), 1, "{seen:?}");
    assert!(has(&checks(&seen), "note", "persistence", &[2]), "{seen:?}");
    assert!(has(&checks(&seen), "warning", "persistence", &[3]), "{seen:?}");
    let off = ask(&["--restart-guard", "off"]);
    assert_eq!(code(&off), 78, "{off:?}");
    assert!(has(&checks(&off), "error", "persistence", &[2]), "{off:?}");
    assert!(has(&checks(&off), "error", "persistence", &[3]), "{off:?}");
    cluster[1].cli(&["CONFIG", "SET", "appendonly", "no"]);
    cluster[2].cli(&["CONFIG", "SET", "save", ""]);
    let text = redlock(&cluster, &["doctor"]).output().unwrap();
    assert!(stdout(&text).contains("warning: each of nodes 2,3: keeps no data on disk"), "{text:?}");
    let strict = ask(&["--restart-guard", "strict", "--max-ttl", "1m"]);
    assert_eq!((code(&strict), checks(&strict)), (0, vec![]), "{strict:?}");
}

#[test]
fn a_master_with_replicas_needs_clients_that_wait_for_them() {
    let master = Node::start(&[&DURABLE[..], &["--repl-diskless-sync-delay", "0"]].concat());
    let doctor = |parameters: &str| {
        let url = master.url() + parameters;
        bare(&["-S", &url, "--node-timeout", "4s", "--json", "doctor"]).output().unwrap()
    };
    let finds = |parameters, severity, check, words| {
        let output = doctor(parameters);
        assert!(has(&checks(&output), severity, check, &[1]) && stdout(&output).contains(words), "{output:?}");
    };
    finds("?min_replicas=1", "error", "min-replicas", "0 of 1 replicas confirmed");
    let _replica = Node::start(&["--replicaof", "127.0.0.1", &master.port().to_string()]);
    let is_content = || code(&doctor("?min_replicas=1")) == 0;
    assert!(support::wait_for(std::time::Duration::from_secs(30), is_content), "{:?}", doctor("?min_replicas=1"));
    finds("?min_replicas=1", "note", "failover-ttl", "REDLOCK_TTL=90s");
    master.cli(&["CONFIG", "SET", "appendonly", "no"]);
    finds("?min_replicas=1", "warning", "persistence", "let a replica take over");
    finds("", "note", "one-replica", "REDLOCK_MIN_REPLICAS=1 and REDLOCK_TTL=90s");
    assert_eq!(checks(&doctor("")).len(), 2, "only persistence and the single replica");
    finds("?min_replicas=0", "warning", "has-replicas", "min_replicas is 0");
    master.cli(&["ACL", "SETUSER", "default", "-wait"]);
    finds("", "warning", "has-replicas", "ACL SETUSER default +wait");
    master.cli(&["CONFIG", "SET", "min-replicas-to-write", "1"]);
    finds("", "note", "has-replicas", "keep min-replicas-to-write");
    assert_eq!(stdout(&doctor("")).contains("needs Redis 7.0 or later"), support::server_version().major < 7);
    finds("?min_replicas=1", "error", "min-replicas", "ACL SETUSER default +wait");
}

#[test]
fn the_ttl_that_a_job_needs_follows_from_the_settings_of_sentinel() {
    let master = Node::start(&["--repl-diskless-sync-delay", "0"]);
    let _replica = Node::start(&["--replicaof", "127.0.0.1", &master.port().to_string()]);
    assert!(wait_for(SOON, || master.cli(&["INFO", "replication"]).contains("connected_slaves:1")));
    let sentinel = Sentinel::start(&master, "sentinel down-after-milliseconds main 30000");
    let url = format!("redis+sentinel://127.0.0.1:{}/main", sentinel.port());
    let said = stdout(&bare(&["doctor", &url]).output().unwrap());
    for words in ["about 34 s (down-after-milliseconds 30000)", "a TTL of 57 s", "REDLOCK_TTL=65s", "no spare replica"]
    {
        assert!(said.contains(words), "{words}: {said}");
    }
    let said = stdout(&bare(&["doctor", &url]).env("REDLOCK_TTL", "2m").output().unwrap());
    assert!(said.contains("nothing to do") && !said.contains("REDLOCK_TTL="), "{said}");

    // A TTL of 21 s would do. The CLI's default is longer than that, but the packages' default is not. The advice
    // does not shorten the CLI's TTL.
    assert_eq!(sentinel.cli(None, &["SENTINEL", "SET", "main", "down-after-milliseconds", "1000"]), "OK");
    let said = stdout(&bare(&["doctor", &url]).output().unwrap());
    assert!(said.contains("default TTL is 10.0 s") && said.contains("export REDLOCK_TTL=30s"), "{said}");
    let said = stdout(&bare(&["--max-ttl", "15s", "doctor", &url]).output().unwrap());
    assert!(said.contains("first raise the option max_ttl (--max-ttl) to 21 s"), "{said}");
}

#[test]
fn the_only_master_of_a_cluster_is_healthy_for_a_user_who_may_not_list_the_members() {
    let durable = |_| DURABLE.map(str::to_owned).to_vec();
    let Some(cluster) = support::cluster_mode::configured_members(1, 0, durable) else { return };
    let doctor = |url: &str| bare(&["--json", "doctor", url]).output().unwrap();
    let usual = checks(&doctor(&cluster[0].url()));
    for denied in ["-cluster|nodes", "-cluster"] {
        let user = ["ACL", "SETUSER", "limited", "reset", "on", "nopass", "~*", "+@all", denied];
        assert_eq!(cluster[0].cli(&user), "OK");
        let output = doctor(&cluster[0].url().replace("redis://", "redis://limited@"));
        assert_eq!((code(&output), &checks(&output)), (0, &usual), "{denied}: {output:?}");
    }
}

#[test]
fn the_ttl_that_a_job_needs_follows_from_the_settings_of_a_cluster() {
    let Some(cluster) = support::cluster_mode::members_with(1, 1) else { return };
    support::cluster_mode::set_node_timeout(&cluster, "1500");
    let said = stdout(&bare(&["doctor", &cluster[0].url()]).env("REDLOCK_TTL", "10s").output().unwrap());
    assert!(said.contains("about 6 s (cluster-node-timeout 1500)") && said.contains("REDLOCK_TTL=23s"), "{said}");
}

#[test]
fn advice_to_set_a_prefix_points_to_the_change_in_two_steps() {
    let cluster = Cluster::start_with(1, &DURABLE);
    // Without tracking, a server looks like a proxy.
    assert_eq!(cluster[0].cli(&["ACL", "SETUSER", "default", "-client"]), "OK");
    let advice = stdout(&redlock(&cluster, &["doctor"]).output().unwrap());
    let advice = Vec::from_iter(advice.split_whitespace()).join(" ");
    assert!(advice.contains("--prefix '{locks}:'") && advice.contains("Changing the key prefix"), "{advice}");
}
