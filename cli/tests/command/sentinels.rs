//! What the command says about Sentinels and their URLs.

use std::process::Output;

use crate::{bare, code, json, stderr, stdout};
use support::proxy::Proxy;
use support::sentinel::Sentinel;
use support::spawn::free_port;
use support::tls::{Certificates, server_has_tls};
use support::{Node, Peer, SOON, wait_for};

/// Returns all that the command prints for this URL, which it must refuse.
#[track_caller]
fn refusal(url: &str, line: &str) -> String {
    let output = bare(&[]).env("REDLOCK_SERVERS", url).args(line.split(' ')).output().unwrap();
    assert_eq!(code(&output), 78, "{output:?}");
    stdout(&output) + &stderr(&output)
}

#[test]
fn the_advice_for_a_refused_login_can_be_followed_and_shows_no_password() {
    let master = Node::start(&[]);
    let sentinel = Sentinel::start(&master, "requirepass k#Zebra");
    let host = format!("127.0.0.1:{}", sentinel.port());

    for (rest, advice) in [
        (format!(":k%23Zebra@{host}/main"), "add the parameter sentinel_password"),
        (format!("{host}/main?sentinel_password=Zebra"), "check sentinel_username and sentinel_password"),
        (format!("{host}/main?sentinel_username=Zebra"), "sentinel_password in the URL)"),
        (format!("{host}/main?sentinel_password=k#Zebra"), "%23"),
        (format!("{host}?sentinel_password=k#Zebra"), "check sentinel_username and sentinel_password"),
        (format!("{host}/main?sentinel_password=k@Zebra"), "%40"),
        (format!("Zebra@{host}/main?sentinel_password=k%23Zebra"), "as in ':password@host'"),
    ] {
        for line in ["doctor", "run -n job true"] {
            let said = refusal(&format!("redis+sentinel://{rest}"), line);
            assert!(said.contains(advice) && !said.contains("Zebra"), "{rest}: {said}");
            assert!(!advice.contains("sentinel_") || !said.contains("REDLOCK_PASSWORD"), "{rest}: {said}");
        }
    }

    let url = format!("redis+sentinel://{host}/main?sentinel_password=k%23Zebra");
    assert_eq!(code(&bare(&["run", "job", "true"]).env("REDLOCK_SERVERS", &url).output().unwrap()), 0);
}

const DURABLE: [&str; 4] = ["--appendonly", "yes", "--appendfsync", "always"];

fn url_of(ports: &[u16], query: &str) -> String {
    let hosts: Vec<_> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    format!("redis+sentinel://{}/main{query}", hosts.join(","))
}

fn doctor(ports: &[u16], query: &str) -> Output {
    bare(&["--json", "doctor", &url_of(ports, query)]).output().unwrap()
}

/// The checks of the findings about Sentinels, without their common prefix.
fn sentinel_checks(output: &Output) -> Vec<String> {
    let findings = json(output)["findings"].as_array().cloned().expect("findings");
    findings
        .iter()
        .filter_map(|finding| finding["check"].as_str()?.strip_prefix("sentinel-"))
        .map(str::to_owned)
        .collect()
}

#[track_caller]
fn assert_report(output: &Output, status: i32, checks: &[&str], words: &str) {
    assert_eq!(sentinel_checks(output), checks, "{output:?}");
    assert!(code(output) == status && stdout(output).contains(words), "{words}: {output:?}");
}

/// Starts two Sentinels, and returns when they know each other.
fn start_pair(master: &Node) -> [Sentinel; 2] {
    let pair = [(); 2].map(|()| Sentinel::start(master, "sentinel down-after-milliseconds main 60000"));
    assert!(wait_for(SOON, || pair.iter().all(|one| one.cli(None, &["INFO", "sentinel"]).contains("sentinels=2"))));
    pair
}

#[test]
fn the_doctor_asks_every_listed_sentinel() {
    let master = Node::start(&DURABLE);
    let pair = start_pair(&master);
    let [first, second] = pair.each_ref().map(Sentinel::port);
    assert_report(&doctor(&[first, second], ""), 0, &[], "");
    assert_report(&doctor(&[first], ""), 0, &["list"], "only 1 of 2 Sentinels");

    let dead = Peer::refusing();
    let output = doctor(&[first, second, dead.port()], "");
    assert_report(&output, 0, &["unusable"], &format!(":{} names no master", dead.port()));

    let other_master = Node::start(&DURABLE);
    let foreign = Sentinel::start(&other_master, "");
    let ports = [first, second, foreign.port()];
    let answer = format!(":{} names 127.0.0.1:{}", foreign.port(), other_master.port());
    assert_report(&doctor(&ports, ""), 0, &["disagreement", "alone"], &answer);

    assert_eq!(foreign.cli(None, &["SENTINEL", "REMOVE", "main"]), "OK");
    assert_report(&doctor(&ports, ""), 0, &["unusable"], "no master with this name");
}

#[test]
fn too_few_sentinels_for_a_failover_are_reported_and_keep_the_exit_status() {
    let master = Node::start(&DURABLE);
    let [first, second] = start_pair(&master);
    let ports = [first.port(), second.port()];
    let set = |name, value| assert_eq!(first.cli(None, &["SENTINEL", "SET", "main", name, value]), "OK");

    set("quorum", "3");
    assert_report(&doctor(&ports, ""), 0, &["quorum"], "the 3 that a failover needs");
    set("quorum", "1");

    drop(second);
    assert_report(&doctor(&ports, ""), 0, &["quorum", "unusable"], "the 2 that a failover needs");
    let alias = Proxy::to(first.port());
    assert_report(&doctor(&[ports[0], ports[1], alias.port()], ""), 0, &["quorum", "unusable"], "");

    // Only the first Sentinel can tell whether one that the URL does not list is running.
    assert_report(&doctor(&ports[..1], ""), 0, &["list"], "");
    set("down-after-milliseconds", "100");
    assert!(wait_for(SOON, || first.cli(None, &["SENTINEL", "CKQUORUM", "main"]).contains("NOQUORUM")));
    assert_report(&doctor(&ports[..1], ""), 0, &["quorum", "list"], "");
}

#[test]
fn a_wrong_name_of_the_master_is_named_as_the_cause() {
    let master = Node::start(&[]);
    let sentinel = Sentinel::start(&master, "");
    let dead = Peer::refusing();
    for ports in [&[sentinel.port()][..], &[sentinel.port(), dead.port()], &[dead.port(), sentinel.port()]] {
        let said = refusal(&url_of(ports, "").replace("/main", "/mian"), "doctor");
        assert!(said.contains("correct the master's name") && !said.contains("start the server"), "{said}");
    }
    assert!(refusal(&url_of(&[master.port()], ""), "doctor").contains("list the Sentinels"));

    let stale = Sentinel::start(&master, "");
    assert_eq!(stale.cli(None, &["SENTINEL", "REMOVE", "main"]), "OK");
    master.kill();
    assert!(refusal(&url_of(&[stale.port(), sentinel.port()], ""), "doctor").contains("start the server"));
}

#[test]
fn a_wrong_scheme_for_the_sentinels_is_named_as_the_cause() {
    if !cfg!(feature = "tls") || !server_has_tls() {
        return;
    }
    let master = Node::start(&[]);
    let certificates = Certificates::make();
    let tls_port = free_port();
    let settings = format!(" {}", certificates.server_arguments(tls_port, false).join(" ")).replace(" --", "\n");
    let sentinel = Sentinel::start(&master, &settings);

    let said = refusal(&url_of(&[tls_port], ""), "doctor");
    assert!(said.contains("use rediss+sentinel://") && said.contains("correct the URL"), "{said}");

    let said = refusal(&url_of(&[sentinel.port()], "").replace("redis+", "rediss+"), "doctor");
    assert!(said.contains("use redis+sentinel://") && said.contains("correct the URL"), "{said}");
}

#[test]
fn the_documented_user_lets_the_doctor_recognise_a_load_balancer() {
    let page = include_str!("../../../docs/permissions.md");
    let user = page.lines().find_map(|line| line.strip_prefix("user locker ")).expect("the user for the Sentinels");
    let master = Node::start(&DURABLE);
    let pair = start_pair(&master);
    let command = Vec::from_iter(["ACL", "SETUSER", "locker"].into_iter().chain(user.split(' ')));
    for sentinel in &pair {
        assert_eq!(sentinel.cli(None, &command), "OK");
    }

    let login = "?sentinel_username=locker&sentinel_password=s3cret";
    assert_report(&doctor(&pair.each_ref().map(Sentinel::port), login), 0, &[], "");
    for sentinel in &pair {
        assert_eq!(sentinel.cli(None, &["ACL", "LOG"]).trim(), "");
    }

    let balancer = Proxy::to(pair[0].port());
    balancer.alternate_with(pair[1].port());
    assert_report(&doctor(&[balancer.port()], login), 0, &[], "");
}

#[test]
fn a_load_balancer_stands_for_the_sentinels_behind_it() {
    let master = Node::start(&DURABLE);
    let pair = start_pair(&master);
    let balancer = Proxy::to(pair[0].port());
    balancer.alternate_with(pair[1].port());
    assert_report(&doctor(&[balancer.port()], ""), 0, &[], "");
}

#[test]
fn a_sentinel_that_forbids_listening_is_named_with_a_cure_that_works() {
    let master = Node::start(&DURABLE);
    let sentinel = Sentinel::start(&master, "");
    let ports = [sentinel.port()];
    let run = |line: &str| assert_eq!(sentinel.cli(None, &Vec::from_iter(line.split(' '))), "OK", "{line}");
    let login = "?sentinel_username=app&sentinel_password=s3cret";
    let cure = "ACL SETUSER app +sentinel|master +subscribe; ACL SETUSER app &+switch-master &+promoted-slave";

    for rules in ["allchannels", "+subscribe resetchannels"] {
        run(&format!("ACL SETUSER app reset on >s3cret +sentinel|get-master-addr-by-name +sentinel|master {rules}"));
        assert_report(&doctor(&ports, login), 0, &["alone", "listening", "replicas"], cure);
    }
    let with_option = doctor(&ports, &format!("{login}&min_replicas=1"));
    assert_eq!(sentinel_checks(&with_option), ["alone", "listening", "replicas"]);

    cure.split("; ").for_each(run);
    assert_report(&doctor(&ports, login), 0, &["alone", "replicas"], "ACL SETUSER app +sentinel|replicas");

    run("ACL SETUSER app +sentinel|replicas");
    assert_report(&doctor(&ports, login), 0, &["alone"], "knows no other Sentinel");
}
