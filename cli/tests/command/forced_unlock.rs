//! `redlock unlock --force`.

use std::process::Output;

use support::proxy::Proxy;
use support::{Cluster, Node, SOON, wait_for};

use crate::{Running, code, isolated, json, redlock, stderr, stdout};

fn run(cluster: &Cluster, line: &str) -> Output {
    redlock(cluster, &line.split(' ').collect::<Vec<_>>()).output().unwrap()
}

#[test]
fn force_prints_each_removed_holder_and_succeeds_for_a_free_lock() {
    let cluster = Cluster::start(3);
    let tokens = [(); 2].map(|()| stdout(&run(&cluster, "lock --shared -t 5m job")));

    let forced = run(&cluster, "unlock --force job");
    assert_eq!((code(&forced), stdout(&forced).lines().count()), (0, 2), "{forced:?}");
    for token in tokens.iter().map(|token| token.trim()) {
        let (_, label) = token.split_once('@').unwrap();
        assert!(stdout(&forced).contains(&format!("job: removed {label} (token {token})\n")), "{forced:?}");
    }

    let again = run(&cluster, "unlock --force job");
    assert_eq!((code(&again), stdout(&again).as_str()), (0, "job: removed 0 holders\n"));

    assert_eq!(code(&run(&cluster, "run -n --min-hold 5m job true")), 0);
    assert_eq!(stdout(&run(&cluster, "unlock --force job")), "job: ended a minimum hold time\n");
}

#[test]
fn force_spares_a_string_that_may_be_data_unless_any_token_is_accepted() {
    let cluster = Cluster::start(1);
    let random_id = "5f0c1c0e6c1b4f0f9a3d7e52b8a4c611";
    for value in [&[r#"{"state":"paid"}"#][..], &["worker-7", "EX", "3600"], &[random_id]] {
        cluster[0].cli(&[&["SET", "job"], value].concat());
        let refused = run(&cluster, "unlock --force job");
        assert_eq!((code(&refused), cluster[0].cli(&["GET", "job"]).as_str()), (78, value[0]), "{refused:?}");
        assert!(stderr(&refused).contains("--prefix") && stderr(&refused).contains("--any-token"), "{refused:?}");

        assert_eq!(code(&run(&cluster, "unlock --force --any-token job")), 0);
        assert_eq!(cluster.holding("job"), 0);
    }

    for value in [&[random_id, "EX", "3600"][..], &[&format!("{random_id}@web-3:7")]] {
        cluster[0].cli(&[&["SET", "job"], value].concat());
        assert_eq!(code(&run(&cluster, "unlock --force job")), 0, "{value:?}");
        assert_eq!(cluster.holding("job"), 0);
    }
    assert_eq!(code(&run(&cluster, "unlock --any-token job token")), 64);
}

#[test]
fn force_escapes_a_foreign_token_in_text_and_json() {
    let cluster = Cluster::start(1);
    cluster[0].cli(&["SET", "job", "a\x1b[2J"]);
    assert_eq!(stdout(&run(&cluster, "unlock --force --any-token job")), "job: removed a holder (token a\\u{1b}[2J)\n");

    cluster[0].cli(&["SET", "job", "a\x1b[2J"]);
    let result = json(&run(&cluster, "--json unlock --force --any-token job"));
    assert!(result["removed"] == 1 && result["holders"][0]["token"] == "a\x1b[2J", "{result}");
}

#[test]
fn json_has_no_raw_control_characters() {
    let cluster = Cluster::start(1);
    let token = "a\x7f\u{9b}\u{202e}";
    cluster[0].cli(&["SET", "job", token]);
    for line in ["--json status job", "--json unlock --force --any-token job"] {
        let output = run(&cluster, line);
        assert!(stdout(&output).contains(r"a\u007f\u009b\u202e") && stdout(&output).is_ascii(), "{output:?}");
        assert_eq!(json(&output)["holders"][0]["token"], token);
    }
}

#[test]
fn wrong_usage_shows_both_forms_of_unlock() {
    let cluster = Cluster::start(1);
    for line in ["unlock job", "unlock --force job token"] {
        let said = stderr(&run(&cluster, line));
        assert!(said.contains("] <NAME> <TOKEN>\n") && said.contains("] --force <NAME>\n"), "{said}");
    }
}

#[test]
fn force_fails_for_wrong_arguments_other_data_and_missing_nodes() {
    let cluster = Cluster::start(1);
    cluster[0].cli(&["RPUSH", "job", "data"]);
    for (line, expected) in [("unlock job", 64), ("unlock --force job token", 64), ("unlock --force job", 78)] {
        let output = run(&cluster, line);
        assert_eq!((code(&output), stdout(&output).as_str()), (expected, ""), "{output:?}");
    }

    cluster[0].kill();
    let output = run(&cluster, "unlock --force job");
    assert!(code(&output) == 69 && stderr(&output).contains("nothing was removed"), "{output:?}");
}

#[test]
fn force_outlasts_an_outage_and_spares_the_successor() {
    let server = Node::start(&[]);
    server.cli(&["SET", "job", "stuck"]);
    let proxy = Proxy::to(server.port());
    proxy.delay_to_client(300);
    let mut command = isolated();
    command.args(["-S", &proxy.url(), "unlock", "--force", "--any-token", "job"]);
    let running = Running::start(command);

    assert!(wait_for(SOON, || server.cli(&["SET", "job", "successor", "NX"]) == "OK"));
    proxy.refuse_next(2);
    proxy.reset_all();
    proxy.delay_to_client(0);

    let output = running.finish();
    assert_eq!((code(&output), stdout(&output).as_str()), (0, "job: removed a holder (token stuck)\n"), "{output:?}");
    assert_eq!(server.cli(&["GET", "job"]), "successor");
}
