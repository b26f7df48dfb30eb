//! Runs the crontabs, systemd units and scripts of docs/recipes.md, with a local server and small jobs.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::process::{Command, Output, Stdio};

use crate::{Running, await_waiter, code, is_held, stderr};
use support::{Cluster, TempDir};

const PAGE: &str = include_str!("../../../../docs/recipes.md");
/// The server that the page names.
const SERVER: &str = "redis://10.0.0.1";
/// The jobs that the page starts.
const JOBS: [&str; 6] = ["report.sh", "import.sh", "upload.sh", "roll-out.sh", "report", "scheduler"];

/// Returns the code blocks of one language in a section.
fn blocks(heading: &str, language: &str) -> Vec<&'static str> {
    let section = PAGE.split_once(&format!("# {heading}\n")).expect(heading).1.split("\n##").next().unwrap();
    let blocks = section.split("```").skip(1).step_by(2);
    blocks.filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n')).collect()
}

/// A server, and a directory that stands for `/usr/local/bin` and for the working directory.
struct Site {
    cluster: Cluster,
    directory: TempDir,
}

impl Site {
    fn new() -> Site {
        let site = Site { cluster: Cluster::start(1), directory: TempDir::new() };
        symlink(env!("CARGO_BIN_EXE_redlock"), site.path("redlock")).unwrap();
        // A busy machine must not look like an outage.
        fs::write(site.path("redlock.toml"), "node-timeout = \"5s\"\n").unwrap();
        // A shell writes the script, because a file that this process has open for writing cannot be executed.
        let script = r#"printf '#!/bin/sh\necho "${0##*/}:$REDLOCK_NAME" >>runs\n' >job"#;
        assert_success(&site.shell(script));
        fs::set_permissions(site.path("job"), fs::Permissions::from_mode(0o755)).unwrap();
        JOBS.iter().for_each(|job| symlink("job", site.path(job)).unwrap());
        site
    }

    fn path(&self, name: &str) -> String {
        self.directory.path().join(name).to_str().expect("UTF-8").to_owned()
    }

    /// Replaces the page's server and paths, and shortens its wait.
    fn adapted(&self, text: &str) -> String {
        let text = text.replace(SERVER, &self.cluster[0].url()).replace("-w 30m", "-w 500ms");
        assert!(!text.contains("://10."), "a server of the page is left: {text}");
        text.replace("/usr/local/bin", self.path("").trim_end_matches('/'))
    }

    /// A shell for a script, with only the variables that cron or systemd would set.
    fn command(&self, script: &str) -> Command {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-ec", &self.adapted(script)]).current_dir(self.directory.path()).stdin(Stdio::null());
        shell.env_clear().env("PATH", "/usr/bin:/bin").env("REDLOCK_CONFIG", self.path("redlock.toml"));
        shell
    }

    fn shell(&self, script: &str) -> Output {
        self.command(script).output().unwrap()
    }

    /// Runs a script of a user who has installed the CLI and named the server.
    fn prepared_shell(&self, script: &str) -> Output {
        self.shell(&prepared(script))
    }

    /// Returns `job:lock` for each job that has run.
    fn runs(&self) -> Vec<String> {
        fs::read_to_string(self.path("runs")).unwrap_or_default().lines().map(str::to_owned).collect()
    }
}

fn prepared(script: &str) -> String {
    format!("export PATH=/usr/local/bin:$PATH REDIS_URL={SERVER}\n{script}")
}

/// Converts a crontab to the script that cron runs.
fn script_of_crontab(crontab: &str) -> String {
    let convert = |line: &str| match line.starts_with(char::is_alphabetic) {
        true => format!("export {line}\n"),
        false => format!("{}\n", line.splitn(if line.starts_with('@') { 2 } else { 6 }, ' ').last().unwrap()),
    };
    assert!(!crontab.contains('%'), "cron turns a percent sign into a line break");
    crontab.lines().map(convert).collect()
}

/// Converts a service to the script that does what systemd does.
fn script_of_service(unit: &str) -> String {
    let value = |key: &str| unit.lines().find_map(|line| line.strip_prefix(key)).expect(key);
    format!("export {}\n{}", value("Environment="), value("ExecStart="))
}

fn assert_success(output: &Output) {
    assert_eq!(code(output), 0, "{output:?}");
}

/// cron sends mail about any output.
fn assert_silent_success(output: &Output) {
    assert!(code(output) == 0 && output.stdout.is_empty() && output.stderr.is_empty(), "{output:?}");
}

#[test]
fn the_nightly_job_runs_on_one_machine_and_the_others_are_silent() {
    let cron = script_of_crontab(blocks("Once per interval", "crontab")[0]);
    let systemd = script_of_service(blocks("With a systemd timer", "ini")[0]);
    for (script, run) in [(cron, "report.sh:report"), (systemd, "report:report")] {
        let site = Site::new();
        (0..3).for_each(|_| assert_silent_success(&site.shell(&script)));
        assert_eq!(site.runs(), [run]);
    }
}

#[test]
fn the_frequent_job_is_skipped_silently_while_it_is_running() {
    let (site, script) = (Site::new(), script_of_crontab(blocks("Skip if it is running", "crontab")[0]));
    fs::write(site.path("tick"), &script).unwrap();
    // cron does not start the next run as a part of the previous one.
    let next_run = "env -u REDLOCK_NAME -u REDLOCK_TOKEN -u REDLOCK_OUTER_TOKENS sh tick";
    assert_silent_success(&site.prepared_shell(&format!("redlock run -q import {next_run}")));
    assert!(site.runs().is_empty());
    assert_silent_success(&site.prepared_shell(&script));
    assert_eq!(site.runs(), ["import.sh:import"]);
}

#[test]
fn the_fallback_runs_the_job_without_a_lock_only_during_an_outage() {
    let (site, script) = (Site::new(), blocks("Run even if Redis is down", "sh")[0]);
    (0..2).for_each(|_| assert_silent_success(&site.prepared_shell(script)));
    assert_eq!(site.runs(), ["report.sh:report"]);
    site.cluster[0].kill();
    assert_success(&site.prepared_shell(script));
    assert_eq!(site.runs(), ["report.sh:report", "report.sh:"]);
}

#[test]
fn the_daemon_runs_under_its_lock() {
    let site = Site::new();
    assert_success(&site.shell(&script_of_service(blocks("A daemon with a standby", "ini")[0])));
    assert_eq!(site.runs(), ["scheduler:scheduler"]);
}

#[test]
#[cfg(target_os = "linux")]
#[ignore = "needs systemd"]
fn systemd_accepts_every_unit() {
    if support::lacks("systemd-analyze") {
        return;
    }
    let site = Site::new();
    let units = [blocks("With a systemd timer", "ini"), blocks("A daemon with a standby", "ini")].concat();
    let names = ["report.service", "report.timer", "scheduler.service"];
    assert_eq!(PAGE.matches("```ini").count(), names.len());
    for (name, unit) in names.iter().zip(units) {
        fs::write(site.path(name), site.adapted(unit)).unwrap();
    }
    let output = Command::new("systemd-analyze").arg("verify").args(names.map(|name| site.path(name))).output();
    let output = output.expect("systemd-analyze is installed");
    // An unknown setting is only a warning, and warnings about the machine's own units are not our concern.
    assert!(code(&output) == 0 && !names.iter().any(|name| stderr(&output).contains(name)), "{output:?}");
}

/// Returns the scripts of the deployment's steps, with the variable that GitHub sets.
fn deployment_steps() -> Vec<String> {
    let workflow = blocks("Several steps of a deployment", "yaml")[0];
    let steps = workflow.split("\n  - ").skip(1).map(|step| step.split_once("run: ").expect(step).1);
    steps.map(|script| format!("RUNNER_TEMP=.\n{}", script.trim_start_matches('|'))).collect()
}

#[test]
fn the_steps_of_the_deployment_share_one_lock() {
    let (site, steps) = (Site::new(), deployment_steps());
    for (index, step) in steps.iter().enumerate() {
        assert_success(&site.prepared_shell(step));
        assert_eq!(is_held(&site.cluster, "deploy"), index + 1 < steps.len(), "after {step}");
    }
    assert_eq!(site.runs(), ["upload.sh:", "roll-out.sh:"]);
}

/// GitHub cancels a step with a signal to its shell alone.
#[test]
fn a_deployment_that_is_cancelled_while_it_waits_leaves_the_queue() {
    let (site, steps) = (Site::new(), deployment_steps());
    assert_success(&site.prepared_shell("redlock lock -t 10m deploy"));
    let step = Running::start(site.command(&prepared(&steps[0])));
    await_waiter(&site.cluster, "deploy");
    step.signal(libc::SIGTERM);
    let output = step.finish();
    assert!(stderr(&output).contains("SIGTERM while waiting for the lock deploy"), "{output:?}");
    assert_silent_success(&site.prepared_shell(steps.last().unwrap()));
    assert!(is_held(&site.cluster, "deploy"), "the other run keeps its lock");
}
