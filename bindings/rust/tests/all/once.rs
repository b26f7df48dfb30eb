//! The forms of `once`, and what only Rust has: panics and dropped futures. The conformance tables have the rest.

use std::future::pending;
use std::time::Duration;

use libredlock::{Client, ErrorKind, RunState, TestMode};
use support::Cluster;
use tokio::sync::oneshot;

use crate::{connect, patient, soon};

const HOUR: Duration = Duration::from_hours(1);

async fn state(client: &Client) -> Option<RunState> {
    Some(client.inspect("job").await.expect("an answer").last_run()?.state())
}

#[tokio::test]
async fn a_panic_fails_the_run_until_a_call_may_repeat_it() {
    async fn bug() {
        panic!("a bug in the job");
    }

    let cluster = Cluster::start(1);
    let client = connect(&cluster);
    assert!(tokio::spawn(client.lock("job").once(HOUR, bug())).await.is_err_and(|error| error.is_panic()));
    assert_eq!(client.lock("job").once(HOUR, async {}).await.expect_err("it has failed").kind(), ErrorKind::RunFailed);

    let work = || async { Ok::<_, ()>(7) };
    assert_eq!(client.lock("job").retry_failed().once(HOUR, work()).await.expect("its run"), Ok(Some(7)));
    assert_eq!(client.lock("job").once(HOUR, work()).await.expect("a skip"), Ok(None));
}

#[tokio::test]
async fn a_dropped_future_leaves_the_run_to_the_next_call() {
    let cluster = Cluster::start(1);
    let client = connect(&cluster);
    let (began, beginning) = oneshot::channel();
    let job = tokio::spawn(client.lock("job").once(HOUR, async {
        began.send(()).expect("the test waits");
        pending::<()>().await;
    }));
    soon(beginning).await.expect("the job runs");
    job.abort();

    assert_eq!(soon(connect(&cluster).lock("job").resume().once(HOUR, async {})).await.expect("a takeover"), Some(()));
    assert_eq!(state(&client).await, Some(RunState::Done));
}

#[tokio::test]
async fn a_failure_just_before_its_future_is_dropped_leaves_the_run_to_the_next_call() {
    let cluster = Cluster::start(1);
    let client = connect(&cluster);
    let (failed, failure) = oneshot::channel();
    let job = tokio::spawn(client.lock("job").once(HOUR, async {
        failed.send(()).expect("the test waits");
        Err::<(), _>("its child process was stopped")
    }));
    soon(failure).await.expect("the job runs");
    job.abort();

    assert_eq!(soon(connect(&cluster).lock("job").resume().once(HOUR, async {})).await.expect("a takeover"), Some(()));
}

#[tokio::test]
async fn a_job_that_drops_its_minimum_hold_time_is_still_resumed_after_a_stop() {
    let cluster = Cluster::start(1);
    let client = connect(&cluster);
    let (began, beginning) = oneshot::channel();
    let job = tokio::spawn(client.lock("job").once_with(HOUR, |lease| {
        lease.drop_min_hold();
        began.send(()).expect("the test waits");
        pending::<()>()
    }));
    soon(beginning).await.expect("the job runs");
    job.abort();
    drop(job.await);

    assert_eq!(soon(client.lock("job").resume().once(HOUR, async {})).await.expect("a takeover"), Some(()));
}

#[tokio::test]
async fn a_close_ends_the_wait_for_the_confirmation_of_a_finished_run() {
    let cluster = Cluster::start(1);
    let client = connect(&cluster);
    let (ended, end) = oneshot::channel();
    let job = client.lock("job").once(HOUR, async {
        cluster[0].kill();
        ended.send(()).expect("the test waits");
    });
    let close = async {
        end.await.expect("the job has run");
        drop(client.close().await);
    };
    let (ran, ()) = soon(async { tokio::join!(job, close) }).await;
    assert_eq!(ran.expect("the work is done"), Some(()));
}

#[test]
fn an_error_of_blocking_work_is_returned_and_fails_the_run() {
    let cluster = Cluster::start(1);
    let client = connect(&cluster);
    assert_eq!(client.lock("job").blocking_once(HOUR, |_| Err::<(), _>("full")).expect("its run"), Err("full"));
    assert_eq!(libredlock::block_on(state(&client)), Some(RunState::Failed));
}

#[test]
fn the_test_mode_runs_or_skips_every_call_and_checks_its_arguments() {
    for (mode, ran) in [(TestMode::Bypass, Some(())), (TestMode::Fail, None)] {
        let client = patient().server("memory://per-process/unused").test_mode(mode).build().expect("a client");
        for _ in 0..2 {
            assert_eq!(client.lock("job").blocking_once(HOUR, |_| ()).expect("no error"), ran);
        }
        let failed = client.lock("job").blocking_once(HOUR, |_| Err::<(), _>("full")).expect("no error");
        assert_eq!(failed.is_err(), ran.is_some());

        let refusals = [
            client.lock("job").blocking_once(Duration::ZERO, |_| ()).err(),
            client.lock("job").blocking_once(Duration::MAX, |_| ()).err(),
            client.lock("job").resume().blocking().err(),
        ];
        assert_eq!(refusals.map(|error| error.map(|error| error.kind())), [Some(ErrorKind::Invalid); 3]);
    }
}
