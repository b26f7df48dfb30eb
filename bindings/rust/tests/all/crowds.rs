//! The advice for blocking jobs, with more callers than Tokio has threads for them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use libredlock::{Client, Error, ErrorKind};
use support::Cluster;
use tokio::runtime::{Builder, Runtime};
use tokio::task::spawn_blocking;

use crate::{connect, soon, until};

const BLOCKING_THREADS: usize = 4;
const CALLERS: usize = 40;

fn small_runtime() -> Runtime {
    Builder::new_current_thread().max_blocking_threads(BLOCKING_THREADS).enable_all().build().expect("a runtime")
}

/// Runs a blocking job as the guide advises.
async fn run_job(locks: Client, job: impl FnOnce() + Send + 'static) -> Result<(), Error> {
    let guard = locks.lock("job").await?;
    let guarded_job = move || {
        job();
        guard.check()
    };
    spawn_blocking(guarded_job).await.expect("the job does not panic")
}

#[test]
fn tasks_that_wait_for_a_lock_leave_the_blocking_threads_to_its_holder() {
    let cluster = Cluster::start(1);
    let locks = connect(&cluster);
    let is_running = Arc::new(AtomicBool::new(false));

    small_runtime().block_on(async {
        let holder = locks.lock("job").await.expect("a free lock");
        let mut callers = Vec::new();
        for _ in 0..CALLERS {
            let is_running = Arc::clone(&is_running);
            callers.push(tokio::spawn(run_job(locks.clone(), move || {
                assert!(!is_running.swap(true, Ordering::SeqCst), "two jobs overlap");
                std::thread::sleep(Duration::from_millis(1));
                is_running.store(false, Ordering::SeqCst);
            })));
        }
        tokio::task::yield_now().await;

        // `tokio::fs` and Tokio's lookup of host names need such a thread too.
        soon(spawn_blocking(|| ())).await.expect("the holder gets a thread");
        drop(holder);
        for caller in callers {
            soon(caller).await.expect("the task does not panic").expect("the job ran under its lock");
        }
    });
}

#[test]
fn a_job_that_owns_its_guard_keeps_the_lock_when_its_task_is_cancelled() {
    let cluster = Cluster::start(1);
    let locks = connect(&cluster);
    let (begin, has_begun) = tokio::sync::oneshot::channel();
    let (finish, may_finish) = std::sync::mpsc::channel::<()>();

    small_runtime().block_on(async move {
        let caller = tokio::spawn(run_job(locks.clone(), move || {
            begin.send(()).expect("the test waits");
            may_finish.recv().expect_err("the sender is only dropped");
        }));
        soon(has_begun).await.expect("the job begins");
        caller.abort();
        assert!(caller.await.expect_err("the task was aborted").is_cancelled());
        assert!(locks.lock("job").if_free().await.expect("an answer").is_none());

        drop(finish);
        until("the lock is free", || cluster.holding("job") == 0).await;
    });
}

/// The mistake that the guide warns of. Without their limit on the wait, these callers and the holder would deadlock.
#[test]
fn callers_that_wait_in_blocking_threads_keep_the_holder_from_getting_one() {
    let cluster = Cluster::start(1);
    let locks = connect(&cluster);
    let has_given_up = Arc::new(AtomicBool::new(false));

    small_runtime().block_on(async {
        let _holder = locks.lock("job").await.expect("a free lock");
        for _ in 0..BLOCKING_THREADS {
            let lock = locks.lock("job").wait(Duration::from_millis(500));
            let has_given_up = Arc::clone(&has_given_up);
            spawn_blocking(move || {
                let is_refused = lock.blocking_run(|_| ()).is_err_and(|error| error.kind() == ErrorKind::NotAcquired);
                has_given_up.fetch_or(is_refused, Ordering::SeqCst);
            });
        }

        let step = spawn_blocking(move || has_given_up.load(Ordering::SeqCst));
        assert!(soon(step).await.expect("the step does not panic"), "the holder's step ran while all callers waited");
    });
}
