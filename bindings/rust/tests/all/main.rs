//! The tests of the crate, on real servers. They are one program, so that it is linked only once.
//!
//! Tests with `#[tokio::test]` let the runtime read the replies. In the others, the background thread does.

mod cancelling;
mod clients;
mod conformance;
mod connecting;
mod crowds;
mod environment;
mod failover;
mod guide;
mod locking;
mod logging;
mod once;
mod readers;
mod stopping;
mod testing;
mod tls;

use std::process::Command;
use std::time::{Duration, Instant};

use libredlock::{Client, ClientBuilder};
use support::Cluster;

/// How long a test waits for something that should happen at once.
const PATIENCE: Duration = Duration::from_secs(20);

/// A TTL whose expiry cannot pass for a release.
const LONG: Duration = Duration::from_secs(120);

/// A builder whose timeouts allow for a busy machine.
fn patient() -> ClientBuilder {
    Client::builder().node_timeout(Duration::from_secs(2)).connect_timeout(Duration::from_secs(5))
}

fn connect(cluster: &Cluster) -> Client {
    patient().servers(cluster.urls()).build().expect("valid URLs")
}

/// Waits for a condition without blocking the runtime.
async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !condition() {
        assert!(begun.elapsed() < PATIENCE, "timeout while waiting until {what}");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

/// Fails instead of hanging.
async fn soon<F: IntoFuture>(future: F) -> F::Output {
    tokio::time::timeout(PATIENCE, future).await.expect("the future completes")
}

/// Runs an ignored test in a process of its own, in which these are the only variables of the crate. Returns its standard error.
fn in_child(test: &str, variables: &[(&str, &str)]) -> String {
    let mut child = Command::new(std::env::current_exe().expect("the path of this program"));
    child.args(["--ignored", "--exact", test]);
    for name in [
        "REDLOCK_SERVERS",
        "REDIS_URL",
        "REDLOCK_PASSWORD",
        "REDLOCK_MIN_REPLICAS",
        "REDLOCK_TTL",
        "REDLOCK_RESTART_GUARD",
    ] {
        child.env_remove(name);
    }
    let output = child.envs(variables.iter().copied()).output().expect("a child process");
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && said.contains("running 1 test"), "{said}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn the_crate_has_the_version_of_the_library_that_it_contains() {
    let version = concat!("\nversion = \"", env!("CARGO_PKG_VERSION"), "\"\n");
    assert!(include_str!("../../../../Cargo.toml").contains(version));
}
