//! `redlock status` without a name.

use crate::{Running, await_waiter, bare, code, json, redlock, stderr, stdout};
use support::{Cluster, cluster_mode};

/// An owner token of a client without a label.
const TOKEN: &str = "0123456789ab4def8123456789abcdef";

/// Runs a command that must succeed, and returns its output.
#[track_caller]
fn succeed(cluster: &Cluster, line: &str) -> String {
    let output = redlock(cluster, &line.split(' ').collect::<Vec<_>>()).output().unwrap();
    assert_eq!(code(&output), 0, "{line}: {output:?}");
    stdout(&output).trim_end().to_owned()
}

#[track_caller]
fn names(cluster: &Cluster, options: &str) -> Vec<String> {
    let listed: serde_json::Value = serde_json::from_str(&succeed(cluster, &format!("status {options}"))).unwrap();
    assert_eq!(listed["complete"], true);
    listed["locks"].as_array().unwrap().iter().map(|lock| lock["name"].as_str().unwrap().to_owned()).collect()
}

/// Leaves only the second permit of a semaphore held, which is not stored under the lock's own key.
fn take_second_permit(cluster: &Cluster, name: &str) {
    let tokens = [(); 2].map(|()| succeed(cluster, &format!("lock -t 30s --limit 2 {name}")));
    let holds_first = |token: &&String| cluster.iter().any(|node| node.cli(&["GET", name]).starts_with(*token));
    succeed(cluster, &format!("unlock {name} {}", tokens.iter().find(holds_first).unwrap()));
}

#[test]
fn every_kind_of_lock_is_listed_with_its_holders_and_its_time() {
    let cluster = Cluster::start(3);
    assert_eq!(succeed(&cluster, "status"), "no locks are held");
    for line in [
        "lock -t 30s --fence plain",
        "lock -t 30s -s read",
        "lock -t 30s -s read",
        "lock -t 30s a -a b",
        "run -n --min-hold 1m rest true",
    ] {
        succeed(&cluster, line);
    }
    take_second_permit(&cluster, "permit");
    for node in cluster.iter() {
        node.cli(&["SET", "unlabelled\x1b", TOKEN, "PX", "60000"]);
    }
    cluster[0].cli(&["SET", "minority", TOKEN, "PX", "60000"]);
    assert_eq!(names(&cluster, "--json"), ["a", "b", "permit", "plain", "read", "rest", "unlabelled\x1b"]);

    cluster[0].kill();
    let table = succeed(&cluster, "status");
    let rows = |name: &str| table.lines().filter(|row| row.starts_with(name)).collect::<Vec<_>>();
    let holder = format!(":{}", std::process::id());
    assert!(rows("plain ")[0].contains(" s  held by ") && rows("plain ")[0].ends_with(&holder), "{table}");
    assert_eq!((rows("read ").len(), rows("permit ").len(), rows("unlabelled\\u{1b} ").len()), (2, 1, 1), "{table}");
    assert!(rows("read ").iter().all(|row| row.contains("shared by ")), "{table}");
    assert!(rows("rest ")[0].ends_with("kept for its minimum hold time"), "{table}");

    cluster[1].kill();
    let output = redlock(&cluster, &["status", "--connect-timeout", "200ms"]).output().unwrap();
    assert_eq!((code(&output), stdout(&output).as_str()), (69, ""), "{output:?}");
}

#[test]
fn a_lock_that_is_split_between_owners_is_shown_as_blocked() {
    let cluster = Cluster::start(3);
    let status = |arguments: &[&str]| redlock(&cluster, &["status"]).args(arguments).output().unwrap();
    cluster[0].cli(&["SET", "split", TOKEN, "PX", "60000"]);
    assert!(stdout(&status(&["split"])).starts_with("split: free, but a minority"));
    assert_eq!(json(&status(&["--json", "split"]))["blocked"], false);

    cluster[1].cli(&["SET", "split", "another owner", "PX", "36000000"]);
    let output = status(&["split"]);
    let text = stdout(&output);
    assert_eq!(code(&output), 1);
    assert!(text.starts_with("split: blocked by ") && text.contains(" s left: nodes 1,2\n"), "{text}");
    assert!(!text.contains("held"), "{text}");
    let table = succeed(&cluster, "status");
    let row: Vec<&str> = table.lines().nth(1).unwrap().split_whitespace().collect();
    assert_eq!((row[0], row[2], row[3], row[4]), ("split", "s", "-", "blocked"), "{table}");
    assert!(row[1].parse::<f64>().unwrap() <= 60.0, "the first expiry frees a quorum: {table}");
    let lock = &json(&status(&["--json"]))["locks"][0];
    assert_eq!((&lock["state"], &lock["held"], &lock["blocked"]), (&"free".into(), &false.into(), &true.into()));
}

#[test]
fn a_node_that_hangs_is_named_and_gets_only_the_configured_time() {
    let cluster = Cluster::start(3);
    succeed(&cluster, "lock -t 30s job");
    cluster[2].stop();
    let run = |command: &[&str]| {
        redlock(&cluster, command).args(["--node-timeout", "1s", "--connect-timeout", "1s"]).output().unwrap()
    };
    let output = run(&["status", "--json"]);
    let listed = json(&output);
    assert_eq!((code(&output), &listed["locks"][0]["name"]), (0, &"job".into()), "{output:?}");
    assert_eq!([0, 1, 2].map(|node| listed["nodes"][node]["answered"] == true), [true, true, false]);
    // The message names the timeout that has passed.
    let error = listed["nodes"][2]["error"].as_str().unwrap();
    assert_eq!(json(&run(&["status", "--json", "job"]))["nodes"][2]["message"], error);
    let url = listed["nodes"][2]["url"].as_str().unwrap();
    assert!(stderr(&output).contains(&format!("node 3 {url} could not be searched: {error}")), "{output:?}");
}

#[test]
fn the_keys_of_the_application_are_not_listed() {
    let cluster = Cluster::start(1);
    for (key, value) in [
        ("page", "<html>"),
        ("empty", ""),
        ("digest", "d41d8cd98f00b204e9800998ecf8427e"),
        ("uuid", "01234567-89ab-4def-8123-456789abcdef"),
        ("longer", &format!("{TOKEN}0")),
        ("mail", "somebody@example.org"),
    ] {
        cluster[0].cli(&["SET", key, value, "PX", "60000"]);
    }
    cluster[0].cli(&["SET", "permanent", TOKEN]);
    cluster[0].cli(&["HSET", "hash", "field", TOKEN]);
    succeed(&cluster, "lock -t 30s -k [l]*: job");
    succeed(&cluster, "lock -t 30s other:[l]*:job");
    assert_eq!(names(&cluster, "--json"), ["[l]*:job", "other:[l]*:job"]);
    assert_eq!(names(&cluster, "--json -k [l]*:"), ["job"]);
}

#[test]
fn application_data_under_the_prefix_is_counted_but_not_shown() {
    let cluster = Cluster::start(3);
    for node in cluster.iter() {
        node.cli(&["SET", "shop:session", "private", "EX", "600"]);
        node.cli(&["SET", "shop:invoice", "10452"]);
        node.cli(&["SET", "shop:api-key", TOKEN]);
        node.cli(&["SET", "other:shop:page", "html"]);
    }
    let status = |options: &[&str]| redlock(&cluster, &["status", "-k", "shop:"]).args(options).output().unwrap();
    let output = status(&[]);
    assert_eq!((code(&output), stdout(&output).as_str()), (0, ""));
    assert!(stderr(&output).contains("left out 3 keys") && stderr(&output).contains("--any-token"), "{output:?}");

    succeed(&cluster, "lock -t 30s -k shop: report");
    assert_eq!(names(&cluster, "--json -k shop:"), ["report"]);
    let output = status(&["--json", "-q"]);
    assert_eq!((&json(&output)["keys_left_out"], stderr(&output).as_str()), (&3.into(), ""));
    assert!(!stdout(&output).contains("private") && !stdout(&output).contains(TOKEN), "{output:?}");

    assert_eq!(names(&cluster, "--json -k shop: --any-token"), ["api-key", "invoice", "report", "session"]);
    assert_eq!(json(&status(&["--json", "--any-token"]))["keys_left_out"], 0);
    assert_eq!(names(&cluster, "--json --any-token"), ["shop:report"]);
    assert_eq!(code(&status(&["--any-token", "report"])), 64);
}

#[test]
fn the_keys_of_locks_do_not_count_as_left_out() {
    for prefix in ["l:", "{l}:"] {
        let cluster = Cluster::start(1);
        let permit = "lock -t 30s --limit 2 permit";
        for line in [
            "lock -t 30s --fence plain",
            "lock -t 30s -s read",
            "lock -t 30s a -a b",
            permit,
            permit,
            "run -n --min-hold 1m rest true",
        ] {
            succeed(&cluster, &format!("-k {prefix} {line}"));
        }
        let chosen = format!("{prefix}chosen");
        cluster[0].cli(&["SET", &chosen, "task-1", "EX", "600"]);
        let _waiter = Running::start(redlock(&cluster, &["-k", prefix, "run", "chosen", "true"]));
        await_waiter(&cluster, &chosen);
        let output = redlock(&cluster, &["-k", prefix, "status", "--json"]).output().unwrap();
        assert_eq!((&json(&output)["keys_left_out"], stderr(&output).as_str()), (&0.into(), ""));
    }
}

#[test]
fn a_node_that_refuses_to_show_its_keys_does_not_turn_them_into_locks() {
    let cluster = Cluster::start(3);
    for node in cluster.iter() {
        node.cli(&["SET", "shop:session", "private", "EX", "600"]);
        node.cli(&["SET", "shop:api-key", TOKEN]);
        node.cli(&["SET", "shop:report", TOKEN, "EX", "600"]);
    }
    for refused in ["-getrange", "-pttl"] {
        cluster[0].cli(&["ACL", "SETUSER", "default", "+@all", refused]);
        assert_eq!(names(&cluster, "--json -k shop:"), ["report"], "{refused}");
        assert_eq!(names(&cluster, "--json"), ["shop:report"], "{refused}");
    }
}

#[test]
fn a_search_that_stops_at_its_limit_says_so() {
    let cluster = Cluster::start(1);
    let fill = "for i = 1, 3000 do redis.call('SET', i, i % 10 == 0 and ARGV[1] or 'data', 'PX', 600000) end";
    cluster[0].cli(&["EVAL", fill, "0", TOKEN]);
    assert_eq!(names(&cluster, "--json").len(), 300);
    let output = redlock(&cluster, &["status", "--json", "--max-keys", "1000"]).output().unwrap();
    assert_eq!((code(&output), &json(&output)["complete"]), (0, &false.into()));
    assert!(stderr(&output).contains("incomplete") && stderr(&output).contains("--max-keys"), "{output:?}");
}

#[test]
fn a_user_sees_its_own_locks_or_learns_which_permission_is_missing() {
    let cluster = Cluster::start(1);
    for line in ["lock -t 30s mine", "lock -t 30s theirs"] {
        succeed(&cluster, line);
    }
    cluster[0].cli(&["ACL", "SETUSER", "locker", "on", "nopass", "~mine*", "+@all"]);
    assert_eq!(names(&cluster, "--json --user locker"), ["mine"]);
    for refused in ["-getrange", "-scan"] {
        cluster[0].cli(&["ACL", "SETUSER", "locker", "+@all", refused]);
        let output = redlock(&cluster, &["status", "--user", "locker"]).output().unwrap();
        assert!(code(&output) == 78 && stderr(&output).contains("needs +scan and +getrange"), "{output:?}");
    }
}

#[test]
fn the_locks_of_a_cluster_are_found_through_any_member() {
    let Some(cluster) = cluster_mode::members_with(2, 0) else { return };
    let run = |arguments: &[&str]| bare(&["-S", &cluster[1].url(), "-k", "{locks}:"]).args(arguments).output().unwrap();
    assert_eq!(code(&run(&["lock", "-t", "30s", "job"])), 0);
    assert_eq!(json(&run(&["status", "--json"]))["locks"][0]["name"], "job");
    assert_eq!(json(&run(&["top", "--json", "-c", "1"]))["nodes"][0]["keys"], 1);
}

#[test]
fn a_semaphore_in_a_cluster_is_listed_once() {
    let Some(cluster) = cluster_mode::members_with(1, 0) else { return };
    take_second_permit(&cluster, "permit");
    assert_eq!(names(&cluster, "--json"), ["permit"]);
}

#[test]
fn guessing_the_command_list_does_not_suggest_a_hidden_one() {
    let said = stderr(&bare(&["list"]).output().unwrap());
    assert!(said.contains("'list'") && !said.contains("__"), "{said}");
}
