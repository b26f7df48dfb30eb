//! What the command says about Sentinels and their URLs.

use std::process::Output;

use crate::{bare, code, json, stderr, stdout};
use support::proxy::Proxy;
use support::sentinel::Sentinel;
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
    assert_eq!(code(&bare(&["-S", &url, "run", "job", "true"]).output().unwrap()), 0);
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
    let cure = "ACL SETUSER app +sentinel|master +subscribe &+switch-master &+promoted-slave";

    for rules in ["allchannels", "+subscribe resetchannels"] {
        run(&format!("ACL SETUSER app reset on >s3cret +sentinel|get-master-addr-by-name +sentinel|master {rules}"));
        assert_report(&doctor(&ports, login), 0, &["alone", "listening"], cure);
    }
    assert_eq!(sentinel_checks(&doctor(&ports, &format!("{login}&min_replicas=1"))), ["alone"], "it does not listen");

    run(cure);
    assert_report(&doctor(&ports, login), 0, &["alone"], "knows no other Sentinel");
}
