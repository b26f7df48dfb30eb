//! Futures for the calls on a handle and on its leases.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use crate::core::operation::LossNotice;
use crate::core::report::Status;
use crate::core::request::Bytes;
use crate::core::router;

use super::error::Error;
use super::handle::{LockRequest, Redlock, checked_owner_token, checked_release_token};
use super::inspection::Inspection;
use super::lease::Lease;
use super::options::wait_ms;
use super::state::outcome::Completion;
use super::threads::future::AsyncCall;
use super::threads::owner::Owner;

/// Converts the result of an operation to the output of its future. Returns `None` if the result belongs to another
/// kind of operation, which is an internal error.
type Convert<T> = fn(Completion, &Arc<Owner>) -> Option<T>;

/// A call that has started, as a future for any executor. The handle's background thread reads the replies.
///
/// # Cancel safety
/// The future may be dropped at any time, which never blocks. Dropping it cancels a wait, and leaves no key behind even
/// if the lock has just been granted. Releases and extensions continue in the background.
pub struct Call<T> {
    shared: Arc<Owner>,
    /// The operation in progress; `None` once its result has been fetched.
    started: Option<AsyncCall>,
    /// The lock key that the call concerns, if any. It is used to name the lock in an error message.
    key: Option<Bytes>,
    convert: Convert<T>,
}

impl<T> Call<T> {
    pub(super) fn start(
        shared: &Arc<Owner>,
        operation: router::Call,
        tag: u64,
        key: Option<Bytes>,
        convert: Convert<T>,
    ) -> Result<Call<T>, Error> {
        let started = shared.start_async_call(operation, tag)?;
        Ok(Call { started: Some(started), shared: Arc::clone(shared), key, convert })
    }
}

impl<T> Future for Call<T> {
    type Output = Result<T, Error>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Call { shared, started, key, convert } = self.get_mut();
        let Some(running) = started else {
            return Poll::Ready(Err(Error::plain(Status::Invalid, "the call has already returned its result")));
        };

        let finished = ready!(shared.poll_async_call(running, context.waker()))?;
        *started = None;

        let resource = key.as_deref().map(|key| &key[shared.prefix.len()..]);
        let completion = finished.map_err(|failure| Error::from_failure(failure, resource, &shared.urls))?;
        Poll::Ready(
            convert(completion, shared).ok_or_else(|| Error::plain(Status::Internal, "a result of another call")),
        )
    }
}

impl<T> Drop for Call<T> {
    fn drop(&mut self) {
        if let Some(started) = &self.started {
            self.shared.abandon_async_call(started);
        }
    }
}

impl<T> fmt::Debug for Call<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Call").field("has_returned", &self.started.is_none()).finish_non_exhaustive()
    }
}

impl Redlock {
    /// Starts to acquire a lock, and returns a future for the lease. The blocking form is [`Redlock::lock`].
    ///
    /// # Errors
    /// [`Status::Invalid`], [`Status::Closed`], [`Status::Forked`], [`Status::Internal`]. A request that has a
    /// canceller is invalid here. To cancel the call, drop the future, or cancel the operation by the request's tag.
    pub fn start_lock(&self, request: &LockRequest) -> Result<Call<Lease>, Error> {
        if request.canceller.is_some() {
            return Err(Error::plain(Status::Invalid, "a future takes no canceller: drop it instead"));
        }
        let params = self.lock_params(request, LossNotice::Never)?;
        let key = params.claim.key().clone();
        Call::start(&self.shared, router::Call::Lock(params), request.tag, Some(key), |completion, shared| {
            let Completion::Locked { lease, key, token, fence, view: cell } = completion else { return None };
            Some(Lease::new(Arc::clone(shared), lease, cell, key, token, fence))
        })
    }

    /// Returns a future that waits until a quorum of nodes is connected, for at most `timeout_ms` milliseconds (−1: no
    /// limit). The blocking form is [`Redlock::wait_ready`].
    ///
    /// # Errors
    /// [`Status::Invalid`], [`Status::Closed`], [`Status::Forked`], [`Status::Internal`].
    pub fn start_wait_ready(&self, timeout_ms: i64, tag: u64) -> Result<Call<()>, Error> {
        Call::start(&self.shared, router::Call::Ready { wait_ms: wait_ms(timeout_ms)? }, tag, None, discard_value)
    }

    /// Starts to release a lock by its token, and returns a future for the result. The blocking form is
    /// [`Redlock::unlock_token`].
    ///
    /// # Errors
    /// [`Status::Invalid`], [`Status::Closed`], [`Status::Forked`], [`Status::Internal`].
    pub fn start_unlock_token(&self, resource: &[u8], token: &[u8]) -> Result<Call<()>, Error> {
        let key = self.checked_key(resource)?;
        let token = checked_release_token(token)?;
        Call::start(&self.shared, router::Call::UnlockToken { key: key.clone(), token }, 0, Some(key), discard_value)
    }

    /// Starts to extend a lock by its token to last `ttl_ms` milliseconds from now, and returns a future for the
    /// result. The blocking form is [`Redlock::extend_token`].
    ///
    /// # Errors
    /// [`Status::Invalid`], [`Status::Closed`], [`Status::Forked`], [`Status::Internal`].
    pub fn start_extend_token(&self, resource: &[u8], token: &[u8], ttl_ms: u64) -> Result<Call<()>, Error> {
        let key = self.checked_key(resource)?;
        let token = checked_owner_token(token)?;
        self.shared.check_ttl(ttl_ms)?;
        Call::start(
            &self.shared,
            router::Call::ExtendToken { key: key.clone(), token, ttl_ms },
            0,
            Some(key),
            discard_value,
        )
    }

    /// Asks the nodes who holds a lock, and returns a future for their answers. The blocking form is
    /// [`Redlock::inspect`].
    ///
    /// # Errors
    /// [`Status::Invalid`], [`Status::Closed`], [`Status::Forked`], [`Status::Internal`].
    pub fn start_inspect(&self, resource: &[u8]) -> Result<Call<Inspection>, Error> {
        let key = self.checked_key(resource)?;
        Call::start(&self.shared, router::Call::Inspect { key: key.clone() }, 0, Some(key), |completion, shared| {
            let Completion::Inspected(views) = completion else { return None };
            Some(Inspection::new(views, &shared.urls))
        })
    }

    /// Turns off auto-extension for every lease that is held. Unlike [`Lease::stop_extending`], this keeps the loss
    /// reports that were requested with [`Lease::report_loss`], because work may still be running under those leases.
    ///
    /// # Errors
    /// [`Status::Forked`], [`Status::Internal`].
    pub fn stop_extending(&self) -> Result<(), Error> {
        self.shared.stop_extending_all()
    }

    /// The number of locks that may stay taken if the process ends now, because too few nodes have confirmed their
    /// release. Returns 0 in a forked child that has inherited the handle from its parent process.
    #[must_use]
    pub fn unconfirmed_releases(&self) -> usize {
        self.shared.unconfirmed_releases()
    }
}

impl Lease {
    /// Starts to release the lock, and returns a future for the result. The blocking form is [`Lease::unlock`].
    ///
    /// # Errors
    /// [`Status::Closed`], [`Status::Forked`], [`Status::Internal`].
    pub fn start_unlock(&self) -> Result<Call<()>, Error> {
        self.start_tagged_unlock(0)
    }

    /// Like [`Lease::start_unlock`], but [`Redlock::cancel`] with this tag ends the wait for the nodes.
    ///
    /// # Errors
    /// Those of [`Lease::start_unlock`].
    pub fn start_tagged_unlock(&self, tag: u64) -> Result<Call<()>, Error> {
        self.start(router::Call::Unlock { lease: self.id }, tag)
    }

    /// Starts to extend the lease to `ttl_ms` milliseconds from now. Unlike [`Lease::extend`], the future does not call
    /// [`Lease::check`] afterwards to verify that the lease is still held.
    ///
    /// # Errors
    /// [`Status::Invalid`], [`Status::Closed`], [`Status::Forked`], [`Status::Internal`].
    pub fn start_extend(&self, ttl_ms: u64) -> Result<Call<()>, Error> {
        self.shared.check_ttl(ttl_ms)?;
        self.start(router::Call::Extend { lease: self.id, ttl_ms }, 0)
    }

    /// Starts to wait for the loss of the lease, for up to `timeout_ms` milliseconds (−1: no limit). The future fails
    /// with [`Status::Lost`] and the reason as soon as the lease ends, and succeeds if the lease is still held at the
    /// timeout.
    ///
    /// The nodes report a deleted key through client tracking. For a lease with auto-extension, the request that turns
    /// on tracking is delayed until up to 75 ms after the acquisition, so that a briefly held lock costs no further
    /// request. If the key is deleted during that delay, the loss is noticed when the delay ends.
    ///
    /// # Errors
    /// [`Status::Invalid`], [`Status::Closed`], [`Status::Forked`], [`Status::Internal`].
    pub fn start_watch(&self, timeout_ms: i64, tag: u64) -> Result<Call<()>, Error> {
        self.start(router::Call::WaitLost { lease: self.id, wait_ms: wait_ms(timeout_ms)? }, tag)
    }

    fn start(&self, operation: router::Call, tag: u64) -> Result<Call<()>, Error> {
        Call::start(&self.shared, operation, tag, Some(self.key.clone()), discard_value)
    }
}

fn discard_value(_: Completion, _: &Arc<Owner>) -> Option<()> {
    Some(())
}
