//! REDLOCK_MIN_REPLICAS, REDLOCK_TTL and REDLOCK_RESTART_GUARD.

use std::fs;
use std::process::Output;

use serde_json::Value;

use crate::{bare, code, json, redlock, stderr, stdout};
use support::{Cluster, TempDir};

const TABLE: &str = include_str!("../../../tests/conformance/environment.json");
const DEFAULT_TTL_MS: i64 = 30_000;

/// A job that prints the state of its own lock.
const PRINT_STATUS: [&str; 4] = [
    "sh",
    "-c",
    r#"env -i "$0" -S "${REDLOCK_SERVERS%\?*}" --node-timeout 2s --json status "$REDLOCK_NAME""#,
    env!("CARGO_BIN_EXE_redlock"),
];

#[track_caller]
fn assert_ttl(status: &Output, ttl_ms: i64) {
    let left_ms = json(status)["remaining_ms"].as_i64().expect("a held lock");
    assert!((ttl_ms * 3 / 4..=ttl_ms).contains(&left_ms), "{left_ms} of {ttl_ms} ms are left: {status:?}");
}

/// A lock's own section in the configuration file takes the place of a client's option for the default TTL.
#[test]
fn the_variables_mean_the_same_as_in_the_packages() {
    let (cluster, directory) = (Cluster::start(1), TempDir::new());
    let table: Value = serde_json::from_str(TABLE).unwrap();
    let cases = table["cases"].as_array().unwrap().iter().filter(|case| case["form"] != "lead");
    for case in cases {
        let (name, expect) = (case["id"].as_str().unwrap(), &case["expect"]);
        let url = cluster[0].url() + case["url_query"].as_str().unwrap_or_default();
        let mut command = bare(&["--node-timeout", "1s", "run", "-n"]);
        command.env("REDLOCK_SERVERS", url);
        command
            .envs(case["variables"].as_object().unwrap().iter().map(|(name, value)| (name, value.as_str().unwrap())));
        for (option, value) in ["options", "lock"].iter().filter_map(|part| case[part].as_object()).flatten() {
            match option.as_str() {
                "min_replicas" => command.arg(format!("--min-replicas={value}")),
                "restart_guard" => command.args(["--restart-guard", value.as_str().unwrap()]),
                "ttl_ms" => command.arg(format!("--ttl={value}ms")),
                "default_ttl_ms" => {
                    let path = directory.path().join(name);
                    fs::write(&path, format!("[locks.{name}]\nttl = \"{value}ms\"")).unwrap();
                    command.arg("--config").arg(path)
                }
                unknown => panic!("{name}: unknown option {unknown}"),
            };
        }
        let output = command.arg(name).args(PRINT_STATUS).output().unwrap();
        let said = stderr(&output);
        if let Some(words) = expect["error"].as_str() {
            assert!(code(&output) == 78 && said.contains(words), "{name}: {output:?}");
        } else if expect["no_quorum"] == true {
            assert_eq!(code(&output), 69, "{name}: {output:?}");
        } else {
            assert!(expect["warning"].as_str().map_or(said.is_empty(), |words| said.contains(words)), "{name}: {said}");
            assert_ttl(&output, expect["ttl_ms"].as_i64().unwrap_or(DEFAULT_TTL_MS));
        }
    }
}

#[test]
fn the_variables_override_the_defaults_of_the_file_but_not_its_limit() {
    let (cluster, directory) = (Cluster::start(1), TempDir::new());
    let path = directory.path().join("redlock.toml");
    fs::write(&path, "ttl = \"1m\"\nmin-replicas = 1\nmax-ttl = \"5m\"").unwrap();
    let lock = |ttl| {
        let mut command = redlock(&cluster, &["run", "job"]);
        command.args(PRINT_STATUS);
        command.env("REDLOCK_CONFIG", &path).env("REDLOCK_MIN_REPLICAS", "0").env("REDLOCK_TTL", ttl).output().unwrap()
    };
    let refused = lock("6m");
    assert!(code(&refused) == 64 && stderr(&refused).contains("REDLOCK_TTL"), "{refused:?}");
    assert_ttl(&lock("2m"), 120_000);
}

/// The doctor shows which guard applies, because this server keeps no data.
#[test]
fn the_variable_for_the_restart_guard_overrides_the_file_but_not_the_option() {
    let (cluster, directory) = (Cluster::start(1), TempDir::new());
    let path = directory.path().join("redlock.toml");
    for (option, variable, file, is_off) in [
        (None, "off", "seen", true),
        (None, "seen", "off", false),
        (None, "", "off", true),
        (Some("--restart-guard=seen"), "off", "off", false),
    ] {
        fs::write(&path, format!("restart-guard = \"{file}\"")).unwrap();
        let mut command = redlock(&cluster, &["doctor"]);
        let output =
            command.args(option).env("REDLOCK_CONFIG", &path).env("REDLOCK_RESTART_GUARD", variable).output().unwrap();
        let said = stdout(&output);
        assert!(said.contains("keeps no data"), "{output:?}");
        assert_eq!(said.contains("unset REDLOCK_RESTART_GUARD"), is_off, "{option:?} {variable} {file}: {said}");
    }
}
