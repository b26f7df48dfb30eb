//! Logs the library's reports: long waits, failing extensions and lost locks.
//!
//! The library decides what to report and how often. This is a thread, because futures have no timers without an executor,
//! and because a slow subscriber must not run on the thread that extends locks.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread::{self, Thread};
use std::time::Duration;

use slotmap::{DefaultKey, SlotMap};
use tracing::Span;

use crate::engine::{Level, Redlock, Report, Subject};
use crate::log::log;

/// How often the thread asks for reports while there may be any.
const PERIOD: Duration = Duration::from_millis(500);

/// The thread of one client, which starts with the first lock call that a subscriber could hear of. Dropping this ends it.
#[derive(Debug, Default)]
pub(crate) struct Reporter {
    shared: Arc<Shared>,
    thread: OnceLock<Option<Thread>>,
}

#[derive(Debug, Default)]
struct Shared {
    /// The number of lock calls in progress.
    calls: AtomicUsize,
    /// The lock name and the span of each such call that has a span.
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
    pub(crate) fn begin(&self, handle: &Redlock, name: &[u8]) -> Option<Locking<'_>> {
        if !tracing::enabled!(target: "libredlock", tracing::Level::WARN) {
            return None;
        }
        let thread = self.thread.get_or_init(|| {
            let (shared, handle) = (Arc::clone(&self.shared), handle.clone());
            let subscriber = tracing::dispatcher::get_default(Clone::clone);
            let run = move || tracing::dispatcher::with_default(&subscriber, || shared.report(&handle));
            Some(thread::Builder::new().name("redlock-reports".to_owned()).spawn(run).ok()?.thread().clone())
        });
        self.shared.calls.fetch_add(1, Ordering::SeqCst);
        thread.iter().for_each(Thread::unpark);
        let span = Some(Span::current()).filter(|span| !span.is_none());
        Some(Locking { shared: &self.shared, span: span.map(|span| self.shared.spans().insert((name.to_vec(), span))) })
    }
}

impl Drop for Reporter {
    fn drop(&mut self) {
        self.shared.has_ended.store(true, Ordering::SeqCst);
        self.thread.get().into_iter().flatten().for_each(Thread::unpark);
    }
}

impl Locking<'_> {
    /// The call has acquired its lock. After a client's first one, the reports are logged at once, because the process may
    /// end before the thread looks for the warning about locks in memory.
    pub(crate) fn acquired(self, handle: &Redlock) {
        if !self.shared.has_acquired.swap(true, Ordering::Relaxed) {
            self.shared.log(handle);
        }
    }
}

impl Drop for Locking<'_> {
    fn drop(&mut self) {
        self.shared.calls.fetch_sub(1, Ordering::SeqCst);
        // Dropping a span calls the subscriber, so the mutex is released first.
        drop(self.span.and_then(|key| self.shared.spans().remove(key)));
    }
}

impl Shared {
    fn report(&self, handle: &Redlock) {
        while !self.has_ended.load(Ordering::SeqCst) {
            // Not `park_timeout`: every new call would wake the thread.
            thread::sleep(PERIOD);
            self.log(handle);
            if self.calls.load(Ordering::SeqCst) == 0 && !handle.expects_reports() {
                thread::park();
            }
        }
    }

    fn log(&self, handle: &Redlock) {
        log_reports(handle, |name| self.spans().values().find(|(own, _)| own == name).map(|(_, span)| span.clone()));
    }

    fn spans(&self) -> MutexGuard<'_, SlotMap<DefaultKey, (Vec<u8>, Span)>> {
        self.spans.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Logs the reports that are due. That of a wait gets the span of a call that waits for the lock with this name.
pub(crate) fn log_reports(handle: &Redlock, span_of: impl Fn(&[u8]) -> Option<Span>) {
    while let Ok(Some(Report { level, message, resource, subject, .. })) = handle.next_report() {
        let Some(level) = level else { continue };
        let _span = matches!(subject, Subject::Wait(_)).then(|| span_of(&resource)).flatten().map(Span::entered);
        match (level, subject) {
            (Level::Info, Subject::Summary) => log!(info, "{message}"),
            (Level::Warning, Subject::Summary | Subject::LeftBehind | Subject::InMemory) => log!(warn, "{message}"),
            (Level::Info, _) => log!(info, lock = &resource, "{message}"),
            (Level::Warning, _) => log!(warn, lock = &resource, "{message}"),
        }
    }
}
