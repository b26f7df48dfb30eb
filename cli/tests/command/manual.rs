//! The command lines, configuration files and tables about the CLI in the manual.

mod first_minutes;
mod recipes;

use std::collections::BTreeSet;
use std::fs;

use clap::Parser as _;
use redlock_cli::args::{Arguments, Command, Once, STATUSES};

use crate::{Running, code, redlock, stdout};
use support::{Cluster, TempDir};

const PAGES: [&str; 5] = [
    include_str!("../../README.md"),
    include_str!("../../../README.md"),
    include_str!("../../../docs/recipes.md"),
    include_str!("../../../docs/hosted-redis.md"),
    include_str!("../../../docs/expiring-passwords.md"),
];
const OPERATING: &str = include_str!("../../../docs/operating.md");

fn code_blocks() -> impl Iterator<Item = &'static str> {
    PAGES.iter().flat_map(|page| page.split("```").skip(1).step_by(2))
}

/// Each line runs with `echo` in place of its job, and without cron, systemd or Kubernetes around it.
#[test]
fn every_job_in_the_manual_gets_its_lock() {
    let (cluster, directory) = (Cluster::start(1), TempDir::new());
    fs::write(directory.path().join("password"), "s3cret").unwrap();
    assert_eq!(cluster[0].cli(&["ACL", "SETUSER", "locker", "on", "nopass", "~*", "+@all"]), "OK");
    let lines = code_blocks().flat_map(str::lines).map(|line| line.replace([',', '"', '[', ']'], ""));
    let mut count = 0;
    let call_in = |line: String| {
        let find = |verb| Some((verb, line.split_once(&format!("redlock {verb} "))?.1.to_owned()));
        // A call that only resumes starts no job.
        find("run").or_else(|| find("once")).filter(|_| !line.contains("--resume"))
    };
    for (verb, line) in lines.filter_map(call_in) {
        let line = line.split_once(" -c ").map_or(line.clone(), |(before, _)| format!("{before} job"));
        // Files go into the temporary directory.
        let mut words: Vec<&str> = line.split_whitespace().filter_map(|word| word.rsplit('/').next()).collect();
        let parsed = Arguments::try_parse_from([&["redlock", verb], &words[..]].concat()).expect(&line);
        let (Command::Run(run) | Command::Once(Once { run, .. })) = parsed.command else { panic!("{line}") };
        words.truncate(words.len() - run.job.len());
        let mut command = redlock(&cluster, &["--user", "locker", "--prefix", &count.to_string(), verb]);
        let output = command.args(words).args(["echo", "ran"]).current_dir(directory.path()).output().unwrap();
        assert_eq!((code(&output), &output.stdout[..]), (0, &b"ran\n"[..]), "{line}: {output:?}");
        count += 1;
    }
    assert!(count > 10, "the examples are found");
}

#[test]
fn every_configuration_file_in_the_manual_is_accepted() {
    let (cluster, directory) = (Cluster::start(1), TempDir::new());
    assert_eq!(cluster[0].cli(&["ACL", "SETUSER", "locker", "on", "nopass", "~*", "+@all"]), "OK");
    fs::write(directory.path().join("redlock.password"), "s3cret").unwrap();
    let files: Vec<&str> = code_blocks().filter_map(|block| block.strip_prefix("toml\n")).collect();
    assert!(!files.is_empty());
    for text in files {
        fs::write(directory.path().join("redlock.toml"), text).unwrap();
        // REDLOCK_SERVERS overrides the example's servers.
        let mut command = redlock(&cluster, &["--config", "redlock.toml", "--restart-guard", "off", "status", "free"]);
        let output = command.current_dir(directory.path()).output().unwrap();
        assert_eq!(code(&output), 1, "{text}: {output:?}");
        let mut command = redlock(&cluster, &["--config", "redlock.toml", "run", "-n", "job", "true"]);
        let output = command.current_dir(directory.path()).output().unwrap();
        assert_eq!(code(&output), 0, "a server that has just started grants no lock with {text}: {output:?}");
    }
}

#[test]
fn every_url_in_the_guides_is_well_formed() {
    let others = [
        OPERATING,
        include_str!("../../../docs/cluster.md"),
        include_str!("../../../docs/production.md"),
        include_str!("../../../docs/sentinel.md"),
        include_str!("../../../docs/tls.md"),
    ];
    let mut count = 0;
    for word in PAGES.iter().chain(&others).flat_map(|page| page.split([' ', '\n', '`', '"', '\''])) {
        let Some(url) = word.find("redis").map(|start| &word[start..]) else { continue };
        if url.split_once("://").is_some_and(|(_, rest)| !rest.is_empty()) {
            assert_eq!(redlock::redis::url::parse(url).err(), None, "{url}");
            count += 1;
        }
    }
    assert!(count > 15, "the URLs are found");
}

#[test]
fn the_manual_and_its_alerts_name_exactly_the_exported_metrics() {
    let (cluster, directory) = (Cluster::start(1), TempDir::new());
    // Some metrics exist only while the job runs, and one only after it has succeeded.
    let mut command = redlock(&cluster, &["--node-timeout", "5s", "run", "--metrics", "./job.prom", "job"]);
    command.args(["sh", "-c", "until grep -q '^redlock_node_up' job.prom; do sleep 0.05; done; cat job.prom"]);
    command.current_dir(directory.path());
    let during = stdout(&Running::start(command).finish());
    let after = fs::read_to_string(directory.path().join("job.prom")).unwrap();
    let names = |text: &str| -> BTreeSet<String> {
        let words = text.split(|character: char| !character.is_ascii_lowercase() && character != '_');
        words.filter(|word| word.starts_with("redlock_")).map(str::to_owned).collect()
    };
    assert_eq!(names(include_str!("../../../docs/monitoring.md")), names(&(during + &after)));
}

#[test]
fn the_manual_lists_every_exit_status() {
    for (status, _) in &STATUSES[1..] {
        assert!(PAGES[0].contains(&format!("\n| {} |", status.replace('+', " + "))), "{status}");
    }
}
