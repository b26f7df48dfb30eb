//! `doctor`, `status` and `top` examine the server that has the locks, whichever way leads there.

use std::process::{Command, Output};

use serde_json::json;
use support::proxy::Proxy;
use support::sentinel::Sentinel;
use support::spawn::free_port;
use support::tls::{Certificates, server_has_tls};
use support::{Node, cluster_mode};

use crate::{bare, code, json, stderr, stdout};

const PREFIX: &str = "{locks}:";

fn run(url: &str, line: &str) -> Output {
    bare(&["-S", url, "-k", PREFIX, "--json"]).args(line.split(' ')).output().unwrap()
}

/// Gives the server locks, keys of an application, and an eviction policy by which the doctor's answer identifies it.
fn fill(server: &Node) {
    for line in ["jobs/report", "--limit 3 video/convert", "--limit 3 video/convert"] {
        assert_eq!(code(&run(&server.url(), &format!("lock -t 10m {line}"))), 0);
    }
    let cache = "for i = 1, 1200 do redis.call('SET', KEYS[1] .. string.rep('q', 300) .. i, 'html', 'EX', 600) end";
    server.cli(&["EVAL", cache, "1", &format!("{PREFIX}page/")]);
    assert_eq!(server.cli(&["DBSIZE"]), "1203");
    server.cli(&["CONFIG", "SET", "maxmemory", "100mb"]);
    server.cli(&["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]);
}

/// Compares the answers of the three commands with what [`fill`] has done.
fn examine(url: &str, run: impl Fn(&str, &str) -> Output) {
    let status = json(&run(url, "status"));
    let locks = status["locks"].as_array().unwrap().iter();
    let locks: Vec<_> =
        locks.map(|lock| (lock["name"].as_str().unwrap(), lock["holders"].as_array().unwrap().len())).collect();
    assert_eq!(locks, [("jobs/report", 1), ("video/convert", 2)], "{url}");
    assert_eq!(status["keys_left_out"], 1200, "{url}");
    // `top` counts every key under the prefix. It searches for at most two seconds, and says if that was not enough.
    let mut top = json!(null);
    support::wait_for(support::SOON, || {
        top = json(&run(url, "top -c 1"));
        top["complete"] == true
    });
    assert_eq!(
        top["locks"],
        json!({ "{locks}:jobs/*": 1, "{locks}:page/*": 1200, "{locks}:video/*": 2 }),
        "{url}: {top}"
    );
    assert!(status["complete"] == true && top["complete"] == true && top["nodes"][0]["keys"] == 1203, "{url}: {top}");
    let doctor = json(&run(url, "doctor"));
    let findings = doctor["findings"].as_array().unwrap().iter();
    let is_telling =
        |finding: &&serde_json::Value| finding["severity"] == "error" || finding["check"] == "node-timeout";
    let checks: Vec<_> = findings.filter(is_telling).map(|finding| &finding["check"]).collect();
    assert_eq!(checks, ["eviction"], "{url}: {doctor}");
}

/// Examines a single server, the same behind a Sentinel, and a cluster through each member.
fn examine_all(certificates: Option<&Certificates>) {
    let tls_ports = [(); 5].map(|()| free_port());
    let arguments = |at: usize, more: &str| {
        let more = more.split_whitespace().map(str::to_owned).collect();
        certificates.map_or(Vec::new(), |made| [made.arguments_of("named", tls_ports[at], false), more].concat())
    };
    let port = |at: usize, plain: u16| if certificates.is_some() { tls_ports[at] } else { plain };
    let url = |kind: &str, port: u16, path: &str| match certificates {
        Some(made) => format!("rediss{kind}://localhost:{port}{path}?ssl_ca_certs={}", made.path("ca.pem").display()),
        None => format!("redis{kind}://127.0.0.1:{port}{path}"),
    };
    let single = Node::start(&arguments(3, "").iter().map(String::as_str).collect::<Vec<_>>());
    fill(&single);
    let settings = format!(" {}", arguments(4, "--tls-replication yes").join(" ")).replace(" --", "\n");
    let settings = format!("sentinel monitor shop 127.0.0.1 {} 1{settings}", port(3, single.port()));
    let sentinel = Sentinel::start(&single, &settings);
    let mut urls = vec![url("", port(3, single.port()), ""), url("+sentinel", port(4, sentinel.port()), "/shop")];
    let cluster = cluster_mode::configured_members(2, 1, |at| arguments(at, "--tls-cluster yes --tls-replication yes"));
    if let Some(cluster) = &cluster {
        fill(&cluster[0]);
        urls.extend(cluster.iter().enumerate().map(|(at, member)| url("", port(at, member.port()), "")));
    }
    urls.iter().for_each(|url| examine(url, run));
}

#[test]
fn all_commands_see_the_same_locks_in_every_topology() {
    std::thread::scope(|scope| {
        scope.spawn(|| examine_all(None));
        if cfg!(feature = "tls") && server_has_tls() {
            // Sentinels and members announce IP addresses, for which this certificate is not valid.
            let certificates = Certificates::make();
            certificates.issue("named", "subjectAltName=DNS:localhost", 30);
            examine_all(Some(&certificates));
        }
    });
}

fn run_with_defaults(url: &str, line: &str) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_redlock"));
    command.env_clear().args(["-S", url, "-k", PREFIX, "--json"]).args(line.split(' ')).output().unwrap()
}

#[test]
fn a_distant_server_needs_no_settings_and_an_explicit_timeout_is_exact() {
    let server = Node::start(&[]);
    fill(&server);
    let far = Proxy::to(server.port());
    far.delay(75);
    let listed = run_with_defaults(&far.url(), "status");
    assert!(code(&listed) == 0 && stdout(&listed).contains("jobs/report"), "{listed:?}");
    far.hold_to_client();
    for (command, status) in [("status", 69), ("doctor", 78), ("top -c 1", 0)] {
        let output = run_with_defaults(&far.url(), &format!("--connect-timeout 70ms {command}"));
        // A call waits a quarter longer than the connection attempt. On a busy machine, it may still end first.
        let said = stdout(&output) + &stderr(&output);
        assert!(code(&output) == status && (said.contains(" 70 ms") || said.contains("within 88 ms")), "{output:?}");
    }
    let waited = run_with_defaults(&far.url(), "wait -w 100ms jobs/report");
    assert!(code(&waited) == 69 && stderr(&waited).contains("within --wait"), "{waited:?}");
    far.release();
    if support::is_thorough() {
        let sentinel = Sentinel::start(&server, &format!("sentinel monitor far 127.0.0.1 {} 1", far.port()));
        let far_sentinel = Proxy::to(sentinel.port());
        far_sentinel.delay(75);
        examine(&far.url(), run_with_defaults);
        examine(&format!("redis+sentinel://127.0.0.1:{}/far", far_sentinel.port()), run_with_defaults);
    }
}

#[test]
#[ignore = "slow"]
fn a_slow_connection_fails_no_command_and_causes_no_message() {
    let server = Node::start(&[]);
    let slow = Proxy::to(server.port());
    for line in ["run -n job true", "status", "top -c 1", "doctor"] {
        slow.hold_to_client();
        let accepted = slow.accepted();
        let output = std::thread::scope(|scope| {
            let command = scope.spawn(|| run_with_defaults(&slow.url(), line));
            assert!(support::wait_for(support::SOON, || slow.accepted() > accepted));
            std::thread::sleep(std::time::Duration::from_millis(1_100));
            slow.release();
            command.join().unwrap()
        });
        // The doctor warns that the server keeps no data.
        assert_eq!((code(&output), stderr(&output).as_str()), (i32::from(line == "doctor"), ""), "{output:?}");
        assert!(!stdout(&output).contains("connect"), "{output:?}");
    }
}
