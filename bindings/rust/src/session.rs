//! What the clones of a client share with their locks and guards.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::closing::Closer;
use crate::core::report::Status;
use crate::credentials::ProviderError;
use crate::engine::{self, LockRequest, Redlock};
use crate::error::Error;
use crate::observer::Observers;
use crate::testing::FakeServer;

/// The tag of every wait, by which [`Session::close`] ends them all.
pub(crate) const WAIT_TAG: u64 = 1;

/// The bit of [`Session::guards`] that says that the client is closed.
const CLOSED: usize = 1 << (usize::BITS - 1);

/// A handle of the library, and what this crate adds to it. Dropping it closes the handle without blocking.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) handle: Redlock,
    pub(crate) closer: Arc<Closer>,
    pub(crate) observers: Observers,
    /// The TTL of locks and leaders that have none of their own, if the client has replaced the usual ones.
    pub(crate) default_ttl_ms: Option<u64>,
    pub(crate) provider_error: ProviderError,
    /// In the test mode, it answers the calls, and the handle only checks their arguments.
    pub(crate) fake: Option<FakeServer>,
    /// The number of guards, and [`CLOSED`]. One word decides who closes the handle: `close`, or the last guard.
    guards: AtomicUsize,
    #[cfg(all(feature = "tokio", target_os = "linux"))]
    reactor: crate::reactor::Reactor,
    #[cfg(feature = "tracing")]
    pub(crate) reporter: crate::reporter::Reporter,
}

impl Session {
    pub(crate) fn new(
        handle: Redlock,
        close_timeout_ms: i64,
        default_ttl_ms: Option<u64>,
        observers: Observers,
        fake: Option<FakeServer>,
    ) -> Session {
        Session {
            closer: Closer::new(handle.clone(), close_timeout_ms),
            handle,
            observers,
            default_ttl_ms,
            provider_error: ProviderError::default(),
            fake,
            guards: AtomicUsize::new(0),
            #[cfg(all(feature = "tokio", target_os = "linux"))]
            reactor: Default::default(),
            #[cfg(feature = "tracing")]
            reporter: Default::default(),
        }
    }

    /// Starts a call, unless the client is closed.
    pub(crate) fn start<C>(&self, start: impl FnOnce() -> Result<C, engine::Error>) -> Result<C, Error> {
        self.check_open()?;
        #[cfg(all(feature = "tokio", target_os = "linux"))]
        if self.fake.is_none() {
            self.reactor.attach(&self.handle);
        }
        let call = start().map_err(|error| self.error(error))?;
        // A close in the meantime may have missed the call.
        self.check_open()?;
        Ok(call)
    }

    /// Starts a call and waits for its result.
    pub(crate) async fn call<T, C: Future<Output = Result<T, engine::Error>>>(
        &self,
        start: impl FnOnce() -> Result<C, engine::Error>,
    ) -> Result<T, Error> {
        self.start(start)?.await.map_err(|error| self.error(error))
    }

    /// In the test mode, checks the arguments of a call as the library would if it made that call.
    pub(crate) fn check_for_fake(
        &self,
        name: &[u8],
        token: Option<&[u8]>,
        ttl_ms: Option<u64>,
    ) -> Result<(), engine::Error> {
        if self.fake.is_none() {
            return Ok(());
        }
        let (resource, token) = (name.to_vec(), token.map(<[u8]>::to_vec));
        let ttl_ms = ttl_ms.unwrap_or(*engine::TTL_MS_RANGE.start());
        self.handle.check(&LockRequest { resource, token, ttl_ms, ..LockRequest::default() })
    }

    /// Converts an error of the library. If the nodes failed while the credential provider did, that is its source.
    pub(crate) fn error(&self, error: engine::Error) -> Error {
        let source = matches!(error.status, Status::NoQuorum | Status::Config).then(|| self.provider_error.get());
        Error::of_engine(error).with_source(source.flatten())
    }

    pub(crate) fn check_open(&self) -> Result<(), Error> {
        match self.guards.load(Ordering::SeqCst) & CLOSED {
            0 => Ok(()),
            _ => Err(Error::closed()),
        }
    }

    /// Counts a new guard, unless the client is closed.
    pub(crate) fn count_guard(self: &Arc<Session>) -> Result<Counted, Error> {
        let mut guards = self.guards.load(Ordering::SeqCst);
        while guards & CLOSED == 0 {
            match self.guards.compare_exchange(guards, guards + 1, Ordering::SeqCst, Ordering::SeqCst) {
                Ok(_) => return Ok(Counted(Arc::clone(self))),
                Err(changed) => guards = changed,
            }
        }
        Err(Error::closed())
    }

    /// Ends the waits and the extensions. Closes the handle too, unless guards still need it for their releases.
    pub(crate) async fn close(&self) -> Result<(), Error> {
        let guards = self.guards.fetch_or(CLOSED, Ordering::SeqCst) & !CLOSED;
        self.handle.cancel(WAIT_TAG).and_then(|_| self.handle.stop_extending()).map_err(Error::of_engine)?;
        self.fake.iter().for_each(FakeServer::close);
        match guards {
            0 => self.closer.start().await.map_err(Error::of_engine),
            _ => Ok(()),
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        drop(self.closer.start());
    }
}

/// The session of a guard. The last one of a closed client closes the handle.
pub(crate) struct Counted(Arc<Session>);

impl Deref for Counted {
    type Target = Session;

    fn deref(&self) -> &Session {
        &self.0
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        if self.guards.fetch_sub(1, Ordering::SeqCst) == CLOSED + 1 {
            drop(self.closer.start());
        }
    }
}
