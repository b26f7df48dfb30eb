//! Locks on several names, shared ones, those with several holders, and those that last for a minimum time.

use std::fs::File;
use std::time::{Duration, Instant};

use crate::{PATIENT, Running, SOON, bare, code, is_held, json, redlock, stderr, stdout};
use redlock::engine::{LockRequest, Options, Redlock};
use support::{Cluster, TempDir, resource, wait_for};

#[test]
fn several_names_are_locked_together_or_not_at_all() {
    let cluster = Cluster::start(3);
    let [one, other] = [resource("stock"), resource("stock")];
    let job = Running::begin(redlock(&cluster, &["run", &one, "-a", &other, "--", "sh", "-c", PATIENT]));
    assert!(is_held(&cluster, &one) && is_held(&cluster, &other));
    let free = resource("stock");
    let output = redlock(&cluster, &["run", "-n", &free, "--and", &other, "true"]).output().unwrap();
    assert_eq!(code(&output), 1, "{output:?}");
    assert!(stderr(&output).contains(&format!("\"{other}\" is held by ")), "the name that is taken: {output:?}");
    assert_eq!(cluster.holding(&free), 0);
    job.lose_key(&cluster, &other);
    let output = job.finish();
    assert_eq!(code(&output), 76, "{output:?}");
    assert!(stderr(&output).contains(&format!("{other}: nodes 1,2,3: the key was deleted")), "{output:?}");
    assert_eq!(cluster.holding(&one), 0, "released");
}

#[test]
fn one_name_and_the_token_extend_and_release_all() {
    let cluster = Cluster::start(3);
    let [one, other] = [resource("stock"), resource("stock")];
    let token = stdout(&redlock(&cluster, &["lock", "-t", "9", &one, "-a", &other]).output().unwrap());
    let token = token.trim();
    assert_eq!(code(&redlock(&cluster, &["extend", "-t", "60", &other, token]).output().unwrap()), 0);
    assert!(cluster.iter().filter(|node| node.pttl_ms(&one) > 30_000).count() >= 2);
    let status = stdout(&redlock(&cluster, &["status", &other]).output().unwrap());
    assert!(status.contains("held by ") && status.contains(token), "{status}");
    assert_eq!(code(&redlock(&cluster, &["unlock", &other, token]).output().unwrap()), 0);
    assert!(cluster.holding(&one) == 0 && cluster.holding(&other) == 0);
}

#[test]
fn readers_run_beside_each_other_and_a_writer_alone() {
    let cluster = Cluster::start(3);
    let name = resource("index");
    // A reader notices a loss only with its next extension.
    let reader = Running::begin(redlock(&cluster, &["run", "-t", "6s", "--shared", &name, "sh", "-c", PATIENT]));
    assert_eq!(code(&redlock(&cluster, &["run", "-n", "--shared", &name, "true"]).output().unwrap()), 0);
    assert_eq!(code(&redlock(&cluster, &["run", "-n", &name, "true"]).output().unwrap()), 1);
    let status = redlock(&cluster, &["status", &name]).output().unwrap();
    assert!(code(&status) == 0 && stdout(&status).contains(": shared, "), "{status:?}");
    reader.lose_key(&cluster, &name);
    let lost = reader.finish();
    assert!(stderr(&lost).contains("nodes 1,2,3: the key was deleted"), "{lost:?}");
    assert_eq!(code(&redlock(&cluster, &["run", "-n", &name, "true"]).output().unwrap()), 0);
    assert_eq!(code(&redlock(&cluster, &["status", &name]).output().unwrap()), 1);
}

/// The number may stand in the configuration, which all machines can share.
#[test]
fn as_many_jobs_run_at_one_time_as_the_limit_says() {
    let (cluster, directory) = (Cluster::start(3), TempDir::new());
    let name = resource("convert");
    let path = directory.path().join("redlock.toml");
    std::fs::write(&path, format!("[locks.\"{name}\"]\nlimit = 2\n")).unwrap();
    let path = path.to_str().expect("UTF-8");
    let [first, _second] =
        [(); 2].map(|()| Running::begin(redlock(&cluster, &["run", "--limit", "2", &name, "sh", "-c", PATIENT])));
    let third = ["--config", path, "run", "-n", &name, "true"];
    assert_eq!(code(&redlock(&cluster, &third).output().unwrap()), 1);
    let top = json(&redlock(&cluster, &["--json", "top", "-c", "1"]).output().unwrap());
    let sum = |counts: &serde_json::Value| {
        counts.as_object().expect("by prefix").values().filter_map(serde_json::Value::as_u64).sum::<u64>()
    };
    assert_eq!((sum(&top["locks"]), sum(&top["waiting"])), (2, 0), "{top}");
    first.signal(libc::SIGTERM);
    first.finish();
    let output = redlock(&cluster, &third).output().unwrap();
    assert_eq!(code(&output), 0, "a place is free: {output:?}");
}

#[test]
fn the_last_of_256_permits_is_taken_shown_released_and_freed_by_force() {
    for cluster in [Cluster::start(1), Cluster::start(3)] {
        let run = |line: &str| redlock(&cluster, &Vec::from_iter(line.split(' '))).output().unwrap();
        let holder_count = || json(&run("--json status api"))["holders"].as_array().expect("a list").len();
        let patient = Options { node_timeout_ms: 10_000, stall_timeout_ms: 20_000, ..Options::default() };
        let others = Redlock::new(&cluster.urls(), &patient).unwrap();
        let permit = LockRequest {
            resource: "api".into(),
            limit: 127,
            ttl_ms: 600_000,
            wait_ms: 20_000,
            ..LockRequest::default()
        };
        let _leases = [(); 127].map(|()| others.lock(&permit).expect("room"));

        let token = stdout(&run("lock -t 5m --limit 128 api"));
        assert_eq!(code(&run("run -n --limit 128 api true")), 1);
        assert_eq!(holder_count(), 128);
        assert_eq!(code(&run(&format!("unlock api {}", token.trim()))), 0);
        assert_eq!(holder_count(), 127);

        assert_eq!(code(&run("lock -t 5m --limit 128 api")), 0);
        assert_eq!(stdout(&run("unlock --force api")).lines().count(), 128);
        assert_eq!(holder_count(), 0);
    }
}

#[test]
fn what_the_configuration_says_of_a_lock_counts_for_every_command() {
    let (cluster, directory) = (Cluster::start(1), TempDir::new());
    let path = directory.path().join("redlock.toml");
    std::fs::write(&path, "ttl = \"9s\"\n[locks.convert]\nlimit = 3\n[locks.copy]\nttl = \"60s\"").unwrap();
    let run = |arguments: &[&str]| {
        redlock(&cluster, &[&["--config", path.to_str().expect("UTF-8")], arguments].concat()).output().unwrap()
    };
    let token = stdout(&run(&["lock", "-t", "5", "copy"]));
    assert_eq!(code(&run(&["extend", "copy", token.trim()])), 0);
    assert!(cluster[0].pttl_ms("copy") > 50_000);
    let output = run(&["lock", "-t", "30s", "move", "-a", "convert"]);
    assert!(code(&output) == 64 && stderr(&output).contains("the configuration file sets a limit"), "{output:?}");
    assert_eq!(
        code(&run(&["lock", "-t", "30s", "move", "-a", "convert", "--limit", "1"])),
        0,
        "the command line counts"
    );
}

/// Jobs have died, and somebody has to find and release their locks.
#[test]
fn everybody_who_holds_a_lock_is_named_and_can_be_released() {
    let cluster = Cluster::start(3);
    for (kind, verb) in [(&["--shared"][..], "shared"), (&["--limit", "2"], "held")] {
        let name = resource("holders");
        let lock = || {
            let output = redlock(&cluster, &[&["lock", "-t", "60s", &name], kind].concat()).output().unwrap();
            stdout(&output).trim().to_owned()
        };
        let mut tokens = [lock(), lock()];
        let status = || json(&redlock(&cluster, &["--json", "status", &name]).output().unwrap());
        let named = || {
            let holders = status()["holders"].as_array().expect("a list").clone();
            let mut tokens: Vec<String> = holders.iter().map(|one| one["token"].as_str().unwrap().to_owned()).collect();
            tokens.sort();
            tokens
        };
        tokens.sort();
        assert!(wait_for(SOON, || named() == tokens), "{}", status());
        let (_, holder) = tokens[0].split_once('@').expect("a label");
        let text = stdout(&redlock(&cluster, &["status", &name]).output().unwrap());
        assert!(tokens.iter().all(|token| text.contains(token.as_str())), "{text}");
        let refused = redlock(&cluster, &["run", "-n", &name, "true"]).output().unwrap();
        assert!(code(&refused) == 1 && stderr(&refused).contains(&format!("{verb} by {holder}")), "{refused:?}");
        for _ in 0..2 {
            let token = status()["token"].as_str().expect("one of them").to_owned();
            assert_eq!(code(&redlock(&cluster, &["unlock", &name, &token]).output().unwrap()), 0);
        }
        assert_eq!(code(&redlock(&cluster, &["run", "-n", &name, "true"]).output().unwrap()), 0, "free at once");
    }
}

#[test]
fn a_refusal_names_the_readers_whatever_words_the_lock_name_has() {
    let cluster = Cluster::start(1);
    let name = resource("orders by date");
    let token = stdout(&redlock(&cluster, &["lock", "-t", "60s", "--shared", &name]).output().unwrap());
    let (_, reader) = token.trim().split_once('@').expect("a label");

    let refused = redlock(&cluster, &["run", "-n", &name, "true"]).output().unwrap();
    assert!(code(&refused) == 1 && stderr(&refused).contains(&format!("shared by {reader}")), "{refused:?}");
}

#[test]
fn a_job_runs_once_per_interval_however_short_it_is() {
    let cluster = Cluster::start(3);
    let name = resource("report");
    let run = |more: &[&str], job: &[&str]| {
        code(&redlock(&cluster, &[&["run", "-qn", "--min-hold", "4s"], more, &[&name], job].concat()).output().unwrap())
    };
    let full = File::options().write(true).open("/dev/full").expect("Linux has it");
    let unprinted =
        redlock(&cluster, &["lock", "-t", "30s", "--min-hold", "60s", &name]).stdout(full).output().unwrap();
    assert_eq!(code(&unprinted), 74, "{unprinted:?}");
    let begun = Instant::now();
    assert_eq!(run(&["--retry-failed", "-E", "9"], &["false"]), 1, "nobody has used the lock");
    assert_eq!(run(&["--retry-failed", "-E", "9"], &["sh", "-c", "exit 3"]), 3, "it failed, so that another tries");
    assert_eq!(run(&["-E", "9"], &["false"]), 1);
    assert_eq!(run(&["-E", "9"], &["true"]), 9, "the interval counts also if it failed");
    let status = redlock(&cluster, &["--json", "status", &name]).output().unwrap();
    assert_eq!((code(&status), json(&status)["state"].as_str()), (0, Some("held")), "{status:?}");
    assert_eq!(json(&status)["token"], "redlock-resting", "by which it can be ended");
    let status = stdout(&redlock(&cluster, &["status", &name]).output().unwrap());
    assert!(status.contains("kept for its minimum hold time, "), "{status}");
    let waited = redlock(&cluster, &["run", "-w", "20", &name, "true"]).output().unwrap();
    assert_eq!(code(&waited), 0, "{waited:?}");
    assert!(begun.elapsed() >= Duration::from_secs(4));
}

#[test]
fn a_minimum_hold_time_needs_a_wait() {
    let (cluster, directory) = (Cluster::start(1), TempDir::new());
    let path = directory.path().join("redlock.toml");
    std::fs::write(&path, "[locks.job]\nmin-hold = \"1s\"").unwrap();
    let run =
        |options: &[&str]| redlock(&cluster, &[&["run", "-q"], options, &["job", "echo"]].concat()).output().unwrap();

    for options in [["--min-hold", "1s"], ["--config", path.to_str().expect("UTF-8")]] {
        let output = run(&options);
        assert_eq!((code(&output), stdout(&output).as_str()), (64, ""), "{output:?}");
        assert!(stderr(&output).contains("use -n") && stderr(&output).contains("-w forever"), "{output:?}");
    }

    // Without a limit, every caller gets its turn.
    let begun = Instant::now();
    for _ in 0..2 {
        assert_eq!(stdout(&run(&["--min-hold", "1s", "-w", "forever"])), "\n");
    }
    assert_eq!(code(&redlock(&cluster, &["wait", "-w", "forever", "job"]).output().unwrap()), 0);
    assert!(begun.elapsed() >= Duration::from_secs(2));
}

#[test]
fn a_lock_that_nothing_extends_takes_its_ttl_from_no_default() {
    let (cluster, directory) = (Cluster::start(1), TempDir::new());
    let path = directory.path().join("redlock.toml");
    std::fs::write(&path, "ttl = \"9s\"\n[locks.copy]\nttl = \"10m\"").unwrap();
    let lock = |name| {
        redlock(&cluster, &["lock", name]).env("REDLOCK_CONFIG", &path).env("REDLOCK_TTL", "20s").output().unwrap()
    };

    let refused = lock("deploy");
    assert_eq!((code(&refused), cluster.holding("deploy")), (64, 0), "{refused:?}");
    assert!(stderr(&refused).contains("needs a TTL"), "{refused:?}");
    assert_eq!(code(&lock("copy")), 0);
    assert!(cluster[0].pttl_ms("copy") > 500_000);
}

#[test]
fn what_does_not_fit_together_is_wrong_usage() {
    for (arguments, reason) in [
        (&["run", "--shared", "--limit", "2", "x", "true"][..], "shared"),
        (&["lock", "-t", "30s", "--fence", "--shared", "x"], "fencing token"),
        (&["lock", "-t", "30s", "--limit", "0", "x"], "1 to 128"),
        (&["lock", "-t", "30s", "--limit", "129", "x"], "1 to 128 (for more permits, use several names)"),
        (
            &["--max-ttl", "40s", "run", "--min-hold", "50s", "x", "true"],
            "a minimum hold time of 50.0 s is longer than --max-ttl or max-ttl, 40.0 s",
        ),
    ] {
        let output = bare(&[&["-S", "unix:///dev/null"], arguments].concat()).output().unwrap();
        assert_eq!(code(&output), 64, "{output:?}");
        assert!(stderr(&output).contains(reason), "{output:?}");
    }
}
