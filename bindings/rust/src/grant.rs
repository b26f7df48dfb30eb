//! The lease behind a guard: either a real lease of the engine, or a fake lease of the test mode.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use crate::engine::{self, Call, Error, LeaseState};
use crate::testing::{FakeLease, FakeWatch};

/// A real or a fake lease. Each method does the same as the method of [`engine::Lease`] with that name.
#[derive(Debug)]
pub(crate) enum Grant {
    Real(engine::Lease),
    Fake(Arc<FakeLease>),
}

impl Grant {
    pub(crate) fn resource(&self) -> &[u8] {
        match self {
            Grant::Real(lease) => lease.resource(),
            Grant::Fake(lease) => &lease.request.resource,
        }
    }

    pub(crate) fn token(&self) -> &[u8] {
        match self {
            Grant::Real(lease) => lease.token(),
            Grant::Fake(lease) => &lease.token,
        }
    }

    pub(crate) fn fence(&self) -> Option<u64> {
        match self {
            Grant::Real(lease) => lease.fence(),
            Grant::Fake(lease) => lease.fence,
        }
    }

    pub(crate) fn state(&self) -> LeaseState {
        match self {
            Grant::Real(lease) => lease.state(),
            Grant::Fake(lease) => lease.state(),
        }
    }

    pub(crate) fn check(&self) -> Result<(), Error> {
        match self {
            Grant::Real(lease) => lease.check(),
            Grant::Fake(lease) => lease.check(),
        }
    }

    pub(crate) fn left_ms(&self) -> Option<u64> {
        match self {
            Grant::Real(lease) => lease.left_ms(),
            Grant::Fake(lease) => lease.left_ms(),
        }
    }

    pub(crate) fn remaining_ms(&self) -> u64 {
        match self {
            Grant::Real(lease) => lease.remaining_ms().unsigned_abs(),
            Grant::Fake(lease) => lease.left_ms().unwrap_or(0),
        }
    }

    pub(crate) fn extension_error(&self) -> Option<Error> {
        match self {
            Grant::Real(lease) => lease.extension_error(),
            Grant::Fake(_) => None,
        }
    }

    pub(crate) fn take_loss_report(&self) -> bool {
        match self {
            Grant::Real(lease) => lease.take_loss_report(),
            Grant::Fake(_) => true,
        }
    }

    pub(crate) fn drop_min_hold(&self) -> Result<(), Error> {
        match self {
            Grant::Real(lease) => lease.drop_min_hold(),
            Grant::Fake(_) => Ok(()),
        }
    }

    pub(crate) fn finish(&self, has_succeeded: bool) -> Result<(), Error> {
        match self {
            Grant::Real(lease) => lease.finish(has_succeeded),
            Grant::Fake(_) => Ok(()),
        }
    }

    pub(crate) fn start_unlock(&self) -> Result<Started, Error> {
        self.start_tagged_unlock(0)
    }

    pub(crate) fn start_tagged_unlock(&self, tag: u64) -> Result<Started, Error> {
        match self {
            Grant::Real(lease) => lease.start_tagged_unlock(tag).map(Started::Call),
            Grant::Fake(lease) => {
                lease.unlock()?;
                Ok(Started::Done)
            }
        }
    }

    pub(crate) fn start_extend(&self, ttl_ms: u64) -> Result<Started, Error> {
        match self {
            Grant::Real(lease) => lease.start_extend(ttl_ms).map(Started::Call),
            Grant::Fake(lease) => {
                lease.extend(ttl_ms)?;
                Ok(Started::Done)
            }
        }
    }

    pub(crate) fn start_watch(&self, timeout_ms: i64, tag: u64) -> Result<Started, Error> {
        match self {
            Grant::Real(lease) => lease.start_watch(timeout_ms, tag).map(Started::Call),
            Grant::Fake(lease) => Ok(Started::Watch(FakeWatch(Arc::clone(lease)))),
        }
    }

    /// Called when the guard is detached, after which only the owner token controls the lock.
    pub(crate) fn detach(&self) {
        // End a fake lease, to wake the tasks that watch it. The engine wakes the watchers of a real lease when it is
        // dropped.
        if let Grant::Fake(lease) = self {
            drop(lease.unlock());
        }
    }
}

/// The future of a release, an extension or a watch of a [`Grant`].
#[derive(Debug)]
pub(crate) enum Started {
    Call(Call<()>),
    Watch(FakeWatch),
    Done,
}

impl Future for Started {
    type Output = Result<(), Error>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match self.get_mut() {
            Started::Call(call) => Pin::new(call).poll(context),
            Started::Watch(watch) => Pin::new(watch).poll(context),
            Started::Done => Poll::Ready(Ok(())),
        }
    }
}
