//! The guard that owns a held lock, and releases it on drop.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use crate::blocking::block_on;
use crate::core::report::Quoted;
use crate::error::{Error, ErrorKind};
use crate::grant::Grant;
use crate::lease::{Held, Lease};
use crate::log::log;
use crate::readers::Reading;
use crate::session::{Session, WAIT_TAG};
use crate::time::ms;

/// A held lock. It is extended in the background for as long as the guard exists.
///
/// Dropping the guard releases the lock. That never blocks, and it returns no error: call [`Guard::unlock`] to learn whether
/// the lock was held until the end. The methods of [`Lease`] tell whether it is still held.
#[must_use = "the lock is released as soon as the guard is dropped"]
pub struct Guard {
    pub(crate) held: Arc<Held>,
    lease: Lease,
    /// Lets the holder's further read locks on the same names pass a waiting writer.
    pub(crate) reading: Option<Reading>,
    /// Whether the lock was already released or detached, so that dropping the guard sends no release.
    is_released_or_detached: bool,
    /// Whether the release ends the run of a scheduled job. It then waits through an outage, unless the client is closed.
    ends_run: bool,
}

impl Guard {
    /// Wraps a lease in a guard. If the client has been closed since the lock call began, the lease is released
    /// instead.
    pub(crate) fn new(lease: Grant, session: &Arc<Session>, reserve_ms: u64, waited: Duration) -> Result<Guard, Error> {
        let counted = match session.register_guard() {
            Ok(counted) => counted,
            Err(closed) => {
                if lease.drop_min_hold().is_ok() {
                    drop(lease.start_unlock());
                }
                return Err(closed);
            }
        };

        let held = Arc::new(Held::new(lease, counted, reserve_ms));
        let guard =
            Guard { lease: Lease::new(&held), held, reading: None, is_released_or_detached: false, ends_run: false };

        log!(debug, lock = guard.name(), "acquired the lock {} after {waited:?}", Quoted(guard.name()));
        session.observers.notify_each(guard.name(), |observer, name| observer.acquired(name, waited));
        Ok(guard)
    }

    /// Lets the release end the run of a scheduled job. A failure after a close is a stop instead, so that a standby takes
    /// over.
    pub(crate) fn finish_run(&mut self, has_succeeded: bool) {
        if has_succeeded || self.held.session.check_open().is_ok() {
            self.ends_run = self.held.lease.finish(has_succeeded).is_ok();
        }
    }

    /// The name of the lock, or the first one of a multi-lock.
    #[must_use]
    pub fn name(&self) -> &[u8] {
        self.held.lease.resource()
    }

    /// The lock's name as text, or `None` if it is not UTF-8.
    #[must_use]
    pub fn name_str(&self) -> Option<&str> {
        str::from_utf8(self.name()).ok()
    }

    /// The owner token, which is the value of the keys.
    #[must_use]
    pub fn token(&self) -> &[u8] {
        self.held.lease.token()
    }

    /// The owner token as text, for JSON or a queue. It is `None` only if [your own token](crate::Lock::token) is not UTF-8.
    #[must_use]
    pub fn token_str(&self) -> Option<&str> {
        str::from_utf8(self.token()).ok()
    }

    /// The lease, which tells whether the lock is still held. Clone it for other tasks or threads. To let them keep the lock,
    /// move the guard there, or share it in an [`Arc`].
    #[must_use]
    pub fn lease(&self) -> &Lease {
        &self.lease
    }

    /// Clones the lease. Without this method, `guard.clone()` would clone the lease through `Deref`, without the
    /// deprecation warning.
    #[deprecated(
        note = "the clone does not hold the lock: write `guard.lease().clone()`, or share the guard in an `Arc`"
    )]
    #[doc(hidden)]
    #[must_use]
    #[allow(clippy::should_implement_trait, reason = "a guard cannot be cloned")]
    pub fn clone(&self) -> Lease {
        self.lease.clone()
    }

    /// Releases the lock and waits until a quorum of nodes has confirmed it.
    ///
    /// # Errors
    /// [`ErrorKind::Lost`] if the lock had been lost, so that another client may have held it during your work.
    /// [`ErrorKind::NoQuorum`] or [`ErrorKind::Unknown`] if too few nodes confirmed the release, which the client then keeps
    /// sending in the background.
    ///
    /// # Cancel safety
    /// The lock is released even if the future is dropped.
    pub async fn unlock(mut self) -> Result<(), Error> {
        self.held.take_new_loss();
        self.is_released_or_detached = true;

        let released = match self.held.lease.start_tagged_unlock(if self.ends_run { WAIT_TAG } else { 0 }) {
            // The close came too early to cancel this wait. It takes care of the release, within its own timeout.
            Ok(_) if self.ends_run && self.held.session.check_open().is_err() => Ok(()),
            Ok(call) => call.await,
            Err(error) => Err(error),
        };
        released.map_err(|error| match self.held.session.convert_error(error) {
            error if error.kind() == ErrorKind::Lost => self.held.record_loss(error),
            error => error,
        })
    }

    /// Like [`Guard::unlock`], but it blocks the calling thread.
    ///
    /// # Errors
    /// The same errors as [`Guard::unlock`].
    pub fn blocking_unlock(self) -> Result<(), Error> {
        block_on(self.unlock())
    }

    /// Makes the lock last for `ttl` from now, and never shortens it. You need this only with
    /// [`auto_extend(false)`](crate::Lock::auto_extend), or before [`Guard::detach`].
    ///
    /// # Errors
    /// [`ErrorKind::Lost`] if the lock is lost. [`ErrorKind::NoQuorum`] or [`ErrorKind::Unknown`] if too few nodes confirmed
    /// the extension, in which case the lock lasts as long as before.
    ///
    /// # Cancel safety
    /// An extension that has started goes on if the future is dropped.
    pub async fn extend(&self, ttl: Duration) -> Result<(), Error> {
        let Held { lease, session, .. } = &*self.held;
        let start = || {
            session.validate_in_test_mode(self.name(), None, Some(ms(ttl)))?;
            lease.start_extend(ms(ttl))
        };
        let extended = session.call(start).await;
        self.check().and(extended)
    }

    /// Leaves the lock taken and returns its owner token. The lock is no longer extended. It ends when its TTL expires, unless
    /// somebody passes the token to [`Client::extend_token`](crate::Client::extend_token) or
    /// [`Client::unlock_token`](crate::Client::unlock_token).
    #[must_use = "without the token, the lock stays taken until it expires"]
    pub fn detach(mut self) -> Vec<u8> {
        self.held.take_new_loss();
        self.is_released_or_detached = true;
        self.held.lease.detach();
        self.token().to_vec()
    }
}

impl Deref for Guard {
    type Target = Lease;

    fn deref(&self) -> &Lease {
        &self.lease
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        if !self.is_released_or_detached {
            let loss = self.held.take_new_loss();
            drop(self.held.lease.start_unlock());
            if let Some(why) = loss {
                let topic = "guards of lost locks were dropped";
                self.held.warn_of_loss(topic, format_args!("dropped the guard of a lost lock: {why}"));
            }
        }
        self.held.report_release();
    }
}

impl fmt::Debug for Guard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Guard")
            .field("name", &format_args!("{}", Quoted(self.name())))
            .field("fence", &self.fence())
            .finish_non_exhaustive()
    }
}
