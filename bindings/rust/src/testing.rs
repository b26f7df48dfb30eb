//! Support for an application's tests: the test mode, which fakes locks without a server, and the reset and the clock of
//! `memory://` locks.

use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use crate::core::report::{Quoted, Status};
use crate::engine::{Error, Holder, Inspection, LeaseState, LockRequest};

/// The sequence number of this process's latest fake lease, from which its owner token and fencing token are derived.
static LATEST: AtomicU64 = AtomicU64::new(0);

/// How a client without servers behaves in the tests of an application: see
/// [`ClientBuilder::test_mode`](crate::ClientBuilder::test_mode).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum TestMode {
    /// Everybody gets every lock at once, even one that is held. A lock lasts until its guard is gone, or until
    /// [`Client::lose_lock`](crate::Client::lose_lock).
    Bypass,
    /// Nobody gets a lock. Calls fail at once with [`ErrorKind::NotAcquired`](crate::ErrorKind::NotAcquired), even those that
    /// would wait without limit.
    Fail,
}

/// Deletes the locks in the memory of this process, including their minimum hold times and the records of scheduled
/// jobs. Call it between tests. It never touches a server. A holder loses its lock as if the key had been deleted, and
/// fencing tokens keep growing.
///
/// If `url` is `None`, all in-memory nodes are emptied, including those that tests in other threads use. Otherwise only
/// the node with that URL is emptied, if it exists.
///
/// ```
/// libredlock::reset_memory(Some("memory://per-process/reports"))?;
/// # Ok::<(), libredlock::Error>(())
/// ```
///
/// # Errors
/// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) if the URL is not a `memory://per-process` URL.
pub fn reset_memory(url: Option<&str>) -> Result<(), crate::Error> {
    crate::engine::reset_memory(url).map_err(crate::Error::from_engine)
}

/// Advances the clock of the locks in the memory of this process. Keys expire, so that holders lose their locks, and the
/// next call of [`once`](crate::Lock::once) gets a new run. The waits of the clients do not move. `url` is as for
/// [`reset_memory`].
///
/// ```
/// # use std::time::Duration;
/// let url = "memory://per-process/nightly";
/// let locks = libredlock::Client::builder().server(url).build()?;
/// let day = Duration::from_hours(24);
/// assert!(locks.lock("report").blocking_once(day, |_| ())?.is_some());
/// assert!(locks.lock("report").blocking_once(day, |_| ())?.is_none());
///
/// libredlock::advance_memory(day, Some(url))?;
/// assert!(locks.lock("report").blocking_once(day, |_| ())?.is_some());
/// # Ok::<(), libredlock::Error>(())
/// ```
///
/// # Errors
/// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) for more than ten years, or a URL that is not `memory://per-process`.
pub fn advance_memory(by: Duration, url: Option<&str>) -> Result<(), crate::Error> {
    crate::engine::advance_memory(url, crate::time::ms(by)).map_err(crate::Error::from_engine)
}

/// Replaces the servers of a client in the test mode. Its callers have checked the arguments.
#[derive(Debug)]
pub(crate) struct FakeServer {
    mode: TestMode,
    label: Option<String>,
    /// The leases that were granted, oldest first.
    leases: Mutex<Vec<Weak<FakeLease>>>,
}

impl FakeServer {
    pub(crate) fn new(mode: TestMode, label: Option<String>) -> FakeServer {
        FakeServer { mode, label, leases: Mutex::default() }
    }

    pub(crate) fn lock(&self, request: &LockRequest) -> Result<Arc<FakeLease>, Error> {
        self.refuse_if_failing(Status::NotAcquired, &request.resource)?;

        let number = LATEST.fetch_add(1, Ordering::Relaxed) + 1;
        let label = self.label.as_ref().map(|label| format!("@{label}")).unwrap_or_default();
        let lease = Arc::new(FakeLease {
            token: request.token.clone().unwrap_or_else(|| format!("{number:032x}{label}").into_bytes()),
            fence: request.fence.then_some(number),
            request: request.clone(),
            progress: Mutex::new(Progress { ttl_ms: request.ttl_ms, end: None, is_closed: false, wakers: Vec::new() }),
        });

        let mut leases = lock_ignoring_poison(&self.leases);
        leases.retain(|lease| lease.strong_count() > 0);
        leases.push(Arc::downgrade(&lease));
        Ok(lease)
    }

    /// Releases a fake lock by its token. An unknown token is accepted too, because another process may have detached
    /// the lock.
    pub(crate) fn unlock_token(&self, name: &[u8], token: &[u8]) -> Result<(), Error> {
        self.refuse_if_failing(Status::Lost, name)?;
        for lease in &self.holders(name, Some(token)) {
            lease.end(LeaseState::Lost, "released by its token");
        }
        Ok(())
    }

    pub(crate) fn force_unlock(&self, name: &[u8]) -> usize {
        let holders = self.holders(name, None);
        for lease in &holders {
            lease.end(LeaseState::Lost, "force_unlock was called");
        }
        holders.len()
    }

    pub(crate) fn extend_token(&self, name: &[u8], token: &[u8], ttl_ms: u64) -> Result<(), Error> {
        self.refuse_if_failing(Status::Lost, name)?;
        for lease in &self.holders(name, Some(token)) {
            lease.extend(ttl_ms)?;
        }
        Ok(())
    }

    pub(crate) fn inspect(&self, name: &[u8]) -> Inspection {
        let holder = |token: &[u8], remaining_ms, is_own| Holder {
            token: token.into(),
            node_count: 0,
            is_quorum: true,
            remaining_ms,
            is_own,
            age_ms: None,
        };

        let holders = match self.mode {
            TestMode::Fail => vec![holder(b"another client", None, false)],
            TestMode::Bypass => {
                self.holders(name, None).iter().map(|own| holder(&own.token, own.left_ms(), true)).collect()
            }
        };
        Inspection { holder: holders.last().cloned(), holders, nodes: Vec::new(), last_run: None }
    }

    pub(crate) fn lose(&self, name: &[u8]) -> Result<(), Error> {
        let holders = self.holders(name, None);
        if holders.is_empty() {
            return Err(Error::plain(Status::Invalid, format!("this client does not hold the lock {}", Quoted(name))));
        }
        for lease in &holders {
            lease.end(LeaseState::Lost, "lose_lock was called");
        }
        Ok(())
    }

    /// Marks all leases as closed, which completes the futures that wait for their loss.
    pub(crate) fn close(&self) {
        for lease in &self.live_leases() {
            lease.update_and_wake(|progress| progress.is_closed = true);
        }
    }

    fn refuse_if_failing(&self, status: Status, name: &[u8]) -> Result<(), Error> {
        match self.mode {
            TestMode::Bypass => Ok(()),
            TestMode::Fail => Err(Error::plain(status, format!("{}: the client has TestMode::Fail", Quoted(name)))),
        }
    }

    /// Returns the leases that hold the lock `name`. If `token` is given, only leases with that owner token are
    /// returned.
    fn holders(&self, name: &[u8], token: Option<&[u8]>) -> Vec<Arc<FakeLease>> {
        let mut leases = self.live_leases();
        leases.retain(|lease| lease.holds(name) && token.is_none_or(|token| token == lease.token));
        leases
    }

    fn live_leases(&self) -> Vec<Arc<FakeLease>> {
        lock_ignoring_poison(&self.leases).iter().filter_map(Weak::upgrade).collect()
    }
}

/// A lease of the test mode. It never expires, and its remaining time does not decrease.
#[derive(Debug)]
pub(crate) struct FakeLease {
    pub(crate) request: LockRequest,
    pub(crate) token: Vec<u8>,
    pub(crate) fence: Option<u64>,
    progress: Mutex<Progress>,
}

#[derive(Debug)]
struct Progress {
    ttl_ms: u64,
    /// How the lease has ended, and why.
    end: Option<(LeaseState, &'static str)>,
    is_closed: bool,
    /// The tasks that watch the lease.
    wakers: Vec<Waker>,
}

impl FakeLease {
    pub(crate) fn state(&self) -> LeaseState {
        lock_ignoring_poison(&self.progress).end.map_or(LeaseState::Held, |(state, _)| state)
    }

    pub(crate) fn check(&self) -> Result<(), Error> {
        let Some((_, why)) = lock_ignoring_poison(&self.progress).end else { return Ok(()) };
        Err(Error::plain(Status::Lost, format!("{}: {why}", Quoted(&self.request.resource))))
    }

    pub(crate) fn left_ms(&self) -> Option<u64> {
        let progress = lock_ignoring_poison(&self.progress);
        progress.end.is_none().then_some(progress.ttl_ms)
    }

    pub(crate) fn extend(&self, ttl_ms: u64) -> Result<(), Error> {
        let mut progress = lock_ignoring_poison(&self.progress);
        progress.ttl_ms = progress.ttl_ms.max(ttl_ms);
        drop(progress);
        self.check()
    }

    pub(crate) fn unlock(&self) -> Result<(), Error> {
        self.check()?;
        self.end(LeaseState::Released, "already released");
        Ok(())
    }

    fn holds(&self, name: &[u8]) -> bool {
        let LockRequest { resource, more_resources, .. } = &self.request;
        self.state() == LeaseState::Held && std::iter::once(resource).chain(more_resources).any(|own| own == name)
    }

    fn end(&self, state: LeaseState, why: &'static str) {
        self.update_and_wake(|progress| _ = progress.end.get_or_insert((state, why)));
    }

    /// Applies `change` to the lease's state, releases the mutex, and wakes the tasks that watch the lease.
    fn update_and_wake(&self, change: impl FnOnce(&mut Progress)) {
        let mut progress = lock_ignoring_poison(&self.progress);
        change(&mut progress);
        let wakers = std::mem::take(&mut progress.wakers);
        drop(progress);
        for waker in wakers {
            waker.wake();
        }
    }
}

/// A future that fails when its fake lease ends or the client is closed.
#[derive(Debug)]
pub(crate) struct FakeWatch(pub(crate) Arc<FakeLease>);

impl Future for FakeWatch {
    type Output = Result<(), Error>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut progress = lock_ignoring_poison(&self.0.progress);
        if progress.end.is_some() || progress.is_closed {
            drop(progress);
            return Poll::Ready(self.0.check().and(Err(Error::plain(Status::Closed, "in the test mode"))));
        }
        if !progress.wakers.iter().any(|known| known.will_wake(context.waker())) {
            progress.wakers.push(context.waker().clone());
        }
        Poll::Pending
    }
}

fn lock_ignoring_poison<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
