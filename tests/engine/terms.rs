//! The terms of elected leaders: when they end, and what a close does with them.

use std::thread;
use std::time::{Duration, Instant};

use crate::behaviour::closing::warnings;
use crate::locking::*;
use crate::test;
use redlock::core::report::Status;
use redlock::engine::{Canceller, Lease, LockRequest, Options, Redlock, Term};
use support::{Cluster, Proxy};

const TTL_MS: u64 = 15_000;

fn candidacy(name: &str) -> LockRequest {
    LockRequest { ttl_ms: TTL_MS, ..request(name, 0) }
}

fn lead(handle: &Redlock, name: &str) -> (Lease, Term) {
    Term::begin(handle, candidacy(name)).expect("a term")
}

fn end_of((lease, term): &(Lease, Term)) -> Status {
    term.wait(lease, -1).expect_err("only its end ends the wait").status
}

fn sleep_ms(ms: u64) {
    thread::sleep(Duration::from_millis(ms));
}

#[test]
fn a_term_ends_for_good_while_a_third_of_its_ttl_is_left() {
    let cluster = Cluster::start(1);
    let (lease, term) = lead(&connect(&cluster), "job");
    let begun = Instant::now();
    term.wait(&lease, 40_000).expect("the lock is extended");
    assert!((40_000..40_010).contains(&begun.elapsed().as_millis()));
    cluster[0].stop();
    let end = term.wait(&lease, -1).expect_err("no extensions");
    assert!(end.status == Status::Lost && end.message.contains("\"job\" was not extended in time"), "{end}");
    assert!((4_990..=5_000).contains(&lease.remaining_ms()), "{lease:?}");
    cluster[0].cont();
    sleep_ms(4_000);
    assert!(lease.remaining_ms() > 5_000, "{lease:?}");
    assert_eq!(term.wait(&lease, 0), Err(end));
}

#[test]
fn a_term_ends_with_its_key_even_if_its_leader_only_checks() {
    let cluster = Cluster::start(1);
    let (lease, term) = lead(&connect(&cluster), "job");
    sleep_ms(2_000);
    cluster[0].cli(&["DEL", "job"]);
    sleep_ms(50);
    assert_eq!(term.wait(&lease, 0).expect_err("the key is gone").status, Status::Lost);
}

#[test]
fn a_standby_outlasts_its_retries_and_an_outage() {
    let cluster = Cluster::start(1);
    let handle = connect_with(&cluster.urls(), &Options { retry_count: Some(0), ..options() });
    cluster[0].cli(&["SET", "job", "other", "PX", "30000"]);
    thread::scope(|scope| {
        scope.spawn(|| {
            cluster[0].stop();
            sleep_ms(20_000);
            cluster[0].cont();
        });
        let (lease, _term) = lead(&handle, "job");
        assert_eq!(cluster[0].get("job").as_deref(), Some(lease.token()));
    });
}

#[test]
fn a_grant_that_leaves_no_time_to_work_is_given_back() {
    let cluster = Cluster::start(1);
    let proxy = Proxy::to(cluster[0].port());
    let handle = connect_with(&[proxy.url()], &short_options(60_000, 60_000));
    proxy.hold_to_client();
    thread::scope(|scope| {
        scope.spawn(|| {
            sleep_ms(11_000);
            proxy.release();
        });
        let begun = Instant::now();
        let (lease, _term) = lead(&handle, "job");
        assert!(lease.remaining_ms() > 14_000 && begun.elapsed().as_millis() < 11_500, "{lease:?}");
    });
}

#[test]
fn a_cancelled_leader_keeps_its_lock_until_it_releases() {
    let (cluster, canceller) = (Cluster::start(1), Canceller::new());
    let request = LockRequest { canceller: Some(canceller.clone()), ..candidacy("job") };
    let leader = Term::begin(&connect(&cluster), request).expect("a term");
    thread::scope(|scope| {
        scope.spawn(|| {
            sleep_ms(100);
            canceller.cancel();
        });
        let begun = Instant::now();
        assert_eq!(end_of(&leader), Status::Cancelled);
        assert!(begun.elapsed().as_millis() < 110);
    });
    sleep_ms(3 * TTL_MS);
    leader.0.unlock().expect("the lock was held until now");
}

#[test]
fn a_close_waits_for_each_leader_and_treats_other_leases_as_usual() {
    for (releases, timeout_ms) in [(false, -1), (false, 10_000), (true, -1), (true, 10_000)] {
        let cluster = Cluster::start(1);
        let proxy = Proxy::to(cluster[0].port());
        // With an exact timeout, a close gives up on a node that has been silent for that long.
        let handle = connect_with(&[proxy.url()], &short_options(200, 1_000));
        let (first, second, plain) = (lead(&handle, "first"), lead(&handle, "second"), lock(&handle, "plain"));
        proxy.delay(20);
        thread::scope(|scope| {
            scope.spawn(|| {
                for (leader, name) in [(&first, "first"), (&second, "second")] {
                    assert_eq!(end_of(leader), Status::Closed);
                    assert_eq!(plain.unlock().expect_err("closed").status, Status::Closed);
                    sleep_ms(2_000);
                    assert_eq!((cluster.holding(name), cluster.holding("plain")), (1, usize::from(!releases)));
                    assert_eq!(leader.0.unlock().expect_err("closed").status, Status::Closed);
                }
            });
            let begun = Instant::now();
            handle.close(releases, timeout_ms).expect("both leaders have stopped");
            assert!((4_040..4_300).contains(&begun.elapsed().as_millis()), "{:?}", begun.elapsed());
        });
        assert!(cluster.holding("first") + cluster.holding("second") == 0 && warnings(&handle).is_empty());
    }
}

#[test]
fn a_close_leaves_the_lock_to_a_leader_that_outlasts_its_timeout() {
    for (releases, timeout_ms, result) in
        [(false, 0, Ok(())), (false, 2_000, Err(Status::Unknown)), (true, 2_000, Err(Status::Unknown))]
    {
        let cluster = Cluster::start(1);
        let handle = connect(&cluster);
        let _leader = lead(&handle, "job");
        assert_eq!(handle.close(releases, timeout_ms).map_err(|error| error.status), result);
        assert_eq!(cluster.holding("job"), 1);
        assert!(matches!(&warnings(&handle)[..], [only] if only.contains("the leader of \"job\" has not stopped")));
    }
}

#[test]
fn a_close_that_releases_waits_for_at_most_one_ttl_and_then_reports_the_loss() {
    let cluster = Cluster::start(1);
    let handle = connect(&cluster);
    let (_leader, begun) = (lead(&handle, "job"), Instant::now());
    assert_eq!(handle.close(true, -1).expect_err("the leader is still working").status, Status::Unknown);
    assert!((14_000..15_000).contains(&begun.elapsed().as_millis()), "{:?}", begun.elapsed());
    assert_eq!(warnings(&handle), ["the leader of \"job\" has not stopped in time, and its lock is lost"]);
}

#[test]
fn a_close_ignores_terms_that_were_released_or_freed() {
    let cluster = Cluster::start(1);
    let handle = connect(&cluster);
    let released = lead(&handle, "released");
    released.0.unlock().expect("a release");
    drop(lead(&handle, "freed"));
    // It takes the place of the freed lease in the handle's tables.
    let _plain = lock(&handle, "plain");
    let begun = Instant::now();
    handle.close(true, -1).expect("nothing is left");
    assert!(begun.elapsed().as_millis() < 100 && cluster.holding("plain") == 0);
    assert!(handle.next_report().expect("a handle of this process").is_none());
}

#[test]
fn a_leader_stays_extended_after_its_own_close_without_a_limit() {
    let cluster = Cluster::start(1);
    let handle = connect(&cluster);
    let (leader, begun) = (lead(&handle, "job"), Instant::now());
    assert_eq!(handle.close(false, -1).expect_err("the leader is still working").status, Status::Unknown);
    assert!((14_000..15_000).contains(&begun.elapsed().as_millis()), "{:?}", begun.elapsed());
    assert_eq!(
        warnings(&handle),
        ["the leader of \"job\" has not stopped in time, and its lock is extended until it does"]
    );

    sleep_ms(3 * TTL_MS);
    assert_eq!((end_of(&leader), cluster.holding("job")), (Status::Closed, 1));
    assert_eq!(leader.0.unlock().expect_err("closed").status, Status::Closed);
    assert_eq!(cluster.holding("job"), 0);
}
