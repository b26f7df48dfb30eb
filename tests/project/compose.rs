//! The first programs find their servers in the variables that `docker-compose.yml` tells its reader to export.

use std::process::Command;

use crate::header::built;
use support::{Cluster, TempDir};

const QUICKSTART: &str = include_str!("../../examples-c/quickstart.c");

/// Runs the file's `export` lines, with these servers in place of its own, and returns the variables that they set.
fn exported(cluster: &Cluster) -> Vec<(String, String)> {
    let lines = include_str!("../../docker-compose.yml").lines().filter_map(|line| line.strip_prefix("#   export "));
    let mut script = lines.fold(String::new(), |script, line| script + "export " + line + "\n");
    for (port, node) in (7001..).zip(cluster.iter()) {
        script = script.replace(&format!("redis://127.0.0.1:{port}"), &node.url());
    }
    let output = Command::new("/bin/sh").args(["-c", &(script + "env")]).env_clear().output().expect("a shell");
    let text = String::from_utf8_lossy(&output.stdout);
    text.lines().filter_map(|line| line.split_once('=')).map(|(name, value)| (name.into(), value.into())).collect()
}

fn compiled(code: &str, folder: &TempDir) -> Command {
    let source = folder.path().join("program.c");
    std::fs::write(&source, code).expect("a writable directory");
    built("cc", "c99", &source, "", folder)
}

fn assert_prints(program: &mut Command, status: i32, text: &str) {
    let output = program.output().expect("a program");
    let printed = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(status) && printed.contains(text), "{output:?}");
}

#[test]
fn after_the_exports_the_readme_and_the_quickstart_lock_on_a_majority() {
    let readme = include_str!("../../README.md").split("```").find_map(|block| block.strip_prefix("c\n"));
    for code in [readme.expect("a program"), QUICKSTART] {
        let (cluster, folder) = (Cluster::start(5), TempDir::new());
        assert_prints(compiled(code, &folder).envs(exported(&cluster)), 0, "order 42 shipped");
        let used = cluster.iter().filter(|node| node.cli(&["INFO", "commandstats"]).contains("cmdstat_set:"));
        assert!(used.count() >= 3, "{code}");
    }
}

#[test]
fn the_exports_set_every_variable_that_an_example_or_the_cli_reads() {
    let cluster = Cluster::start(5);
    let (variables, all) = (exported(&cluster), cluster.urls().join(","));
    for (name, value) in [("REDLOCK_SERVERS", &all), ("REDLOCK_NODES", &all), ("REDIS_URL", &cluster[0].url())] {
        assert!(variables.contains(&(name.into(), value.clone())), "{name} in {variables:?}");
    }
}

#[test]
fn the_quickstart_takes_redlock_nodes_as_its_last_choice() {
    let (cluster, folder) = (Cluster::start(3), TempDir::new());
    let mut program = compiled(QUICKSTART, &folder);
    assert_prints(program.env("REDLOCK_NODES", ""), 1, "set REDLOCK_SERVERS or REDIS_URL");
    assert_prints(program.env("REDLOCK_NODES", "x".repeat(5_000)), 1, "REDLOCK_NODES is too long");
    assert_prints(program.env("REDLOCK_NODES", cluster.urls().join(",")), 0, "of 3 nodes");
    for name in ["REDIS_URL", "REDLOCK_SERVERS"] {
        assert_prints(program.env(name, cluster[0].url()), 0, "of 1 nodes");
        program.env_remove(name);
    }
}
