//! The kinds of locks, with and without an executor.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use libredlock::{Client, ClientBuilder, Error, ErrorKind, Guard, Lease, Lock, NodeOutcome, block_on};
use support::{Cluster, wait_for};

use crate::{LONG, PATIENCE, connect, in_child, patient, soon, until};

const _: () = {
    const fn is_shareable<T: Send + Sync + Unpin + std::fmt::Debug + 'static>() {}
    is_shareable::<(Client, ClientBuilder, Lock, Guard, Lease, Error)>();
};

#[test]
fn tasks_of_two_runtimes_and_threads_exclude_each_other() {
    let cluster = Cluster::start(3);
    let (locks, is_inside) = (connect(&cluster), Arc::new(AtomicBool::new(false)));
    let turns = |locks: Client, is_inside: Arc<AtomicBool>| async move {
        for _ in 0..20 {
            let work = async {
                assert!(!is_inside.swap(true, Ordering::SeqCst), "two holders at once");
                locks.inspect("a").await.expect("answers");
                is_inside.store(false, Ordering::SeqCst);
            };
            locks.lock("a").run(work).await.expect("a lock");
        }
    };
    std::thread::scope(|scope| {
        for has_runtime in [true, true, false] {
            let task = || turns(locks.clone(), Arc::clone(&is_inside));
            scope.spawn(move || {
                if !has_runtime {
                    return block_on(task());
                }
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
                runtime.block_on(async { tokio::join!(task(), task()) });
            });
        }
    });
    assert_eq!(locks.stats().expect("counters").acquired(), 100);
}

#[test]
fn the_blocking_forms_need_no_executor() {
    let cluster = Cluster::start(1);
    let locks = connect(&cluster);
    let guard = locks.lock("a").ttl(LONG).blocking().expect("a lock");
    assert!(locks.lock("a").blocking_if_free().expect("answers").is_none());
    guard.blocking_unlock().expect("a release");
    assert_eq!(locks.lock("a").blocking_run(|_| cluster.holding("a")).expect("a lock"), 1);
    let mut fences = Vec::new();
    let led = locks.lock("a").fenced().blocking_lead(|lease| {
        fences.push(lease.fence().expect("a fencing token"));
        if fences.len() == 1 {
            cluster[0].cli(&["DEL", "a"]);
            assert!(wait_for(PATIENCE, || lease.check().is_err()));
        }
        fences.len()
    });
    assert_eq!(led.expect("a second term"), 2);
    assert!(fences[0] < fences[1] && cluster.holding("a") == 0);
}

#[tokio::test]
async fn a_blocked_runtime_neither_loses_its_lock_nor_holds_up_threads() {
    let cluster = Cluster::start(1);
    let locks = connect(&cluster);
    let guard = locks.lock("a").ttl(Duration::from_secs(3)).await.expect("a lock");
    locks.lock("b").blocking().and_then(Guard::blocking_unlock).expect("the background thread reads");
    std::thread::sleep(Duration::from_millis(3_200));
    assert_eq!(cluster.holding("a"), 1);
    guard.unlock().await.expect("it was held throughout");
}

#[tokio::test]
async fn another_client_extends_and_releases_a_detached_lock() {
    let cluster = Cluster::start(1);
    let first = patient().servers(cluster.urls()).label("web-3").key_prefix("app:").build().expect("a client");
    let second = patient().servers(cluster.urls()).key_prefix("app:").build().expect("a client");
    let guard = first.lock("a").auto_extend(false).await.expect("a lock");
    guard.extend(LONG / 2).await.expect("an extension");
    assert!(guard.remaining() > LONG / 4);
    let (lease, token) = (guard.lease().clone(), guard.detach());
    assert_eq!(lease.lost().await.kind(), ErrorKind::Lost);
    drop(first);

    second.extend_token("a", &token, LONG).await.expect("an extension");
    let found = second.inspect("a").await.expect("answers");
    let holder = found.holder().expect("a holder");
    assert_eq!((holder.token(), holder.label(), holder.is_own()), (&*token, Some("web-3"), false));
    assert!(holder.remaining() > Some(LONG / 2));
    let refusal = second.lock("a").wait(Duration::ZERO).await.expect_err("it is held");
    assert_eq!((refusal.holder(), refusal.nodes()[0].outcome()), (Some("web-3"), NodeOutcome::Held));
    assert_eq!(second.unlock_token("a", "another").await.expect_err("not its token").kind(), ErrorKind::Lost);
    second.unlock_token("a", &token).await.expect("a release");
    assert_eq!(cluster.holding("app:a"), 0);
}

#[tokio::test]
async fn an_inspection_tells_a_minimum_hold_time_from_a_holder() {
    let cluster = Cluster::start(1);
    let locks = connect(&cluster);
    let is_min_hold = async || locks.inspect("a").await.expect("answers").holders()[0].is_min_hold();
    assert!(!locks.lock("a").min_hold(LONG).wait(LONG).run(is_min_hold()).await.expect("a lock"));
    assert!(is_min_hold().await);
}

#[tokio::test]
async fn extreme_durations_mean_what_they_say() {
    let cluster = Cluster::start(1);
    let locks = connect(&cluster);
    let guard = soon(locks.lock(b"\xff\0").wait(Duration::MAX).max_hold(Duration::MAX)).await.expect("a lock");
    assert_eq!(guard.name(), b"\xff\0");
    assert_eq!(guard.extend(Duration::MAX).await.expect_err("too long").kind(), ErrorKind::Invalid);
    for lock in [locks.lock("a").ttl(Duration::MAX), locks.lock("a").min_hold(Duration::MAX).wait(LONG)] {
        assert_eq!(soon(lock).await.expect_err("too long").kind(), ErrorKind::Invalid);
    }
    let lock = locks.lock("a");
    for lock in [lock.clone().wait(LONG), lock.clone().shared(), lock.clone().limit(2), lock.auto_extend(false)] {
        assert_eq!(lock.lead(async |_| ()).await.expect_err("not for a leader").kind(), ErrorKind::Invalid);
    }
}

#[tokio::test]
async fn a_short_block_costs_one_request_to_lock_and_one_to_release() {
    let cluster = Cluster::start(1);
    let locks = connect(&cluster);
    for order in 0..50 {
        locks.lock(format!("orders/{order}")).run(tokio::task::yield_now()).await.expect("a lock");
    }
    let requests = locks.stats().expect("counters").nodes()[0].requests();
    let counted = cluster[0].cli(&["INFO", "commandstats"]);
    let calls = |command: &str| {
        let rest = counted.split_once(&format!("cmdstat_{command}:calls="));
        rest.and_then(|(_, rest)| rest.split(',').next()?.parse::<u64>().ok()).unwrap_or(0)
    };
    // Two things depend on time instead: the client asks for waiters every few milliseconds, and a busy machine can make a block
    // last so long that its key is watched.
    let (questions, watched) = (calls("pttl"), calls("getrange"));
    assert!(requests <= 100 + questions + 2 * watched && watched < 25, "{requests} requests: {counted}");
    assert_eq!(calls("set"), 50);
}

#[tokio::test]
async fn a_job_that_is_spawned_by_a_closure_starts_under_the_lock() {
    let cluster = Cluster::start(1);
    let (locks, has_started) = (connect(&cluster), Arc::new(AtomicBool::new(false)));
    let guard = locks.lock("a").ttl(LONG).await.expect("a lock");
    let flag = Arc::clone(&has_started);
    let job = |lease: Lease| tokio::task::spawn_blocking(move || (flag.store(true, Ordering::SeqCst), lease.check()).1);
    let mut run = std::pin::pin!(locks.lock("a").run_with(job));
    assert!(tokio::time::timeout(Duration::from_millis(50), &mut run).await.is_err());
    assert!(!has_started.load(Ordering::SeqCst));
    drop(guard);
    soon(run).await.expect("the lock").expect("no panic").expect("the job has the lock");
}

#[test]
fn futures_keep_few_copies_of_large_work() {
    const BYTES: usize = 10_000;
    async fn work(buffer: [u8; BYTES]) -> u8 {
        buffer[0]
    }
    let cluster = Cluster::start(1);
    let lock = connect(&cluster).lock("a");
    let sizes = [
        size_of_val(&lock.clone().run(work([0; BYTES]))),
        size_of_val(&lock.clone().run_with(|_| work([0; BYTES]))),
        size_of_val(&lock.lead(|_| work([0; BYTES]))),
    ];
    assert_eq!(sizes.map(|size| size / BYTES), [2, 1, 0], "{sizes:?}");
}

#[tokio::test]
async fn tokens_counters_and_mistakes_are_shown_in_the_words_of_the_crate() {
    let cluster = Cluster::start(1);
    let locks = connect(&cluster);
    let guard = locks.lock("a").await.expect("a lock");
    let token = cluster[0].cli(&["GET", "a"]);
    assert_eq!((guard.name_str(), guard.token_str()), (Some("a"), Some(&*token)));
    let found = locks.inspect("a").await.expect("answers");
    assert_eq!(found.holders()[0].token_str(), Some(&*token));
    assert!(format!("{found:?}").contains(&format!("Holder {{ token: {token:?}")), "{found:?}");
    let binary = locks.lock(b"\xff").token(b"\xff").await.expect("a lock");
    assert_eq!((binary.name_str(), binary.token_str()), (None, None));

    let stats = format!("{:?}", locks.stats().expect("counters"));
    assert!(stats.contains("acquired: 2,") && stats.contains("is_up: true"), "{stats}");
    assert_eq!(stats.matches("NodeStats").count(), 1, "{stats}");

    for (lock, begin, end) in [
        (locks.lock("b").ttl(Duration::ZERO), "ttl is 0; it must be", "(times are in milliseconds)"),
        (locks.lock(""), "the lock name", "is empty"),
    ] {
        let message = lock.await.expect_err("invalid").to_string();
        assert!(message.contains(begin) && message.ends_with(end), "{message}");
    }
}

#[tokio::test]
async fn servers_that_fail_are_an_error_and_no_reason_to_skip() {
    let cluster = Cluster::start(1);
    let locks = patient().servers(cluster.urls()).min_replicas(1).node_timeout(Duration::from_millis(500));
    let error = locks.build().expect("a client").lock("a").if_free().await.expect_err("it has no replica");
    assert_eq!(error.kind(), ErrorKind::NoQuorum, "{error}");
    assert_eq!(error.nodes()[0].url(), cluster[0].url());
    assert!(error.to_string().contains(error.nodes()[0].reason().expect("a reason")), "{error}");
}

#[cfg(target_os = "linux")]
#[test]
fn ten_thousand_waiting_tasks_need_no_threads() {
    let cluster = Cluster::start(1);
    in_child("locking::ten_thousand_tasks_wait", &[("REDIS_URL", &cluster[0].url())]);
}

#[tokio::test]
#[ignore = "counts the threads of its process"]
async fn ten_thousand_tasks_wait() {
    let threads = || std::fs::read_dir("/proc/self/task").expect("Linux").count();
    let locks = patient().servers_from_env().build().expect("a client");
    let guard = locks.lock("a").ttl(LONG).await.expect("a lock");
    let (before, begun) = (threads(), Arc::new(()));
    let wait = |_| {
        let (lock, begun) = (locks.lock("a").ttl(LONG), Arc::clone(&begun));
        tokio::spawn(async move {
            drop(begun);
            lock.await
        })
    };
    let mut waiting: Vec<_> = (0..10_000).map(wait).collect();
    // Each step has its own time limit, because the time for all of them depends on the machine.
    while let left @ 2.. = Arc::strong_count(&begun) {
        until("another task waits", || Arc::strong_count(&begun) < left).await;
    }
    assert_eq!(threads(), before);
    let last = waiting.pop().expect("a task");
    waiting.iter().for_each(tokio::task::JoinHandle::abort);
    drop(guard);
    for task in waiting {
        assert!(soon(task).await.is_err_and(|error| error.is_cancelled()));
    }
    drop(soon(last).await.expect("no panic").expect("the lock"));
}
