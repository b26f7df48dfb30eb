//! Where nodes and passwords come from, and that passwords go nowhere.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{PermissionsExt as _, symlink};

use crate::{bare, code, lock_for_default_ttl, redlock, stderr, stdout};
use support::{Cluster, Node, TempDir, resource};

#[test]
fn without_nodes_it_says_how_to_name_them() {
    let output = bare(&["status", "x"]).output().unwrap();
    assert_eq!(code(&output), 64);
    assert!(stderr(&output).contains("-S URL"), "{output:?}");
    for wrong in [
        &["run", "x"][..],
        &["run", "-t", "5 parsecs", "x", "true"],
        &["nonsense"],
        &["run", "-n", "-w", "1", "x", "y"],
    ] {
        assert_eq!(code(&bare(wrong).output().unwrap()), 64, "{wrong:?}");
    }
    let output = bare(&["-S", "unix:///dev/null", "run", "-t", "4s", "--grace", "3s", "x", "true"]).output().unwrap();
    assert_eq!(code(&output), 64);
    assert!(stderr(&output).contains("more than half of the TTL"), "{output:?}");
    let output = bare(&["-S", "unix:///dev/null", "run", "-t", "1ms", "x", "true"]).output().unwrap();
    assert!(code(&output) == 64 && stderr(&output).contains("too short"), "{output:?}");
    let output = bare(&["-S", "unix:///dev/null", "--restart-guard", "strict", "status", "x"]).output().unwrap();
    assert!(code(&output) == 64 && stderr(&output).contains("requires --max-ttl"), "{output:?}");
    for (ttl, said) in [("0", "too short"), ("20s", "longer than --max-ttl or max-ttl, 10")] {
        let output = bare(&["-S", "unix:///dev/null", "--max-ttl", "10s", "lock", "-t", ttl, "x"]).output().unwrap();
        assert!(code(&output) == 64 && stderr(&output).contains(said), "{output:?}");
    }
    let port = ["-S", "unix:///dev/null", "run", "--metrics", "127.0.0.1:80000", "x", "true"];
    let output = bare(&port).output().unwrap();
    assert!(code(&output) == 64 && stderr(&output).contains("port"), "not a file: {output:?}");
    let port = ["-S", "unix:///dev/null", "run", "--metrics", ":9187", "x", "true"];
    let output = bare(&port).output().unwrap();
    assert!(code(&output) == 64 && stderr(&output).contains("0.0.0.0:9187"), "not a file: {output:?}");
    let port = ["-S", "unix:///dev/null", "run", "--metrics", "9187", "x", "true"];
    let output = bare(&port).output().unwrap();
    assert!(code(&output) == 64 && stderr(&output).contains("127.0.0.1:9187"), "not a file: {output:?}");
    let output = bare(&["-S", "unix:///dev/null", "--node-timeout", "5s", "status", "x"]).output().unwrap();
    assert_eq!(code(&output), 69, "longer than the stall timeout, which has no option here: {output:?}");
    let output = bare(&["-S", "gopher://x", "status", "x"]).output().unwrap();
    assert_eq!(code(&output), 78, "{output:?}");
}

#[test]
fn arguments_come_before_the_environment_and_that_before_the_file() {
    let (cluster, other, directory) = (Cluster::start(1), Cluster::start(1), TempDir::new());
    let name = resource("lock");
    let path = directory.path().join("redlock.toml");
    fs::write(&path, format!("servers = [\"{}\"]\nttl = \"7s\"\nprefix = \"conf:\"", cluster[0].url())).unwrap();
    let config = path.to_str().expect("UTF-8");
    assert_eq!(code(&lock_for_default_ttl(|| bare(&["--config", config]), &name)), 0);
    let left_ms = cluster[0].pttl_ms(&format!("conf:{name}"));
    assert!((5_001..=7_000).contains(&left_ms), "{left_ms}");
    let mut command = redlock(&other, &["--config", config, "-k", "arg:", "lock", "-t", "30s", &name]);
    assert_eq!(code(&command.output().unwrap()), 0);
    assert_eq!(other.holding(&format!("arg:{name}")), 1);
    let mut command =
        redlock(&other, &["--config", config, "-S", &cluster[0].url(), "-k", "", "lock", "-t", "30s", &name]);
    assert_eq!(code(&command.output().unwrap()), 0);
    assert_eq!(cluster.holding(&name), 1);
    for (text, said) in [
        ("servers = 3", "line 1"),
        ("\nsevers = []", "severs"),
        ("password = \"s3cret", "line 1"),
        ("\n[\"redis://:s3cret@h\"]", "line 2"),
        ("password = [\"s3cret\"]", "in quotes"),
        ("[locks]\nx = 3", "section [locks.NAME]"),
        ("[locks.x]\nlimit = -3", "a whole number"),
    ] {
        fs::write(&path, text).unwrap();
        let output = bare(&["--config", config, "status", &name]).output().unwrap();
        assert_eq!(code(&output), 78, "{output:?}");
        assert!(stderr(&output).contains(said) && !stderr(&output).contains("s3cret"), "{output:?}");
    }
    let both = format!("{},{}", cluster[0].url(), other[0].url());
    assert_eq!(code(&lock_for_default_ttl(|| bare(&["-S", &both, "--max-ttl", "9s"]), "listed")), 0);
    assert!(cluster[0].pttl_ms("listed") <= 9_000 && other.holding("listed") == 1, "the default TTL is not too long");
    // As Docker Compose passes variables that are not set.
    let mut command = bare(&["-S", &cluster[0].url(), "status", &name]);
    command.envs([("REDLOCK_CONFIG", ""), ("REDLOCK_PASSWORD", ""), ("REDLOCK_SERVERS", "")]);
    assert_eq!(code(&command.output().unwrap()), 0);
    // Without a home directory, a file in the working directory is not the user's.
    fs::write(&path, "severs = []").unwrap();
    let mut command = redlock(&cluster, &["status", &name]);
    command.current_dir(directory.path()).env("XDG_CONFIG_HOME", "").env("HOME", "");
    assert_eq!(code(&command.output().unwrap()), 0);
    for variable in ["REDLOCK_CONFIG", "REDLOCK_PASSWORD", "REDLOCK_SERVERS"] {
        let mut command = redlock(&cluster, &["status", &name]);
        let output = command.env(variable, OsStr::from_bytes(b"/caf\xe9")).output().unwrap();
        assert_eq!(code(&output), 78, "{variable} is not ignored: {output:?}");
    }
    let missing = bare(&["--config", "/nonexistent.toml", "status", "x"]).output().unwrap();
    assert_eq!(code(&missing), 78);
}

#[test]
fn a_number_that_was_probably_meant_as_milliseconds_is_told_once_and_keeps_its_meaning() {
    let (cluster, directory) = (Cluster::start(1), TempDir::new());
    let path = directory.path().join("redlock.toml");
    fs::write(&path, "max-ttl = \"1d\"\n[locks.x]\nttl = 30000").unwrap();
    let path = path.to_str().expect("UTF-8");
    let output = redlock(&cluster, &["--config", path, "lock", "x"]).output().unwrap();
    assert_eq!(stderr(&output), "redlock: a time of 30000 means 8 h 20 min: write 30000ms for milliseconds\n");
    assert!(cluster[0].pttl_ms("x") > 29_000_000, "{output:?}");
    let output = redlock(&cluster, &["lock", "-t", "10000", "y"]).output().unwrap();
    assert!(stderr(&output).contains("write 10000ms"), "{output:?}");
    for plain in ["7200", "10000s", "30"] {
        let output = redlock(&cluster, &["lock", "-t", plain, plain]).output().unwrap();
        assert_eq!((code(&output), stderr(&output).as_str()), (0, ""), "{output:?}");
    }
}

/// Platforms set it for every program, and nobody may silently lock elsewhere than before.
#[test]
fn redis_url_counts_only_if_nothing_else_names_servers() {
    let (cluster, other, directory) = (Cluster::start(1), Cluster::start(1), TempDir::new());
    let lock = |arguments: &[&str], servers: &str, name: &str| {
        let mut command = bare(&[arguments, &["lock", "-t", "30s", name]].concat());
        let output = command.env("REDIS_URL", cluster[0].url()).env("REDLOCK_SERVERS", servers).output().unwrap();
        assert_eq!(code(&output), 0, "{output:?}");
    };
    lock(&[], "", "alone");
    assert_eq!(cluster.holding("alone"), 1);
    lock(&["-S", &other[0].url()], "", "argument");
    lock(&[], &other[0].url(), "variable");
    let path = directory.path().join("redlock.toml");
    fs::write(&path, format!("\u{feff}servers = \"{}\"", other[0].url())).unwrap();
    lock(&["--config", path.to_str().unwrap()], "", "file");
    for name in ["argument", "variable", "file"] {
        assert_eq!((cluster.holding(name), other.holding(name)), (0, 1), "{name}");
    }
    for servers in ["\"\"", "''", "[]", " "] {
        let mut command = bare(&["lock", "-t", "30s", "fallback"]);
        let output = command.env("REDIS_URL", cluster[0].url()).env("REDLOCK_SERVERS", servers).output().unwrap();
        assert_eq!((code(&output), cluster.holding("fallback")), (64, 0), "{servers}: {output:?}");
    }
}

#[test]
fn a_password_is_taken_from_where_nobody_sees_it_and_is_shown_nowhere() {
    let directory = TempDir::new();
    let node = Node::start(&["--requirepass", "s3cret", "--appendonly", "yes", "--appendfsync", "always"]);
    let url = node.url();
    let url = url.replace(":s3cret@", "");
    let cluster = Cluster::from_nodes(vec![node]);
    let name = resource("lock");
    let path = directory.path().join("password");
    fs::write(&path, "s3cret\n").unwrap();
    for (mode, warns) in [(0o600, false), (0o644, true)] {
        fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
        let shown = bare(&["-S", &url, "--password-file", path.to_str().unwrap(), "status", &name]).output().unwrap();
        assert_eq!((code(&shown), stderr(&shown).contains("chmod 600")), (1, warns), "{shown:?}");
    }
    let by_file =
        bare(&["-S", &url, "--password-file", path.to_str().unwrap(), "lock", "-t", "30s", &name]).output().unwrap();
    assert_eq!(code(&by_file), 0, "{by_file:?}");
    // As editors and shells of other systems write it.
    fs::write(&path, "\u{feff}\r\ns3cret\r\n\r\n").unwrap();
    let by_file = bare(&["-S", &url, "--password-file", path.to_str().unwrap(), "status", &name]).output().unwrap();
    assert_eq!(code(&by_file), 0, "{by_file:?}");
    let by_environment = bare(&["-S", &url, "doctor"]).env("REDLOCK_PASSWORD", "s3cret").output().unwrap();
    assert_eq!(code(&by_environment), 0, "one node that keeps its data is worth a note: {by_environment:?}");
    let wrong = bare(&["-S", &url, "doctor"]).env("REDLOCK_PASSWORD", "wr0ng").output().unwrap();
    assert_eq!(code(&wrong), 78, "{wrong:?}");
    let in_arguments = url.replace("redis://", "redis://:s3cret@");
    let warned = bare(&["-S", &in_arguments, "status", &name]).output().unwrap();
    assert!(stderr(&warned).contains("other users can read a password in -S"), "{warned:?}");
    let config = directory.path().join("closed.toml");
    fs::write(&config, format!("servers = [\"{url}\"]\npassword-file = \"password\"")).unwrap();
    let beside = bare(&["--config", config.to_str().unwrap(), "status", &name]).output().unwrap();
    assert_eq!(code(&beside), 0, "relative to the configuration file: {beside:?}");
    let config = directory.path().join("open.toml");
    fs::write(&config, format!("servers = [\"{url}\"]\npassword = \"s3cret\"")).unwrap();
    fs::set_permissions(&config, fs::Permissions::from_mode(0o644)).unwrap();
    let open = bare(&["--config", config.to_str().unwrap(), "status", &name]).output().unwrap();
    assert!(code(&open) == 0 && stderr(&open).contains("chmod 600"), "{open:?}");
    // The password where the name of its file belongs, and URLs where something else does.
    let misplaced = |arguments: &[&str]| {
        let output = bare(arguments).output().unwrap();
        assert!([64, 78].contains(&code(&output)) && !stderr(&output).is_empty(), "{output:?}");
        output
    };
    let password = misplaced(&["-S", &url, "--password-file", "/s3cret", "status", "x"]);
    assert!(stderr(&password).contains("password-file is not the path of a file"), "{password:?}");
    let file = misplaced(&["--config", &in_arguments, "status", "x"]);
    let command = misplaced(&[&in_arguments, "status", "x"]);
    let time = misplaced(&["--ttl", &in_arguments, "status", "x"]);
    for output in [by_file, by_environment, wrong, warned, open, password, file, command, time] {
        let said = format!("{output:?}");
        assert!(!said.contains("s3cret") && !said.contains("wr0ng"), "{said}");
    }
    drop(cluster);
}

#[test]
fn a_lock_that_a_section_seems_to_match_as_a_pattern_is_refused() {
    let (cluster, directory) = (Cluster::start(1), TempDir::new());
    let path = directory.path().join("redlock.toml");
    fs::write(&path, "[locks.\"jobs/*\"]\nmin-hold = 600").unwrap();
    let run = |names: &[&str]| {
        let mut command = redlock(&cluster, &["--config", path.to_str().expect("UTF-8"), "run", "-q", "-n"]);
        command.args(names).args(["echo", "ran"]).output().unwrap()
    };

    for names in [&["jobs/nightly"][..], &["--and", "jobs/nightly", "other"]] {
        let output = run(names);
        assert_eq!((code(&output), stdout(&output).as_str()), (78, ""), "{output:?}");
        assert!(stderr(&output).contains("does not apply to jobs/nightly"), "{output:?}");
    }
    for name in ["other", "jobs/*"] {
        assert_eq!(stdout(&run(&[name])), "ran\n");
    }
    assert!(cluster.holding("other") == 0 && cluster[0].pttl_ms("jobs/*") > 500_000);
}

#[test]
fn a_configuration_file_that_a_mount_has_failed_to_provide_is_an_error() {
    let cluster = Cluster::start(1);
    for is_link in [true, false] {
        let directory = TempDir::new();
        let path = directory.path().join("redlock.toml");
        if is_link { symlink("missing", &path) } else { fs::create_dir(&path) }.unwrap();

        let output = redlock(&cluster, &["status", "x"]).env("XDG_CONFIG_HOME", directory.path()).output().unwrap();
        assert!(code(&output) == 78 && stderr(&output).contains("redlock.toml: "), "{output:?}");
    }
}

#[test]
fn a_job_does_not_run_with_a_password_on_the_command_line() {
    let server = Node::start(&["--requirepass", "s3cret"]);
    let address = format!("127.0.0.1:{}", server.port());
    let url = format!("redis://:s3cret@{address}");
    for servers in [
        url.clone(),
        format!("unix:///dev/null,redis://{address}?password=s3cret"),
        format!("redis+sentinel://{address}/main?sentinel_password=s3cret"),
    ] {
        let output = bare(&["-S", &servers, "run", "-q", "-n", "job", "echo", "ran"]).output().unwrap();
        let said = stderr(&output);
        assert_eq!((code(&output), stdout(&output).as_str()), (64, ""), "{output:?}");
        assert!(said.contains("REDLOCK_PASSWORD") && said.contains("--password-file"), "{said}");
        assert!(!said.contains("s3cret"), "{said}");
    }

    let output = bare(&["run", "job", "echo", "ran"]).env("REDLOCK_SERVERS", url).output().unwrap();
    assert_eq!(stdout(&output), "ran\n", "{output:?}");
}

#[test]
fn a_lock_can_require_the_confirmation_of_replicas() {
    let (cluster, directory) = (Cluster::start(1), TempDir::new());
    let path = directory.path().join("redlock.toml");
    fs::write(&path, "min-replicas = 2").unwrap();
    let path = path.to_str().expect("UTF-8");
    for (options, status, said) in [
        (&["--min-replicas", "1"][..], 69, "0 of 1 replicas confirmed within 1000 ms (a replica is missing or slow"),
        (&["--config", path], 69, "0 of 2 replicas confirmed"),
        (&["--config", path, "--min-replicas", "0"], 0, ""),
        (&["--min-replicas", "1000"], 64, "min_replicas"),
    ] {
        let arguments = [options, &["--node-timeout", "2s", "lock", "-t", "30s"]].concat();
        let output = redlock(&cluster, &arguments).arg(resource("job")).output().unwrap();
        assert!(code(&output) == status && stderr(&output).contains(said), "{options:?}: {output:?}");
    }
}

#[test]
fn a_node_in_memory_is_refused_because_no_other_process_would_see_its_locks() {
    for command in [&["run", "x", "--", "echo", "ran"][..], &["lock", "-t", "30s", "x"], &["status", "x"], &["doctor"]]
    {
        let output = bare(command).env("REDLOCK_SERVERS", "memory://per-process").output().unwrap();
        assert!(code(&output) == 78 && stderr(&output).contains("needs a server"), "{output:?}");
        assert!(output.stdout.is_empty(), "{output:?}");
    }
}
