//! Logs the library's reports: long waits, failing extensions and lost locks.
//!
//! The library decides what to report and how often. A separate thread fetches the reports, because futures have no
//! timers without an executor, and because a slow subscriber must not run on the thread that extends locks.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread::{self, Thread};
use std::time::Duration;

use slotmap::{DefaultKey, SlotMap};
use tracing::Span;

use crate::engine::{Level, Redlock, Report, Subject};
use crate::log::log;

/// The interval at which the reporter thread polls for reports, as long as the library expects any.
const PERIOD: Duration = Duration::from_millis(500);

/// Owns a client's reporter thread. The thread starts with the first lock call during which `tracing` is enabled, and
/// ends when the reporter is dropped.
#[derive(Debug, Default)]
pub(crate) struct Reporter {
    shared: Arc<Shared>,
    thread: OnceLock<Option<Thread>>,
}

#[derive(Debug, Default)]
struct Shared {
    /// The number of lock calls in progress.
    calls: AtomicUsize,
    /// The lock name and the `tracing` span of each lock call in progress that has a span.
    spans: Mutex<SlotMap<DefaultKey, (Vec<u8>, Span)>>,
    has_ended: AtomicBool,
    has_acquired: AtomicBool,
}

/// A lock call in progress.
pub(crate) struct Locking<'a> {
    shared: &'a Shared,
    span: Option<DefaultKey>,
}

impl Reporter {
    pub(crate) fn track_lock_call(&self, handle: &Redlock, name: &[u8]) -> Option<Locking<'_>> {
        if !tracing::enabled!(target: "libredlock", tracing::Level::WARN) {
            return None;
        }

        let thread = self.thread.get_or_init(|| {
            let shared = Arc::clone(&self.shared);
            let handle = handle.clone();
            let subscriber = tracing::dispatcher::get_default(Clone::clone);
            let run = move || tracing::dispatcher::with_default(&subscriber, || shared.run_report_loop(&handle));
            let spawned = thread::Builder::new().name("redlock-reports".to_owned()).spawn(run).ok()?;
            Some(spawned.thread().clone())
        });

        self.shared.calls.fetch_add(1, Ordering::SeqCst);
        if let Some(thread) = thread {
            thread.unpark();
        }

        let current = Span::current();
        let span =
            if current.is_none() { None } else { Some(self.shared.lock_spans().insert((name.to_vec(), current))) };
        Some(Locking { shared: &self.shared, span })
    }
}

impl Drop for Reporter {
    fn drop(&mut self) {
        self.shared.has_ended.store(true, Ordering::SeqCst);
        if let Some(Some(thread)) = self.thread.get() {
            thread.unpark();
        }
    }
}

impl Locking<'_> {
    /// Records that the call has acquired its lock. After a client's first lock, pending reports are logged at once.
    /// Otherwise a short process could exit before the reporter thread logs the warning about `memory://` locks.
    pub(crate) fn on_acquired(self, handle: &Redlock) {
        if !self.shared.has_acquired.swap(true, Ordering::Relaxed) {
            self.shared.log_pending_reports(handle);
        }
    }
}

impl Drop for Locking<'_> {
    fn drop(&mut self) {
        self.shared.calls.fetch_sub(1, Ordering::SeqCst);
        if let Some(key) = self.span {
            // Dropping a span calls the subscriber, so the mutex is released first.
            let span = self.shared.lock_spans().remove(key);
            drop(span);
        }
    }
}

impl Shared {
    fn run_report_loop(&self, handle: &Redlock) {
        while !self.has_ended.load(Ordering::SeqCst) {
            // Use `sleep` instead of `park_timeout`, which every new lock call would interrupt.
            thread::sleep(PERIOD);
            self.log_pending_reports(handle);
            if self.calls.load(Ordering::SeqCst) == 0 && !handle.expects_reports() {
                thread::park();
            }
        }
    }

    fn log_pending_reports(&self, handle: &Redlock) {
        log_reports(handle, |name| {
            self.lock_spans().values().find(|(own, _)| own == name).map(|(_, span)| span.clone())
        });
    }

    fn lock_spans(&self) -> MutexGuard<'_, SlotMap<DefaultKey, (Vec<u8>, Span)>> {
        self.spans.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Logs the reports that are due. A report about a wait is logged in the span that `span_of` returns for the lock's
/// name.
pub(crate) fn log_reports(handle: &Redlock, span_of: impl Fn(&[u8]) -> Option<Span>) {
    while let Ok(Some(Report { level, message, resource, subject, .. })) = handle.next_report() {
        let Some(level) = level else { continue };
        let _span = match subject {
            Subject::Wait(_) => span_of(&resource).map(Span::entered),
            _ => None,
        };
        match (level, subject) {
            (Level::Info, Subject::Summary) => log!(info, "{message}"),
            (Level::Warning, Subject::Summary | Subject::LeftBehind | Subject::InMemory | Subject::Setup) => {
                log!(warn, "{message}")
            }
            (Level::Info, _) => log!(info, lock = &resource, "{message}"),
            (Level::Warning, _) => log!(warn, lock = &resource, "{message}"),
        }
    }
}
