//! Leases after the clocks of the process have jumped ahead.

use std::process::Command;

use crate::behaviour::loss;
use crate::locking::*;
use redlock::core::report::Status;
use redlock::engine::{LeaseState, LockRequest, Options};
use support::{Cluster, Node, Proxy, SOON, TempDir, wait_for};

const SHIM: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <time.h>
#include <unistd.h>
#include <stdlib.h>
static volatile long ahead_s[2];
void shim_jump(long boottime_s, long realtime_s) { ahead_s[0] += boottime_s; ahead_s[1] += realtime_s; }
int clock_gettime(clockid_t id, struct timespec *time)
{
    static int (*real)(clockid_t, struct timespec *);
    if (real == NULL)
        real = (int (*)(clockid_t, struct timespec *))dlsym(RTLD_NEXT, "clock_gettime");
    int result = real(id, time);
    if (id == CLOCK_BOOTTIME)
        time->tv_sec += ahead_s[0];
    if (id == CLOCK_REALTIME)
        time->tv_sec += ahead_s[1];
    return result;
}
"#;

/// Sets the clocks of a process that [`run_shimmed`] has started forward.
fn jump(boottime_s: libc::c_long, realtime_s: libc::c_long) {
    // SAFETY: the name is NUL-terminated, and the function of the preloaded library has this type.
    let jump: extern "C" fn(libc::c_long, libc::c_long) = unsafe {
        let symbol = libc::dlsym(libc::RTLD_DEFAULT, c"shim_jump".as_ptr());
        assert!(!symbol.is_null(), "preloaded");
        std::mem::transmute(symbol)
    };
    jump(boottime_s, realtime_s);
}

/// Runs the inner part of a test in a process in which a preloaded library replaces the clocks.
fn run_shimmed(test: &str, urls: &[String]) {
    let directory = TempDir::new();
    let (source, shim) = (directory.path().join("shim.c"), directory.path().join("shim.so"));
    std::fs::write(&source, SHIM).expect("a writable directory");
    let mut compiler = Command::new("cc");
    compiler.args(["-shared", "-fPIC", "-O1", "-o"]).arg(&shim).arg(&source).arg("-ldl");
    assert!(compiler.status().expect("cc is there").success());
    let mut inner = Command::new(std::env::current_exe().expect("we are a file"));
    inner.args(["--exact", &format!("clock_jumps::{test}"), "--nocapture"]);
    inner.env("LD_PRELOAD", &shim).env("REDLOCK_TEST_SHIMMED", urls.join(","));
    let output = inner.output().expect("it runs");
    let said = String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && said.contains("inner half passed"), "{said}");
}

/// The inner part of the next test.
#[test]
fn after_a_jump_of_the_clock() {
    let Ok(urls) = std::env::var("REDLOCK_TEST_SHIMMED") else { return };
    let port_of = |url: &str| url.rsplit(':').next().and_then(|port| port.parse().ok()).expect("a port");
    let proxies: Vec<Proxy> = urls.split(',').map(|url| Proxy::to(port_of(url))).collect();
    let urls: Vec<String> = proxies.iter().map(Proxy::url).collect();
    let handle = connect_with(&urls, &options());
    // Suspending a machine advances both clocks; after a pause of a virtual machine, only the wall clock is ahead.
    for (boottime_s, realtime_s) in [(120, 120), (0, 120)] {
        let watched = handle.lock(&loss::auto("watched", TTL_MS)).expect("free");
        let quiet = handle.lock(&loss::auto("quiet", TTL_MS)).expect("free");
        assert!(!watched.wait_lost(100, None).expect("a wait"));
        let extensions = || handle.stats().expect("an open handle").extended;
        let before = extensions();
        // If the nodes confirmed the lease before this thread has looked at it, it would rightly go on.
        proxies.iter().for_each(Proxy::hold_to_client);
        jump(boottime_s, realtime_s);
        assert_eq!(quiet.state(), LeaseState::Lost, "nobody has to wait for a thread to wake up");
        proxies.iter().for_each(Proxy::release);
        assert!(wait_for(SOON, || {
            assert!(!watched.wait_lost(100, None).expect("a wait"), "its keys are still there");
            extensions() > before
        }));
        assert_eq!(watched.state(), LeaseState::Held);
        watched.unlock().expect("ours");
        assert_eq!(quiet.extend(TTL_MS).expect_err("over").status, Status::Lost);
        let _ = quiet.unlock();
        lock(&handle, "afterwards").unlock().expect("a new lock is as good as ever");
    }
    handle.end();
    println!("inner half passed");
}

/// The machine was suspended, or its virtual machine paused, for two minutes.
#[test]
fn after_a_jump_of_the_clock_a_lease_goes_on_only_if_the_nodes_say_so() {
    let cluster = Cluster::start(3);
    run_shimmed("after_a_jump_of_the_clock", &cluster.urls());
}

/// The inner part of the next test. The client is gone before the server goes on, so it cannot repeat its release.
#[test]
fn after_two_idle_minutes() {
    if std::env::var_os("REDLOCK_TEST_SHIMMED").is_none() {
        return;
    }
    // The server keeps the true clocks.
    let server = Node::start_in(vec![("LD_PRELOAD", String::new())], &[]);
    let handle = connect_with(&[server.url()], &Options::default());
    server.stop();
    jump(120, 120);
    let error = handle.lock(&LockRequest { min_hold_ms: 600_000, ..request("job", 0) }).expect_err("no answer");
    assert_eq!(error.status, Status::NoQuorum, "{error}");
    handle.end();
    server.cont();
    assert!(wait_for(SOON, || calls(&server, "set") > 0), "the server executes what it had received");
    assert!(wait_for(SOON, || server.get("job").is_none()));
    println!("inner half passed");
}

#[test]
fn a_replaced_idle_connection_leaves_no_key_on_a_server_that_had_only_stalled() {
    run_shimmed("after_two_idle_minutes", &[]);
}
