//! A scheduled job runs once, and another client takes over if its holder is stopped or dies.

use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use crate::locking::*;
use crate::test;
use redlock::core::report::Status;
use redlock::engine::{Canceller, Error, Lease, LockRequest, Once, Options, Redlock, RunState, Subject, Term};
use support::{Cluster, IS_TIME_VIRTUAL, Proxy};

const HOUR_MS: u64 = 3_600_000;
const SHORT_TTL_MS: u64 = 2_000;
/// How long the nodes wait for a holder that has vanished.
const PAUSE_MS: u64 = 3_000;

fn call_with(every_ms: u64, change: impl FnOnce(&mut Once)) -> LockRequest {
    let mut once = Once::new(every_ms);
    change(&mut once);
    LockRequest { once: Some(once), auto_extend: true, ttl_ms: SHORT_TTL_MS, ..request("job", once.default_wait_ms()) }
}

fn call(every_ms: u64) -> LockRequest {
    call_with(every_ms, |_| {})
}

fn resume() -> LockRequest {
    call_with(HOUR_MS, |once| once.resume = true)
}

fn web_3(cluster: &Cluster) -> Redlock {
    connect_with(&cluster.urls(), &Options { label: Some("web-3".into()), ..options() })
}

fn sleep_ms(ms: u64) {
    sleep(Duration::from_millis(ms));
}

#[track_caller]
fn begin(handle: &Redlock, request: &LockRequest) -> Lease {
    handle.lock(request).unwrap_or_else(|error| panic!("{error}"))
}

fn end(lease: &Lease, has_succeeded: bool) -> Result<(), Error> {
    lease.finish(has_succeeded)?;
    lease.unlock()
}

#[track_caller]
fn assert_skipped(result: Result<Lease, Error>, status: Status, words: &str) {
    let error = result.expect_err("the job must not run");
    assert!(error.status == status && error.message.contains(words), "{error}");
}

fn state(handle: &Redlock) -> Option<RunState> {
    handle.inspect(b"job").expect("answers").last_run.map(|run| run.state)
}

/// Lets `standby` wait for the run while `event` happens. Returns its result, and how long after the event it came.
fn stand_by(standby: &Redlock, request: &LockRequest, event: impl FnOnce()) -> (Result<Lease, Error>, u64) {
    let canceller = Canceller::new();
    let request = LockRequest { canceller: Some(canceller.clone()), ..request.clone() };
    thread::scope(|scope| {
        let _stop = OnDrop(|| canceller.cancel());
        let waiting = scope.spawn(|| (standby.lock(&request), Instant::now()));
        sleep_ms(500);
        event();
        let happened = Instant::now();
        let (result, ended) = waiting.join().expect("no panic");
        (result, ended.saturating_duration_since(happened).as_millis() as u64)
    })
}

#[test(with_moves)]
fn a_standby_leaves_as_soon_as_the_job_has_succeeded() {
    let cluster = Cluster::start(3);
    let holder = web_3(&cluster);
    let other = connect(&cluster);
    let lease = begin(&holder, &call(HOUR_MS));
    let brief = LockRequest { wait_ms: 100, ..call(HOUR_MS) };
    assert_skipped(other.lock(&brief), Status::NotAcquired, "the job has been running on web-3 for ");

    let (result, took_ms) = stand_by(&other, &call(HOUR_MS), || end(&lease, true).expect("a release"));
    assert_skipped(result, Status::NotAcquired, "the job succeeded on web-3 ");
    assert!(took_ms < 300 || !IS_TIME_VIRTUAL, "{took_ms} ms");
    assert_skipped(holder.lock(&call(HOUR_MS)), Status::NotAcquired, "the job succeeded");
    assert_eq!(other.next_report().expect("open").filter(|report| report.subject == Subject::AlreadyRun), None);
    lock(&other, "job").unlock().expect("the ordinary lock is free");
}

#[test]
fn a_call_for_a_run_that_is_over_takes_one_request() {
    let cluster = Cluster::start(1);
    let (holder, other) = (connect(&cluster), connect(&cluster));
    end(&begin(&holder, &call(HOUR_MS)), true).expect("a release");
    sleep_ms(100);

    let before = calls(&cluster[0], "eval");
    assert_skipped(other.lock(&call(HOUR_MS)), Status::NotAcquired, "succeeded");
    assert_eq!(calls(&cluster[0], "eval") - before, 1);
}

#[test]
fn every_tick_gets_one_run() {
    let cluster = Cluster::given_or_start(3);
    let handles = [connect(&cluster), connect(&cluster)];
    for tick in 0..4 {
        end(&begin(&handles[tick % 2], &call(10_000)), true).expect("a release");
        sleep_ms(4_000);
        assert_skipped(handles[1 - tick % 2].lock(&call(10_000)), Status::NotAcquired, "its next run is not due yet");
        sleep_ms(6_000);
    }

    let reports = std::iter::from_fn(|| handles[0].next_report().expect("open"));
    let warnings: Vec<_> = reports.filter(|report| report.subject == Subject::AlreadyRun).collect();
    assert!(warnings.len() == 2 && warnings[0].message.starts_with("skipped \"job\": "), "{warnings:?}");
}

#[test]
fn a_standby_takes_over_a_stopped_job_at_once_and_any_number_of_times() {
    let cluster = Cluster::given_or_start(3);
    let handles = [connect(&cluster), connect(&cluster)];
    let mut lease = begin(&handles[1], &call(HOUR_MS));
    for turn in 0..5 {
        let (result, took_ms) = stand_by(&handles[turn % 2], &resume(), || lease.unlock().expect("a release"));
        lease = result.expect("a takeover");
        assert!(took_ms < 300 || !IS_TIME_VIRTUAL, "{took_ms} ms");
    }

    end(&lease, true).expect("a release");
    assert_skipped(handles[0].lock(&resume()), Status::NotAcquired, "the job succeeded");
}

#[test]
fn a_crashed_job_is_taken_over_after_a_pause_and_given_up_after_three_starts() {
    let cluster = Cluster::given_or_start(3);
    let mut holder = connect(&cluster);
    let mut _lease = begin(&holder, &call(HOUR_MS));
    for start in 2..=4 {
        let standby = connect(&cluster);
        let (result, took_ms) = stand_by(&standby, &call(HOUR_MS), || holder.end());
        if start == 4 {
            assert_skipped(result, Status::Missed, "may not start again in this run");
            assert_eq!(state(&standby), Some(RunState::Lost));
            return;
        }
        assert!((PAUSE_MS..PAUSE_MS + SHORT_TTL_MS + 600).contains(&took_ms) || !IS_TIME_VIRTUAL, "{took_ms} ms");
        (holder, _lease) = (standby, result.expect("a takeover"));
    }
}

#[test]
fn a_failure_is_reported_everywhere_and_repeated_only_on_request() {
    let cluster = Cluster::given_or_start(3);
    let (holder, other) = (web_3(&cluster), connect(&cluster));
    let retry = || call_with(HOUR_MS, |once| once.retry_failed = true);
    let lease = begin(&holder, &call(HOUR_MS));
    let (result, _) = stand_by(&other, &call(HOUR_MS), || end(&lease, false).expect("a release"));
    assert_skipped(result, Status::RunFailed, "the job failed on web-3 ");
    assert_skipped(other.lock(&resume()), Status::NotAcquired, "no unfinished run");

    for _ in 0..2 {
        end(&begin(&other, &retry()), false).expect("a release");
    }
    assert_skipped(other.lock(&retry()), Status::RunFailed, "the job failed ");
}

#[test]
fn without_takeover_only_a_job_that_never_started_may_start_again() {
    let cluster = Cluster::given_or_start(3);
    let handle = connect(&cluster);
    let request = || call_with(HOUR_MS, |once| once.no_takeover = true);
    let unused = begin(&handle, &request());
    unused.drop_min_hold().and_then(|()| unused.unlock()).expect("a release");

    begin(&handle, &request()).unlock().expect("a release");
    assert_skipped(handle.lock(&request()), Status::Missed, "the job was interrupted");
}

#[test]
fn a_run_that_the_previous_one_holds_up_follows_it_or_is_missed() {
    let cluster = Cluster::given_or_start(3);
    let (holder, other) = (web_3(&cluster), connect(&cluster));
    let lease = begin(&holder, &call(10_000));
    sleep_ms(10_000);
    assert_skipped(other.lock(&call(10_000)), Status::Missed, "\"job\" is held by ");

    sleep_ms(1_000);
    let (result, _) = stand_by(&other, &call(10_000), || end(&lease, true).expect("a release"));
    result.expect("the next run");
}

#[test]
fn calls_of_one_client_stand_by_like_those_of_others() {
    let cluster = Cluster::given_or_start(3);
    let handle = connect_with(&cluster.urls(), &Options { retry_count: Some(0), ..options() });
    let runs = thread::scope(|scope| {
        let work = || handle.lock(&call(HOUR_MS)).map(|lease| (sleep_ms(3_000), end(&lease, true)));
        [(); 4].map(|()| scope.spawn(work)).map(|thread| thread.join().expect("no panic"))
    });
    assert_eq!(runs.iter().filter(|run| matches!(run, Ok(((), Ok(()))))).count(), 1, "{runs:?}");
    assert_eq!(runs.iter().filter(|run| run.as_ref().is_err_and(|it| it.message.contains("succeeded"))).count(), 3);
}

#[test]
fn a_repeated_call_keeps_its_run_and_its_deadline() {
    let cluster = Cluster::given_or_start(1);
    let (holder, other) = (connect(&cluster), connect(&cluster));
    let (request, begun) = (call(10_000), Instant::now());
    let _lease = begin(&holder, &call(10_000));
    sleep_ms(7_000);

    assert_skipped(other.lock(&request), Status::NotAcquired, "has been running");
    assert!(begun.elapsed() < Duration::from_millis(9_300) || !IS_TIME_VIRTUAL, "{:?}", begun.elapsed());
    sleep_ms(100);
    assert_skipped(other.lock(&request), Status::Missed, "each run needs a new request");
}

#[test(without_moves)]
fn a_success_without_the_lock_counts_but_a_failure_does_not() {
    for has_succeeded in [true, false] {
        let cluster = Cluster::start(1);
        let (holder, other) = (connect(&cluster), connect(&cluster));
        let lease = begin(&holder, &LockRequest { auto_extend: false, ..call(HOUR_MS) });
        let (result, _) = stand_by(&other, &call(HOUR_MS), || {
            sleep_ms(SHORT_TTL_MS + 500);
            assert_eq!(state(&holder), Some(RunState::Lost));
            assert_eq!(end(&lease, has_succeeded).expect_err("it has expired").status, Status::Lost);
        });
        assert_eq!(result.is_ok(), !has_succeeded, "{result:?}");
    }
}

#[test(without_moves)]
fn a_success_counts_after_a_release_by_token_or_by_force_from_any_client() {
    for (is_own_client, is_forced) in [(true, false), (true, true), (false, false), (false, true)] {
        let cluster = Cluster::start(1);
        let (holder, other) = (connect(&cluster), connect(&cluster));
        let lease = begin(&holder, &call(HOUR_MS));
        let (result, _) = stand_by(&other, &call(HOUR_MS), || {
            let client = if is_own_client { &holder } else { &other };
            if is_forced {
                assert_eq!(client.force_unlock(b"job"), Ok(1));
            } else {
                client.unlock_token(b"job", lease.token()).expect("it is held");
            }
            sleep_ms(500);
            assert_eq!(end(&lease, true).expect_err("it was released").status, Status::Lost);
        });
        assert_skipped(result, Status::NotAcquired, "succeeded");
    }
}

#[test(without_moves)]
fn a_forced_unlock_by_the_holders_client_does_not_take_the_start_back() {
    let cluster = Cluster::start(1);
    let holder = connect(&cluster);
    let lease = begin(&holder, &call_with(HOUR_MS, |once| once.no_takeover = true));
    assert_eq!(holder.force_unlock(b"job"), Ok(1));
    assert_eq!(lease.unlock().expect_err("it was released").status, Status::Lost);
    assert_skipped(connect(&cluster).lock(&resume()), Status::Missed, "may not start again");
}

#[test]
fn a_failure_after_a_close_is_a_stop() {
    let cluster = Cluster::given_or_start(1);
    let (holder, other) = (connect(&cluster), connect(&cluster));
    let lease = begin(&holder, &call(HOUR_MS));
    lease.begin_block().expect("open");
    holder.close(false, 1_000).expect("nothing is pending");

    assert_eq!(end(&lease, false).expect_err("it is closed").status, Status::Closed);
    assert_eq!(state(&other), Some(RunState::Stopped));
}

#[test(without_moves)]
fn the_end_of_a_run_outlasts_an_outage_and_an_empty_restart() {
    let cluster = Cluster::start(1);
    let (holder, other) = (connect(&cluster), connect(&cluster));
    let lease = begin(&holder, &call(HOUR_MS));
    let (result, _) = stand_by(&other, &call(HOUR_MS), || {
        cluster[0].kill();
        thread::scope(|scope| {
            let ending = scope.spawn(|| (end(&lease, true), Instant::now()));
            sleep_ms(20_000);
            let restarted = Instant::now();
            cluster[0].restart();
            let (result, ended) = ending.join().expect("no panic");
            assert!(result.is_ok() && ended > restarted, "{result:?}");
        });
    });
    assert_skipped(result, Status::NotAcquired, "the job succeeded");
}

#[test(without_moves)]
fn the_wait_for_the_end_of_a_run_has_limits() {
    let cluster = Cluster::start(1);
    let proxy = Proxy::to(cluster[0].port());
    let handle = connect_with(&[proxy.url()], &options());
    let leases = ["a", "b", "c", "d"].map(|name| {
        let lease = begin(&handle, &LockRequest { resource: name.into(), ttl_ms: TTL_MS, ..call(30_000) });
        lease.finish(true).expect("open");
        lease
    });
    proxy.refuse_new(true);
    proxy.reset_all();

    let status = |result: Result<(), Error>| result.expect_err("the server is away").status;
    let canceller = Canceller::new();
    canceller.cancel();
    assert_eq!(status(leases[0].unlock_within(3_000)), Status::Cancelled);
    assert_eq!(status(leases[1].unlock_cancellable(Some(&canceller))), Status::Cancelled);
    assert_eq!(leases[1].remaining_ms(), 0, "a cancelled caller releases its lock");
    assert_eq!(status(leases[2].unlock()), Status::Unknown);

    leases[3].begin_block().expect("open");
    drop(handle.close(false, 0));
    let begun = Instant::now();
    assert_eq!(status(leases[3].unlock()), Status::Closed);
    assert!(begun.elapsed() < Duration::from_secs(5) || !IS_TIME_VIRTUAL, "{:?}", begun.elapsed());
}

#[test]
fn a_node_that_has_missed_the_start_learns_of_the_end() {
    let cluster = Cluster::start(3);
    let handle = connect(&cluster);
    cluster[2].cli(&["SET", "job", "another", "PX", "600000"]);
    end(&begin(&handle, &call(HOUR_MS)), true).expect("a release");

    sleep_ms(100);
    cluster[0].kill();
    cluster[1].restart();
    cluster[2].cli(&["DEL", "job"]);
    assert_skipped(
        connect_with(&cluster.urls()[2..], &options()).lock(&call(HOUR_MS)),
        Status::NotAcquired,
        "succeeded",
    );
    assert_skipped(handle.lock(&call(HOUR_MS)), Status::NotAcquired, "succeeded");
}

#[test]
fn an_inspection_has_the_last_success_while_later_runs_fail() {
    let cluster = Cluster::given_or_start(3);
    let handle = connect(&cluster);
    let last_run = || handle.inspect(b"job").expect("answers").last_run.expect("a run");
    assert_eq!(state(&handle), None);
    let lease = begin(&handle, &LockRequest { fence: true, ..call(10_000) });
    assert!(lease.fence().is_some());
    sleep_ms(1_500);
    end(&lease, true).expect("a release");
    let done = last_run();
    assert!(done.ended_ms >= done.began_ms.map(|began_ms| began_ms + 1_500) && done.last_success_ms >= done.ended_ms);

    sleep_ms(10_000);
    let lease = begin(&handle, &call(10_000));
    sleep_ms(1_500);
    let (inspection, running) = (handle.inspect(b"job").expect("answers"), last_run());
    assert!(inspection.holder.and_then(|holder| holder.age_ms).is_some_and(|age_ms| (1_500..60_000).contains(&age_ms)));
    assert_eq!((running.state, running.ended_ms), (RunState::Running, None));

    end(&lease, false).expect("a release");
    let failed = last_run();
    assert!(
        failed.state == RunState::Failed
            && failed.last_success_ms.is_some()
            && failed.last_success_ms < failed.began_ms
    );
}

#[test]
fn an_ordinary_caller_is_told_who_runs_the_job() {
    let cluster = Cluster::given_or_start(1);
    let handle = web_3(&cluster);
    let lease = begin(&handle, &call(HOUR_MS));
    let other = connect(&cluster);
    let error = other.lock(&request("job", 0)).expect_err("it is held");
    assert!(error.message.contains("is held by ") && !error.message.contains("limits"), "{error}");
    other.unlock_token(b"job", lease.token()).expect("its token releases it");
}

#[test]
fn what_cannot_be_a_run_is_refused() {
    let cluster = Cluster::given_or_start(1);
    let handle = connect(&cluster);
    for (request, words) in [
        (call(0), "check its unit"),
        (call(999), "check its unit"),
        (call(u64::MAX), "check its unit"),
        (call_with(HOUR_MS, |once| (once.no_takeover, once.resume) = (true, true)), "cannot be combined"),
        (LockRequest { min_hold_ms: 1, ..call(HOUR_MS) }, "no minimum hold time"),
        (LockRequest { shared: true, ..call(HOUR_MS) }, "not a read lock"),
        (LockRequest { limit: 2, ..call(HOUR_MS) }, "a semaphore"),
        (LockRequest { more_resources: vec![b"other".to_vec()], ..call(HOUR_MS) }, "a multi-lock"),
        (LockRequest { token: Some(b"mine".to_vec()), ..call(HOUR_MS) }, "no owner token"),
    ] {
        assert_skipped(handle.lock(&request), Status::Invalid, words);
    }
    assert_skipped(
        Term::begin(&handle, call(HOUR_MS)).map(|(lease, _)| lease),
        Status::Invalid,
        "cannot elect a leader",
    );
}
