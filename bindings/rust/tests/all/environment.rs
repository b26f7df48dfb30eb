//! The adapter for `tests/conformance/environment.json`, which the README beside that file describes.

use std::time::Duration;

use libredlock::{Client, ClientBuilder, ErrorKind, RestartGuard, TestMode, block_on};
use serde_json::{Value, json};
use support::{Node, wait_for};

use crate::conformance::{OwnServer, duration, fields, left_ms, list, number, text};
use crate::{LONG, PATIENCE, in_child};

const TABLE: &str = include_str!("../../../../tests/conformance/environment.json");
const IN_MEMORY: &str = "memory://per-process";

#[test]
fn the_variables_set_the_defaults_of_a_client() {
    let (table, node): (Value, _) = (serde_json::from_str(TABLE).expect("JSON"), Node::start(&[]));
    assert!(list(&table["cases"]).len() >= 10);
    let on_server = list(&table["cases"]).iter().map(|case| (node.url(), case.clone()));
    let in_memory = list(&table["cases"]).iter().cloned().map(|mut case| {
        case["expect"] = case.get("expect_in_memory").unwrap_or(&case["expect"]).clone();
        (IN_MEMORY.to_owned(), case)
    });
    for (url, case) in on_server.chain(in_memory) {
        let (url, json) = (url + case["url_query"].as_str().unwrap_or_default(), case.to_string());
        let mut variables = vec![("REDIS_URL", &*url), ("CASE", &*json)];
        variables.extend(fields(&case["variables"]).map(|(name, value)| (&**name, text(value))));
        let warnings = in_child("environment::a_case_runs", &variables);
        match case["expect"]["warning"].as_str() {
            Some(expected) => assert!(warnings.contains(expected), "{case}: {warnings}"),
            None => assert_eq!(warnings, "", "{case}"),
        }
    }
}

#[test]
#[ignore = "needs variables"]
fn a_case_runs() {
    let [url, case] = ["REDIS_URL", "CASE"].map(|name| std::env::var(name).expect("a value"));
    let node = (!url.starts_with(IN_MEMORY)).then(|| Node::given(&url));
    let case: Value = serde_json::from_str(&case).expect("JSON");
    let (name, expected) = (text(&case["id"]), &case["expect"]);
    println!("{case}");
    let builder = with_options(Client::builder(), &case);
    let node_timeout = if expected["no_quorum"] == true { Duration::from_millis(500) } else { Duration::from_secs(2) };
    // After the options, which must win in either order.
    let built = builder.servers_from_env().node_timeout(node_timeout).build();
    if let Some(variable) = expected["error"].as_str() {
        let error = built.expect_err("a wrong value");
        return assert!(error.kind() == ErrorKind::Config && error.to_string().contains(variable), "{error}");
    }
    let locks = built.expect("a client");
    block_on(locks.ready(PATIENCE)).expect("a connection");
    let lock = fields(&case["lock"]).fold(locks.lock(name), |lock, (option, value)| match &**option {
        "ttl_ms" => lock.ttl(duration(value)),
        other => panic!("unknown option {other}"),
    });
    let pttl = || node.as_ref().map_or_else(|| block_on(left_ms(&locks, name)).expect("held"), |it| it.pttl_ms(name));
    let found = match case["form"].as_str() {
        Some("lead") => lock.blocking_lead(|_| pttl()),
        None => lock.wait(Duration::ZERO).blocking_run(|_| pttl()),
        Some(other) => panic!("unknown form {other}"),
    };
    if expected["no_quorum"] == true {
        return assert_eq!(found.expect_err("no replica").kind(), ErrorKind::NoQuorum);
    }
    let ttl_ms = if expected["ttl_ms"] == "default" { 10_000 } else { number(&expected["ttl_ms"]).cast_signed() };
    let found = found.expect("a lock");
    assert!((ttl_ms * 3 / 4 + 1..=ttl_ms).contains(&found), "{found} ms are left");
}

fn with_options(builder: ClientBuilder, case: &Value) -> ClientBuilder {
    fields(&case["options"]).fold(builder, |builder, (option, value)| match &**option {
        "min_replicas" => builder.min_replicas(number(value)),
        "default_ttl_ms" => builder.default_ttl(duration(value)),
        "restart_guard" if value == "seen" => builder.restart_guard(RestartGuard::Seen),
        "restart_guard" if value == "auto" => builder.restart_guard(RestartGuard::Auto),
        other => panic!("unknown option {other}"),
    })
}

#[test]
fn a_variable_chooses_the_restart_guard() {
    let table: Value = serde_json::from_str(TABLE).expect("JSON");
    // Only this package has a name for the default.
    let explicit_default = json!({
        "variables": {"REDLOCK_TTL": "1h", "REDLOCK_RESTART_GUARD": "off"},
        "options": {"restart_guard": "auto"},
        "outcome": "previous holder",
    });
    for case in list(&table["restarts"]).iter().chain([&explicit_default]) {
        let json = case.to_string();
        let mut variables = vec![("CASE", &*json)];
        variables.extend(fields(&case["variables"]).map(|(name, value)| (&**name, text(value))));
        in_child("environment::a_restart_runs", &variables);
    }
}

#[test]
#[ignore = "needs variables"]
fn a_restart_runs() {
    let case: Value = serde_json::from_str(&std::env::var("CASE").expect("a value")).expect("JSON");
    let mut server = OwnServer::start();
    let builder = with_options(crate::patient(), &case).server(server.read_line());
    let locks = builder.build().expect("a client");
    let outcome = || {
        let result = locks.lock("job").wait(Duration::ZERO).blocking_run(|_| "acquired the lock".to_owned());
        result.unwrap_or_else(|error| error.to_string())
    };
    server.order("take");
    assert!(wait_for(PATIENCE, || outcome().contains("held")), "{}", outcome());
    for order in ["free", "kill", "start"] {
        server.order(order);
    }
    assert!(wait_for(PATIENCE, || outcome().contains(text(&case["outcome"]))), "{case}: {}", outcome());
}

#[test]
fn the_variables_apply_however_the_server_is_named() {
    let node = Node::start(&[]);
    in_child("environment::a_server_is_named_by_the_program", &[("SERVER", &node.url()), ("REDLOCK_TTL", "2m")]);
}

#[test]
#[ignore = "needs variables"]
fn a_server_is_named_by_the_program() {
    let server = std::env::var("SERVER").expect("a server");
    let builder = crate::patient().server(&server);
    for built in [builder.clone().build(), Client::new([&server])] {
        let left = built.expect("a client").lock("a").blocking_run(libredlock::Lease::remaining);
        assert!(left.expect("a lock") > LONG / 2);
    }
    let error = builder.max_ttl(LONG / 2).build().expect_err("the TTL is too long");
    assert!(error.kind() == ErrorKind::Config && error.to_string().contains("REDLOCK_TTL"), "{error}");
}

#[test]
fn the_default_ttl_is_checked_when_the_client_is_built() {
    let builder = Client::builder().test_mode(TestMode::Bypass);
    let error = builder.clone().default_ttl(Duration::ZERO).build().expect_err("too short");
    assert!(error.kind() == ErrorKind::Invalid && error.to_string().contains("default_ttl"), "{error}");
    let guard = builder.default_ttl(LONG).build().expect("a client").lock("a").blocking().expect("a lock");
    assert_eq!(guard.remaining(), LONG);
}
