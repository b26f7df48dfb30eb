//! What the search of `status` and `top` finds, and what it costs a server that an application uses too.

use serde_json::{Value, json};
use support::{Cluster, SOON, wait_for};

use crate::{Running, await_waiter, json, redlock, stdout};

const TOKEN: &str = "0123456789ab4def8123456789abcdef";

/// Returns the names that `status` lists, and what `top` counts as held.
fn found(cluster: &Cluster) -> (Value, Value) {
    let run = |arguments: &[&str]| json(&redlock(cluster, arguments).arg("--json").output().unwrap());
    let names = run(&["status"])["locks"].as_array().unwrap().iter().map(|lock| lock["name"].clone()).collect();
    (names, run(&["top", "-c", "1"])["locks"].clone())
}

#[test]
fn locks_of_redsync_and_locks_with_waiters_are_found() {
    let cluster = Cluster::start(1);
    for (key, value) in [("go/a", "3q2+7wAAAAD/AAAAAAAAAQ=="), ("own/a", "my token"), ("cache/a", "aGVsbA==")] {
        cluster[0].cli(&["SET", key, value, "EX", "600"]);
    }
    assert_eq!(found(&cluster), (json!(["go/a"]), json!({ "go/*": 1 })));
    let _waiter = Running::start(redlock(&cluster, &["run", "own/a", "true"]));
    await_waiter(&cluster, "own/a");
    assert_eq!(found(&cluster), (json!(["go/a", "own/a"]), json!({ "go/*": 1, "own/*": 1 })));
}

#[test]
fn under_a_prefix_a_lock_may_have_any_token() {
    // With a hash tag, the key of the fencing counter begins with the prefix too.
    for prefix in ["locks:", "{locks}:"] {
        let cluster = Cluster::start(1);
        let run =
            |arguments: &[&str]| json(&redlock(&cluster, arguments).args(["--json", "-k", prefix]).output().unwrap());
        run(&["lock", "-t", "30s", "--fence", "fenced"]);
        cluster[0].cli(&["SET", &format!("{prefix}chosen"), "task-1", "EX", "600"]);
        cluster[0].cli(&["SET", &format!("{prefix}permanent"), "task-2"]);
        cluster[0].cli(&["SET", &format!("cache:{prefix}page"), "html", "EX", "600"]);
        let listed = run(&["status", "--any-token"]);
        let names: Vec<_> = listed["locks"].as_array().unwrap().iter().map(|lock| &lock["name"]).collect();
        assert_eq!(names, ["chosen", "fenced", "permanent"]);
        assert_eq!(run(&["top", "-c", "1"])["locks"], json!({ format!("{prefix}*"): 3 }));
    }
}

#[test]
fn top_is_complete_only_if_a_quorum_was_searched() {
    let cluster = Cluster::start(3);
    let top = |options: &[&str]| redlock(&cluster, &["top", "-c", "1"]).args(options).output().unwrap();
    cluster[0].kill();
    assert_eq!(json(&top(&["--json"]))["complete"], true);
    cluster[1].cli(&["ACL", "SETUSER", "default", "-scan"]);
    assert_eq!(json(&top(&["--json"]))["complete"], false);
    cluster[1].kill();
    cluster[2].kill();
    assert_eq!(json(&top(&["--json"]))["complete"], false);
    assert!(stdout(&top(&[])).contains("too few nodes could be searched"));
}

#[test]
fn top_counts_locks_and_waiters_for_a_user_who_may_not_read_them() {
    let cluster = Cluster::start(3);
    for node in cluster.iter() {
        for (key, token) in [
            ("l:plain", TOKEN),
            ("l:a", "x:redlock-claim:"),
            ("l:a:redlock-queue:slot-00000000001", "y:redlock-claim:"),
        ] {
            node.cli(&["SET", key, token, "EX", "600"]);
        }
        node.cli(&["ACL", "SETUSER", "watcher", "on", "nopass", "~*", "+@all"]);
    }
    cluster[0].cli(&["SET", "l:minority", TOKEN, "EX", "600"]);
    let _waiter = Running::start(redlock(&cluster, &["-k", "l:", "run", "plain", "true"]));
    await_waiter(&cluster, "l:plain");
    let top =
        |options: &[&str]| redlock(&cluster, &["top", "-c", "1", "--user", "watcher"]).args(options).output().unwrap();
    // Each step takes a permission away on one more node.
    for (refused, node) in
        ["-getrange", "-pttl"].into_iter().flat_map(|refused| cluster.iter().map(move |node| (refused, node)))
    {
        node.cli(&["ACL", "SETUSER", "watcher", refused]);
        for prefix in ["l:", ""] {
            let top = json(&top(&["--json", "-k", prefix]));
            let counts = (&top["locks"], &top["waiting"], &top["complete"]);
            assert_eq!(counts, (&json!({ "l:*": 3 }), &json!({ "l:*": 1 }), &json!(true)), "{refused}: {top}");
        }
    }
    assert!(stdout(&top(&[])).contains("To name holders"));
}

#[test]
fn a_holder_may_have_another_permit_on_each_node() {
    let cluster = Cluster::start(3);
    let second = "a:redlock-queue:slot-00000000001";
    for (node, key, token) in [(0, "a", "stale"), (0, second, TOKEN), (1, "a", TOKEN)] {
        cluster[node].cli(&["SET", key, &format!("{token}:redlock-claim:a"), "EX", "600"]);
    }
    assert_eq!(found(&cluster), (json!(["a"]), json!({ "*": 1 })));
    assert_eq!(redlock(&cluster, &["wait", "-w", "0", "a"]).output().unwrap().status.code(), Some(1));
}

#[test]
fn top_continues_its_search_and_keeps_what_it_has_found() {
    let cluster = Cluster::start(1);
    cluster[0].cli(&["DEBUG", "POPULATE", "150000"]);
    cluster[0].cli(&["EVAL", "for i = 1, 100 do redis.call('SET', 'l:' .. i, ARGV[1], 'EX', 600) end", "0", TOKEN]);
    let output = redlock(&cluster, &["-k", "l:", "--json", "top", "-c", "16", "-i", "1ms"]).output().unwrap();
    let updates: Vec<Value> = stdout(&output).lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert!(updates[0]["locks"]["l:*"] != 100 && updates[0]["complete"] == false, "{}", updates[0]);
    assert_eq!(updates[15]["locks"]["l:*"], 100);
    let statistics = cluster[0].cli(&["INFO", "commandstats"]);
    let scans = statistics.split_once("cmdstat_scan:calls=").unwrap().1.split(',').next().unwrap();
    assert!(scans.parse::<u32>().unwrap() <= 100 + 15 * 10, "{scans}");
    assert!(stdout(&redlock(&cluster, &["-k", "l:", "top", "-c", "1"]).output().unwrap()).contains("incomplete"));
}

#[test]
fn names_that_do_not_fit_into_one_reply_are_fetched_in_smaller_pages() {
    let cluster = Cluster::start(1);
    cluster[0].cli(&["DEBUG", "POPULATE", "600", &"q".repeat(60_000)]);
    cluster[0].cli(&["SET", "a", TOKEN, "EX", "600"]);
    assert_eq!(json(&redlock(&cluster, &["--json", "status"]).output().unwrap())["locks"][0]["name"], "a");
}

#[test]
fn the_idle_time_of_keys_is_left_alone_where_the_server_allows_it() {
    let cluster = Cluster::start(1);
    cluster[0].cli(&["SET", "permanent", TOKEN]);
    cluster[0].cli(&["SET", "expiring", "html", "EX", "600"]);
    let is_idle = |key| cluster[0].cli(&["OBJECT", "IDLETIME", key]).parse::<u32>().unwrap() >= 2;
    assert!(wait_for(SOON, || is_idle("expiring")));
    assert_eq!(found(&cluster), (json!([]), json!({})));
    assert!(is_idle("permanent"));
    assert!(is_idle("expiring") || cluster[0].cli(&["CLIENT", "NO-TOUCH", "ON"]) != "OK");
}
