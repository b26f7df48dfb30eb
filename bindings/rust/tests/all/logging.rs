//! The events for `tracing`.
#![cfg(feature = "tracing")]

use std::sync::{Mutex, Once};
use std::time::Duration;

use libredlock::ErrorKind;
use support::{Cluster, Proxy};
use tracing::Instrument;
use tracing_subscriber::filter::LevelFilter;

use crate::{LONG, connect, patient, soon, until};

/// What all tests of this process have logged since one of them called [`listen`].
static LOG: Mutex<Vec<u8>> = Mutex::new(Vec::new());

struct Writer;

impl std::io::Write for Writer {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        LOG.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// Installs the subscriber of this process.
pub fn listen() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| tracing_subscriber::fmt().with_max_level(LevelFilter::DEBUG).with_writer(|| Writer).init());
}

/// The number of lines that contain all these texts.
pub fn count(texts: &[&str]) -> usize {
    let log = LOG.lock().unwrap();
    String::from_utf8_lossy(&log).lines().filter(|line| texts.iter().all(|text| line.contains(text))).count()
}

async fn logged(texts: &[&str]) {
    until(&format!("{texts:?} is logged"), || count(texts) > 0).await;
}

#[tokio::test]
async fn a_long_wait_is_logged_in_the_span_of_its_caller() {
    listen();
    let cluster = Cluster::start(1);
    let holder = patient().servers(cluster.urls()).label("web-3").build().expect("a client");
    let guard = holder.lock("wanted").ttl(LONG).await.expect("a lock");
    let waiting = connect(&cluster).lock("wanted").run(async {}).instrument(tracing::info_span!("ship", order = 42));
    let waiting = tokio::spawn(waiting);
    logged(&["INFO ship{order=42}", "waiting for the lock \"wanted\", which is held by web-3", "lock=\"wanted\""])
        .await;
    drop(guard);
    soon(waiting).await.expect("no panic").expect("the lock");
    assert_eq!(count(&["DEBUG", "released the lock \"wanted\""]), 2);
}

/// The process may end right after its first lock, so the warning cannot wait for the thread that logs reports.
#[test]
fn locks_in_memory_are_warned_of_once_before_the_first_lock_call_returns() {
    if support::ran_in_own_process() {
        return;
    }
    listen();
    for (earlier, name) in ["first", "second"].into_iter().enumerate() {
        let locks = libredlock::Client::builder().server("memory://per-process").build().expect("a client");
        assert_eq!(count(&["no other process"]), earlier);
        let _guard = locks.lock(name).blocking().expect("a lock");
        assert_eq!(count(&["WARN", "no other process"]), 1);
    }
}

#[tokio::test]
async fn a_failing_extension_is_logged_while_the_lock_is_held() {
    listen();
    let cluster = Cluster::start(1);
    let proxy = Proxy::to(cluster[0].port());
    let locks = patient().server(proxy.url()).build().expect("a client");
    let _guard = locks.lock("shaky").ttl(Duration::from_secs(8)).await.expect("a lock");
    proxy.refuse_new(true);
    proxy.reset_all();
    logged(&["WARN", "the lock \"shaky\" could not be extended"]).await;
}

#[tokio::test]
async fn a_loss_that_no_error_tells_of_is_logged() {
    listen();
    let cluster = Cluster::start(1);
    let locks = connect(&cluster);
    let guard = locks.lock("unchecked").ttl(LONG).await.expect("a lock");
    locks.unlock_token("unchecked", guard.token()).await.expect("a release");
    drop(guard);
    assert_eq!(count(&["WARN", "dropped the guard of a lost lock", "lock=\"unchecked\""]), 1);

    let leader = tokio::spawn(locks.lock("led").lead(|_| std::future::pending::<()>()));
    logged(&["INFO", ": leading \"led\""]).await;
    cluster[0].cli(&["DEL", "led"]);
    logged(&["WARN", "the leader has stepped down: lock lost: \"led\""]).await;
    until("the next term is logged", || count(&[": leading \"led\""]) == 2).await;
    leader.abort();
    until("the end of both terms is logged", || count(&["INFO", "no longer leading \"led\""]) == 2).await;
}

#[tokio::test]
async fn a_loss_under_run_is_logged() {
    listen();
    let cluster = Cluster::start(1);
    let work = async {
        cluster[0].cli(&["DEL", "running"]);
        std::future::pending::<()>().await;
    };
    soon(connect(&cluster).lock("running").ttl(LONG).run(work)).await.expect_err("a loss");
    assert_eq!(count(&["WARN", "lock lost", "lock=\"running\""]), 1);
}

#[tokio::test]
async fn a_loss_that_was_logged_during_the_work_is_not_logged_again_at_its_end() {
    listen();
    let cluster = Cluster::start(1);
    let locks = connect(&cluster);
    let guard = locks.lock("slow/guard").ttl(LONG).await.expect("a lock");
    let work = async {
        cluster[0].cli(&["DEL", "slow/guard", "slow/work"]);
        logged(&["WARN", "slow/guard"]).await;
        logged(&["WARN", "slow/work"]).await;
    };
    locks.lock("slow/work").ttl(LONG).run_with(|_| work).await.expect_err("a loss");
    drop(guard);
    assert_eq!(count(&["WARN", "slow/"]), 2);
}

#[tokio::test]
async fn many_losses_are_summarised_by_the_time_the_client_is_closed() {
    listen();
    let cluster = Cluster::start(1);
    let locks = connect(&cluster);
    for _ in 0..12 {
        let guard = locks.lock("often").ttl(LONG).await.expect("a lock");
        locks.unlock_token("often", guard.token()).await.expect("a release");
    }
    locks.close().await.expect("a close");
    assert_eq!(count(&["WARN", "lock=\"often\""]), 5);
    logged(&["WARN", "7 more guards of lost locks were dropped"]).await;
}

#[tokio::test]
async fn an_error_that_ends_an_election_is_logged_once() {
    listen();
    let node = support::Node::start(&[]);
    let locks = patient().server(node.url().replace("//", "//nobody:wrong@")).build().expect("a client");
    let error = soon(locks.lock("barred").lead(|_| async {})).await.expect_err("a refused login");
    assert_eq!(error.kind(), ErrorKind::Config);
    assert_eq!(count(&["WARN", "left the election for \"barred\"", "WRONGPASS"]), 1);
}

#[tokio::test]
async fn an_election_that_ends_by_a_return_a_stop_or_a_close_logs_no_warning() {
    listen();
    let cluster = Cluster::start(1);
    let locks = connect(&cluster);
    let lock = locks.lock("orderly").ttl(LONG);
    let start = || tokio::spawn(lock.clone().lead(|_| std::future::pending::<()>()));
    let terms = || count(&[": leading \"orderly\""]);
    soon(lock.clone().lead(|_| async {})).await.expect("a term");

    let stopped = start();
    until("the second term begins", || terms() == 2).await;
    stopped.abort();

    let closed = [start(), start()];
    until("the third term begins", || terms() == 3).await;
    locks.close().await.expect("a close");
    for task in closed {
        assert_eq!(soon(task).await.expect("no panic").expect_err("a close").kind(), ErrorKind::Closed);
    }
    assert_eq!(count(&["left the election", "orderly"]), 0);
}
