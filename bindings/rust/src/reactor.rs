//! Lets a Tokio runtime read the replies, so that a task is woken by its own worker instead of by the background thread.
//! This only saves time: whenever the runtime is blocked or gone, the background thread takes over.

use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::runtime::Handle;
use tokio::task::AbortHandle;

use crate::engine::Redlock;

/// Owns the Tokio task that reads the replies for one handle. Dropping the reactor aborts the task.
#[derive(Debug, Default)]
pub(crate) struct Reactor {
    is_attached: Arc<AtomicBool>,
    task: Mutex<Option<AbortHandle>>,
}

impl Reactor {
    /// Spawns the reading task on the current Tokio runtime, unless there is no runtime or the task is already running.
    pub(crate) fn attach(&self, handle: &Redlock) {
        if self.is_attached.load(Ordering::Relaxed) {
            return;
        }
        let Ok(runtime) = Handle::try_current() else { return };
        if !self.is_attached.swap(true, Ordering::Relaxed) {
            let task = runtime.spawn(read_replies(handle.clone(), Attached(Some(Arc::clone(&self.is_attached)))));
            *self.task.lock().unwrap_or_else(PoisonError::into_inner) = Some(task.abort_handle());
        }
    }
}

impl Drop for Reactor {
    fn drop(&mut self) {
        if let Some(task) = self.task.get_mut().unwrap_or_else(PoisonError::into_inner) {
            task.abort();
        }
    }
}

/// Clears the flag `is_attached` when the reading task is dropped with its runtime, so that another runtime can take
/// over.
struct Attached(Option<Arc<AtomicBool>>);

impl Drop for Attached {
    fn drop(&mut self) {
        if let Some(is_attached) = &self.0 {
            is_attached.store(false, Ordering::Relaxed);
        }
    }
}

async fn read_replies(handle: Redlock, mut attached: Attached) -> Option<()> {
    // Disarm the guard during registration. If registering fails, or Tokio panics because I/O is not enabled, the flag
    // then stays set, and no further task is spawned.
    let is_attached = attached.0.take();
    // The file descriptor stays open while Tokio uses it, because its owner `handle` is dropped after `descriptor`.
    #[allow(deprecated, reason = "its replacement needs the latest Tokio")]
    let descriptor = AsyncFd::with_interest(handle.fd().ok()?, Interest::READABLE).ok()?;
    attached.0 = is_attached;

    loop {
        // Tokio is edge-triggered, so clear the readiness before reading. Data that arrives later then sets it again.
        poll_fn(|context| descriptor.poll_read_ready(context)).await.ok()?.clear_ready();
        handle.process().ok()?;
        // Discard the queued events. Results go directly to their futures, so these are only events about nodes, whose
        // state `Client::stats` reports too.
        while handle.next_event().ok()?.is_some() {}
    }
}
