//! Work that has to stop: after a loss, and when the client is closed.

use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use libredlock::ErrorKind;
use support::Cluster;

use crate::{LONG, connect, soon, until};

#[tokio::test]
async fn run_drops_its_work_when_the_lock_is_lost_or_the_client_is_closed() {
    let cluster = Cluster::start(1);
    let locks = connect(&cluster);
    let deleting = async {
        cluster[0].cli(&["DEL", "a"]);
        pending::<()>().await;
    };
    let error = soon(locks.lock("a").ttl(LONG).run(deleting)).await.expect_err("the lock is lost");
    assert!(error.kind() == ErrorKind::Lost && error.to_string().contains("\"a\""), "{error}");
    let closing = async {
        locks.close().await.expect("it does not wait for the work");
        pending::<()>().await;
    };
    assert_eq!(soon(locks.lock("a").ttl(LONG).run(closing)).await.expect_err("closed").kind(), ErrorKind::Closed);
    until("the connection is closed", || cluster[0].client_list().is_empty()).await;
    assert_eq!(cluster.holding("a"), 1, "a thread that the work has awaited may still run");
}

#[tokio::test]
async fn a_close_that_drops_the_work_of_a_leader_leaves_its_lock_to_expire() {
    let cluster = Cluster::start(1);
    let locks = connect(&cluster);
    let closing = |_| async {
        locks.close().await.expect("it does not wait for the work");
        pending::<()>().await;
    };
    assert_eq!(soon(locks.lock("a").ttl(LONG).lead(closing)).await.expect_err("closed").kind(), ErrorKind::Closed);
    until("the connection is closed", || cluster[0].client_list().is_empty()).await;
    assert_eq!(cluster.holding("a"), 1);
}

#[tokio::test]
async fn work_that_completes_after_a_close_frees_its_lock() {
    let cluster = Cluster::start(1);
    let locks = connect(&cluster);
    let closed = soon(locks.lock("a").ttl(LONG).run(locks.close())).await;
    assert_eq!(closed.expect_err("closed").kind(), ErrorKind::Closed);
    assert_eq!(cluster.holding("a"), 0);
}

#[tokio::test]
async fn run_reports_a_loss_that_only_the_release_reveals() {
    let cluster = Cluster::start(1);
    let error = connect(&cluster).lock("a").run(async { cluster[0].cli(&["DEL", "a"]) }).await.expect_err("lost");
    assert_eq!(error.kind(), ErrorKind::Lost);
}

#[tokio::test]
async fn lead_drops_the_work_of_a_lost_term_before_the_next_begins() {
    let cluster = Cluster::start(1);
    let (locks, terms, running) = (connect(&cluster), Mutex::new(0), Arc::new(()));
    let led = locks.lock("a").lead(|_| {
        let (running, terms, cluster) = (Arc::clone(&running), &terms, &cluster);
        async move {
            *terms.lock().unwrap() += 1;
            if *terms.lock().unwrap() == 1 {
                cluster[0].cli(&["DEL", "a"]);
                pending::<()>().await;
            }
            Arc::strong_count(&running)
        }
    });
    assert_eq!(soon(led).await.expect("a second term"), 2);
}

#[tokio::test]
async fn a_closed_client_extends_each_lock_until_its_guard_is_dropped() {
    let cluster = Cluster::start(1);
    let locks = connect(&cluster);
    let short = locks.lock("short").ttl(Duration::from_secs(2)).await.expect("a lock");
    let (long, detached) =
        (locks.lock("long").ttl(LONG).await.unwrap(), locks.lock("detached").ttl(LONG).await.unwrap());
    locks.close().await.expect("a close");
    assert_eq!(long.lost().await.kind(), ErrorKind::Closed);
    assert_eq!(locks.inspect("long").await.expect_err("closed").kind(), ErrorKind::Closed);
    tokio::time::sleep(Duration::from_millis(2_200)).await;
    assert_eq!((cluster.holding("short"), cluster.holding("long")), (1, 1));
    drop((short, long));
    drop(detached.detach());
    until("the connection is closed", || cluster[0].client_list().is_empty()).await;
    assert_eq!((cluster.holding("long"), cluster.holding("detached")), (0, 1));
    locks.close().await.expect("a second close has no effect");
}
