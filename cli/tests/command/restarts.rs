//! Jobs that end and calls by token that begin while their server is away, with the default timeouts.

use std::thread::sleep;
use std::time::{Duration, Instant};

use support::proxy::Proxy;
use support::{Node, SOON, wait_for};

use crate::{PATIENT, Running, bare, code, isolated, stderr, stdout};

const WAITING: &str = "redlock: job: waiting up to 5 s for the nodes to confirm the release\n";

/// Returns a server that has just been killed, and a job that holds a lock there.
fn job_without_server(script: &str) -> (Node, Running) {
    let server = Node::start(&["--appendonly", "yes", "--appendfsync", "always"]);
    let mut command = isolated();
    command.args(["-S", &server.url(), "run", "-w", "30s", "--ttl", "10m", "job", "sh", "-c", script]);
    let job = Running::begin(command);
    server.kill();
    (server, job)
}

#[test]
fn a_job_that_ends_during_a_restart_frees_its_lock() {
    let (server, mut job) = job_without_server(PATIENT);
    drop(job.0.stdin.take());
    assert_eq!(job.await_message("waiting"), WAITING);
    server.restart();
    let output = job.finish();
    assert_eq!((code(&output), stderr(&output).as_str(), server.get("job")), (7, "", None));
}

#[test]
fn a_server_that_is_gone_costs_five_seconds_and_one_warning() {
    let (_server, job) = job_without_server(PATIENT);
    let begun = Instant::now();
    let output = job.end();
    assert!((5..10).contains(&begun.elapsed().as_secs()), "{:?}", begun.elapsed());
    let said = stderr(&output);
    let warning = said.strip_prefix(WAITING).expect("it says that it waits");
    assert!(code(&output) == 7 && warning.matches("may stay").count() == 1, "{output:?}");
}

#[test]
fn a_signal_ends_the_wait_for_a_restart() {
    let (_server, mut job) = job_without_server(PATIENT);
    drop(job.0.stdin.take());
    job.await_message("waiting");
    let begun = Instant::now();
    job.signal(libc::SIGTERM);
    assert!(code(&job.finish()) == 7 && begun.elapsed().as_secs() < 4);
}

#[test]
fn the_wait_for_a_restart_counts_from_an_earlier_terminating_signal() {
    let (_server, job) = job_without_server(&format!("trap '' TERM; {PATIENT}"));
    job.signal(libc::SIGTERM);
    job.await_delivery();
    sleep(Duration::from_secs(5));
    let begun = Instant::now();
    let output = job.end();
    assert!(code(&output) == 7 && begun.elapsed().as_secs() < 4, "{output:?}");
    assert!(!stderr(&output).contains("waiting") && stderr(&output).contains("may stay held"), "{output:?}");
}

#[test]
fn a_reload_does_not_shorten_the_wait_for_a_restart() {
    let (server, mut job) = job_without_server(&format!("trap '' HUP; {PATIENT}"));
    job.signal(libc::SIGHUP);
    job.await_delivery();
    sleep(Duration::from_secs(5));
    job.signal(libc::SIGTERM);
    job.await_message("waiting up to");
    server.restart();
    assert_eq!((code(&job.finish()), server.get("job")), (128 + libc::SIGTERM, None));
}

#[test]
fn a_job_that_stops_slowly_frees_its_lock_although_the_connection_breaks() {
    let server = Node::start(&[]);
    let proxy = Proxy::to(server.port());
    let mut command = isolated();
    command.args(["-S", &proxy.url(), "--connect-timeout", "10s", "run", "--ttl", "10m", "job", "sh", "-c"]);
    command.arg(format!("trap '' TERM; {PATIENT}"));
    let mut job = Running::begin(command);
    job.signal(libc::SIGTERM);
    job.await_delivery();
    sleep(Duration::from_secs(5));
    // The release names the lock, which breaks its connection. The next handshake is held until that rule is gone.
    proxy.close_over(&["job"]);
    let accepted = proxy.accepted();
    proxy.hold_to_client();
    drop(job.0.stdin.take());
    assert!(wait_for(SOON, || proxy.accepted() > accepted), "it does not connect again");
    proxy.close_over(&[]);
    proxy.release();
    let output = job.finish();
    assert_eq!((code(&output), stderr(&output).as_str(), server.get("job")), (7, "", None));
}

/// Returns a command whose attempt has set a key with a minimum hold time, and whose server was cut off before it replied.
fn lose_grant(arguments: &[&str]) -> (Node, Proxy, Running) {
    (0..5).find_map(|_| try_to_lose_grant(arguments)).expect("an attempt sets a key")
}

/// `None`: the machine was so busy that the command timed out before the cut. It cannot be given more time, because it
/// waits for releases only with the default timeouts.
fn try_to_lose_grant(arguments: &[&str]) -> Option<(Node, Proxy, Running)> {
    let server = Node::start(&[]);
    let proxy = Proxy::to(server.port());
    // Otherwise the pause would hold up the handshake, which tries this command.
    server.cli(&["ACL", "SETUSER", "default", "-evalsha"]);
    server.cli(&["CLIENT", "PAUSE", "600000", "WRITE"]);
    let mut command = isolated();
    command.args(["-S", &proxy.url()]).args(arguments);
    let running = Running::start(command);
    wait_for(SOON, || server.cli(&["INFO", "clients"]).contains("blocked_clients:1")).then_some(())?;
    proxy.refuse_new(true);
    proxy.drop_to_server();
    proxy.drop_to_client();
    server.cli(&["CLIENT", "UNPAUSE"]);
    server.get("job")?;
    proxy.reset_all();
    proxy.release();
    Some((server, proxy, running))
}

#[test]
fn a_lost_grant_does_not_block_the_schedule() {
    for arguments in
        [&["run", "-n", "--min-hold", "50s", "job", "true"][..], &["lock", "-t", "30s", "--min-hold", "50s", "job"]]
    {
        let (server, proxy, mut running) = lose_grant(arguments);
        running.await_message("for the nodes to confirm the release");
        proxy.refuse_new(false);
        let output = running.finish();
        assert_eq!((code(&output), server.get("job")), (69, None), "{output:?}");
        assert!(!stderr(&output).contains("may stay"), "{output:?}");
    }
}

#[test]
fn a_lost_grant_that_stays_gets_one_warning_even_with_quiet() {
    let (_server, _proxy, running) = lose_grant(&["run", "-q", "-n", "--min-hold", "50s", "job", "true"]);
    let output = running.finish();
    assert_eq!((code(&output), stderr(&output).matches("may stay taken").count()), (69, 1), "{output:?}");
}

#[test]
fn a_scheduled_job_that_reaches_no_server_fails_without_a_wait() {
    let server = Node::start(&[]);
    server.kill();
    let mut command = isolated();
    command.args(["-S", &server.url(), "run", "-n", "--min-hold", "50s", "job", "true"]);
    let begun = Instant::now();
    let output = Running::start(command).finish();
    assert!(code(&output) == 69 && begun.elapsed().as_secs() < 4, "{output:?}");
    assert!(!stderr(&output).contains("release"), "{output:?}");
}

#[test]
fn the_wait_for_a_lost_grant_counts_from_the_signal_that_ended_the_wait_for_the_lock() {
    for replicas in ["0", "1"] {
        let (_server, _proxy, running) =
            lose_grant(&["--min-replicas", replicas, "run", "-w", "forever", "--min-hold", "50s", "job", "true"]);
        let begun = Instant::now();
        running.signal(libc::SIGTERM);
        let output = running.finish();
        assert!(begun.elapsed().as_secs() < 10, "{output:?}");
        assert_eq!(stderr(&output).matches("may stay taken").count(), 1, "{output:?}");
    }
}

/// Returns a server with a lock that lasts for a minute, and the commands that extend and release that lock.
fn deployment() -> (Node, [Vec<String>; 2]) {
    let server = Node::start(&[]);
    let token = stdout(&bare(&["-S", &server.url(), "lock", "-w", "30s", "-t", "1m", "job"]).output().unwrap());
    let line = |command: &str| format!("{command} job {}", token.trim()).split(' ').map(str::to_owned).collect();
    (server, ["extend -t 1h", "unlock"].map(line))
}

#[test]
fn extend_and_unlock_outlast_a_stall() {
    let (server, commands) = deployment();
    for (arguments, is_released) in commands.into_iter().zip([false, true]) {
        let proxy = Proxy::to(server.port());
        proxy.hold_to_server();
        let mut command = isolated();
        command.args(["-S", &proxy.url()]).args(arguments);
        let running = Running::start(command);
        assert!(wait_for(SOON, || proxy.accepted() > 0), "it does not connect");
        // A single attempt would give up after two seconds.
        sleep(Duration::from_secs(3));
        proxy.release();
        let output = running.finish();
        assert_eq!((code(&output), server.get("job").is_none()), (0, is_released), "{output:?}");
        assert!(is_released || server.pttl_ms("job") > 60_000);
    }
}

#[test]
fn unlock_reports_a_wrong_token_after_a_stall() {
    let (server, _) = deployment();
    let proxy = Proxy::to(server.port());
    proxy.hold_to_server();
    let mut command = isolated();
    command.args(["-S", &proxy.url(), "unlock", "job", "wrong"]);
    let running = Running::start(command);
    assert!(wait_for(SOON, || proxy.accepted() > 0), "it does not connect");
    sleep(Duration::from_millis(2_500));
    proxy.release();
    let output = running.finish();
    assert_eq!((code(&output), server.get("job").is_some()), (76, true), "{output:?}");
}

#[test]
fn extend_and_unlock_give_up_after_five_seconds_or_at_once_with_a_node_timeout() {
    let (server, commands) = deployment();
    server.kill();
    for (options, seconds) in [(&[][..], 5..12), (&["--node-timeout", "2s"], 0..5)] {
        for arguments in &commands {
            let (mut command, begun) = (isolated(), Instant::now());
            let output = command.args(["-S", &server.url()]).args(options).args(arguments).output().unwrap();
            assert!(code(&output) == 69 && seconds.contains(&begun.elapsed().as_secs()), "{output:?}");
        }
    }
    let (options, begun) = (["-S", &server.url(), "--node-timeout", "2s", "--min-replicas", "1"], Instant::now());
    let output = isolated().args(options).args(&commands[0]).output().unwrap();
    assert!(code(&output) == 69 && begun.elapsed().as_secs() < 10, "{output:?}");
}

#[test]
fn extend_gives_up_after_a_third_of_its_ttl() {
    let server = Node::start(&[]);
    server.stop();
    let mut command = isolated();
    command.args(["-S", &server.url(), "--min-replicas", "1", "extend", "-t", "12s", "job", "token"]);

    let begun = Instant::now();
    let output = Running::start(command).finish();
    assert!(code(&output) == 69 && (3..12).contains(&begun.elapsed().as_secs()), "{output:?}");
}

#[test]
fn unlock_tells_a_held_lock_from_a_lost_one_after_a_failed_attempt() {
    let server = Node::start(&[]);
    server.cli(&["SET", "job", "right"]);
    for (token, status) in [("wrong", 76), ("right", 0)] {
        let proxy = Proxy::to(server.port());
        proxy.hold_to_server();
        let mut command = isolated();
        command.args(["-S", &proxy.url(), "--min-replicas", "1", "unlock", "job", token]);
        let running = Running::start(command);
        assert!(wait_for(SOON, || proxy.accepted() > 0), "it does not connect");

        // The first attempt gives up after two seconds.
        sleep(Duration::from_secs(4));
        proxy.release();
        let output = running.finish();
        assert_eq!((code(&output), stderr(&output).contains("unconfirmed")), (status, false), "{output:?}");
    }
}

#[test]
fn unlock_succeeds_if_one_node_has_lost_the_key_and_another_is_down() {
    let servers = [(); 3].map(|()| Node::start(&[]));
    let urls = servers.each_ref().map(Node::url).join(",");
    servers[0].cli(&["SET", "job", "right"]);
    servers[2].kill();

    for (token, status) in [("wrong", 76), ("right", 0)] {
        let output = isolated().args(["-S", &urls, "unlock", "job", token]).output().unwrap();
        assert_eq!(code(&output), status, "{output:?}");
    }
    assert_eq!(servers[0].get("job"), None);
}

#[test]
fn unlock_succeeds_if_its_attempts_end_before_a_needed_node_has_answered() {
    let servers = [(); 5].map(|()| Node::start(&[]));
    let slow = Proxy::to(servers[2].port());
    slow.delay_to_client(50);
    let mut urls = servers.each_ref().map(Node::url);
    urls[2] = slow.url();
    servers[0].cli(&["SET", "job", "right"]);
    servers[3].kill();
    servers[4].kill();

    let output = isolated().args(["-S", &urls.join(","), "unlock", "job", "right"]).output().unwrap();
    assert_eq!((code(&output), servers[0].get("job")), (0, None), "{output:?}");
}

#[test]
fn unlock_does_not_succeed_while_a_silent_node_may_keep_the_lock_taken() {
    let servers = [(); 5].map(|()| Node::start(&[]));
    let silent = Proxy::to(servers[2].port());
    silent.hold_to_server();
    let mut urls = servers.each_ref().map(Node::url);
    urls[2] = silent.url();
    for holder in [0, 2] {
        servers[holder].cli(&["SET", "job", "right"]);
    }
    servers[3].kill();
    servers[4].kill();

    let output = isolated().args(["-S", &urls.join(","), "unlock", "job", "right"]).output().unwrap();
    assert!([69, 75].contains(&code(&output)), "{output:?}");
}
