//! Runs a scheduled job on one of several machines.

use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::{Pin, pin};
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::thread;
use std::time::Duration;

use crate::blocking::block_on;
use crate::engine::Once;
use crate::error::{Error, ErrorKind};
use crate::guard::Guard;
use crate::lease::Lease;
use crate::lock::Lock;
use crate::run::{release_after_work, run_until_lost};
use crate::time::ms;

/// How long a job that has failed waits for a stop. A shutdown may reach the job's child process first.
const STOP_DELAY_MAX_MS: i64 = 200;

/// What the work of [`Lock::once`] may return. It tells the other machines whether the job has succeeded.
pub trait JobResult: sealed::Sealed {
    /// This result, with room for a call that has not run the job: `Option<()>`, or `Result<Option<T>, E>`.
    type OrSkipped;

    #[doc(hidden)]
    const SKIPPED: Self::OrSkipped;

    #[doc(hidden)]
    fn is_success(&self) -> bool;

    #[doc(hidden)]
    fn into_ran(self) -> Self::OrSkipped;
}

mod sealed {
    pub trait Sealed {}

    impl Sealed for () {}
    impl<T, E> Sealed for Result<T, E> {}
}

impl JobResult for () {
    type OrSkipped = Option<()>;

    const SKIPPED: Option<()> = None;

    fn is_success(&self) -> bool {
        true
    }

    fn into_ran(self) -> Option<()> {
        Some(())
    }
}

impl<T, E> JobResult for Result<T, E> {
    type OrSkipped = Result<Option<T>, E>;

    const SKIPPED: Result<Option<T>, E> = Ok(None);

    fn is_success(&self) -> bool {
        self.is_ok()
    }

    fn into_ran(self) -> Result<Option<T>, E> {
        self.map(Some)
    }
}

/// The options of a [`Lock`] that apply only to a scheduled job.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct JobOptions {
    resume: bool,
    retry_failed: bool,
    no_takeover: bool,
}

impl Lock {
    /// Lets [`once`](Lock::once) take over an unfinished run, but begin no new one. Make such a call when a machine
    /// starts, because a deployment replaces the standbys too.
    pub fn resume(mut self) -> Lock {
        self.job.resume = true;
        self
    }

    /// Lets [`once`](Lock::once) repeat a run that has failed. A run is given up after three starts that have failed or
    /// crashed.
    pub fn retry_failed(mut self) -> Lock {
        self.job.retry_failed = true;
        self
    }

    /// Keeps [`once`](Lock::once) from starting a job twice in a run, even if its machine is stopped or dies.
    pub fn no_takeover(mut self) -> Lock {
        self.job.no_takeover = true;
        self
    }

    /// Runs a scheduled job on one of the machines that make this call at about the same time. `every` is the shortest
    /// time between two runs, from one second to 366 days.
    ///
    /// The other calls stand by until the job has ended, by default for up to 90 % of the interval, and then return
    /// `None`. If its machine is stopped or dies, one of them starts the job again from the beginning. An `Err` or a
    /// panic of the work fails the run. As in [`Lock::run`], `work` must do nothing until it is awaited, and is dropped
    /// if the lock is lost or the client is closed.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # async fn write_report() -> std::io::Result<()> { Ok(()) }
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let locks = libredlock::Client::from_env()?;
    /// match locks.lock("hourly-report").once(Duration::from_hours(1), write_report()).await?? {
    ///     Some(()) => println!("the report was written here"),
    ///     None => println!("another machine has taken care of it"),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`ErrorKind::RunFailed`] if the job has failed in another call, and [`ErrorKind::RunMissed`] if nobody has run it.
    /// [`ErrorKind::Invalid`] with `min_hold`, `shared`, `limit`, `and` or `token`. Otherwise those of [`Lock::run`].
    ///
    /// # Cancel safety
    /// Dropping the future ends a standby. A job is dropped first, and a standby then takes over at once. The end of a
    /// finished job is still sent to the nodes.
    pub async fn once<F: IntoFuture<Output: JobResult>>(
        self,
        every: Duration,
        work: F,
    ) -> Result<<F::Output as JobResult>::OrSkipped, Error> {
        let Some(guard) = self.await_own_run(every).await? else { return Ok(F::Output::SKIPPED) };
        let ended = {
            let work = pin!(work.into_future());
            run_until_lost(guard.lease(), pin!(catch_panic(work))).await
        };

        match ended {
            Ok(output) => end_run(guard, output).await,
            // A thread that the work has awaited may still run, so the lock is left to expire.
            Err(closed) if closed.kind() == ErrorKind::Closed => {
                drop(guard.detach());
                Err(closed)
            }
            Err(lost) => release_after_work(guard).await.and(Err(lost)),
        }
    }

    /// Like [`Lock::once`], but the work gets the [`Lease`], and is never dropped because of a loss or a close. If it
    /// stops early, it must return an `Err`, or the run counts as done. After a loss or a close, that leaves the run to a
    /// standby.
    ///
    /// # Errors
    /// The same errors as [`Lock::once`].
    ///
    /// # Cancel safety
    /// As for [`Lock::once`].
    pub async fn once_with<F: IntoFuture<Output: JobResult>>(
        self,
        every: Duration,
        work: impl FnOnce(Lease) -> F,
    ) -> Result<<F::Output as JobResult>::OrSkipped, Error> {
        let Some(guard) = self.await_own_run(every).await? else { return Ok(F::Output::SKIPPED) };
        guard.held.has_begun_run.store(true, Ordering::SeqCst);
        let lease = guard.lease().clone();
        let output = catch_panic(pin!(async { work(lease).await })).await;
        end_run(guard, output).await
    }

    /// Like [`Lock::once_with`], for work that blocks the calling thread. To stop it or its standby, close the client.
    ///
    /// # Errors
    /// The same errors as [`Lock::once`].
    pub fn blocking_once<R: JobResult>(
        self,
        every: Duration,
        work: impl FnOnce(&Lease) -> R,
    ) -> Result<R::OrSkipped, Error> {
        block_on(self.once_with(every, |lease| std::future::ready(work(&lease))))
    }

    /// Stands by until the run is this call's. Returns `None` if it is another call's.
    async fn await_own_run(mut self, every: Duration) -> Result<Option<Guard>, Error> {
        let JobOptions { resume, retry_failed, no_takeover } = std::mem::take(&mut self.job);
        let mut once = Once::new(ms(every));
        once.resume = resume;
        once.retry_failed = retry_failed;
        once.no_takeover = no_takeover;
        self.request.once = Some(once);
        if !self.has_wait {
            self.request.wait_ms = once.default_wait_ms();
        }

        match self.acquire(0).await {
            Err(skipped) if skipped.kind() == ErrorKind::NotAcquired => {
                // The program may exit before the reporter's thread warns of a run that was done long ago.
                #[cfg(feature = "tracing")]
                crate::reporter::log_reports(&self.session.handle, |_| None);
                Ok(None)
            }
            acquired => acquired.map(Some),
        }
    }
}

/// Awaits the work, and returns its panic as an error. Unlike a destructor, this can tell that panic from one that merely
/// drops the future.
async fn catch_panic<F: Future>(mut work: Pin<&mut F>) -> thread::Result<F::Output> {
    poll_fn(|context| match catch_unwind(AssertUnwindSafe(|| work.as_mut().poll(context))) {
        Ok(polled) => polled.map(Ok),
        Err(panic) => Poll::Ready(Err(panic)),
    })
    .await
}

/// Releases the lock with the outcome of the work, and passes that outcome on.
async fn end_run<R: JobResult>(mut guard: Guard, output: thread::Result<R>) -> Result<R::OrSkipped, Error> {
    let has_succeeded = output.as_ref().is_ok_and(R::is_success);
    if !has_succeeded {
        guard.held.pause(STOP_DELAY_MAX_MS).await;
    }
    guard.finish_run(has_succeeded);
    let released = release_after_work(guard).await;
    let output = output.unwrap_or_else(|panic| resume_unwind(panic));
    released.map(|()| output.into_ran())
}
