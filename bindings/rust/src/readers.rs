//! Which tasks and threads hold which read locks.
//!
//! A read lock inside another one must pass a waiting writer, because each would wait for the other. Such a lock is not
//! recorded itself, or a chain of readers could starve the writer.

use std::cell::Cell;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::future::poll_fn;
use std::pin::Pin;
use std::ptr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;

use crate::engine::LockRequest;

thread_local! {
    /// The reader on whose behalf this thread is polling a future, if that may differ from the future's waker.
    static ENCLOSING: Cell<Option<Reader>> = const { Cell::new(None) };
}

/// Identifies a task by the address of its waker, or a thread by that of a thread-local variable. A later task can get
/// the same address, which at worst lets it pass a writer that has to wait for the earlier task's lock anyway.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Reader(usize);

impl Reader {
    /// The task that awaits this.
    pub(crate) async fn of_task() -> Reader {
        poll_fn(|context| Poll::Ready(ENCLOSING.get().unwrap_or(Reader(context.waker().data().addr())))).await
    }

    /// The calling thread, or the reader for which it is working.
    pub(crate) fn of_thread() -> Reader {
        ENCLOSING.with(|enclosing| enclosing.get().unwrap_or(Reader(ptr::from_ref(enclosing).addr())))
    }

    /// Calls `work`, whose lock calls count as those of this reader.
    pub(crate) fn enclose<T>(self, work: impl FnOnce() -> T) -> T {
        struct Restore(Option<Reader>);

        impl Drop for Restore {
            fn drop(&mut self) {
                ENCLOSING.set(self.0);
            }
        }

        let _restore = Restore(ENCLOSING.replace(Some(self)));
        work()
    }
}

/// Awaits the work under a lock. If that is a read lock, all lock calls inside count as this task's, even in a stream that
/// gives each of its futures a waker of its own.
pub(crate) async fn as_one_reader<F: Future>(is_shared: bool, mut work: Pin<&mut F>) -> F::Output {
    if !is_shared {
        return work.await;
    }
    let reader = Reader::of_task().await;
    poll_fn(|context| reader.enclose(|| work.as_mut().poll(context))).await
}

/// How many read locks each reader of a client holds on each name.
#[derive(Debug, Clone, Default)]
pub(crate) struct Readers(Arc<Mutex<Counts>>);

type Counts = HashMap<(Reader, Vec<u8>), usize>;

impl Readers {
    /// Whether the reader holds a recorded read lock on each name of the request.
    pub(crate) fn reads_all(&self, reader: Reader, request: &LockRequest) -> bool {
        let counts = self.counts();
        names(request).all(|name| counts.contains_key(&(reader, name)))
    }

    /// Records a read lock until the result is dropped.
    pub(crate) fn record(&self, reader: Reader, request: &LockRequest) -> Reading {
        let names: Vec<_> = names(request).collect();
        let mut counts = self.counts();
        for name in &names {
            *counts.entry((reader, name.clone())).or_default() += 1;
        }
        Reading { readers: self.clone(), reader, names }
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn names(request: &LockRequest) -> impl Iterator<Item = Vec<u8>> {
    std::iter::once(&request.resource).chain(&request.more_resources).cloned()
}

/// The record of one read lock.
pub(crate) struct Reading {
    readers: Readers,
    reader: Reader,
    names: Vec<Vec<u8>>,
}

impl Drop for Reading {
    fn drop(&mut self) {
        let mut counts = self.readers.counts();
        for name in self.names.drain(..) {
            if let Entry::Occupied(mut count) = counts.entry((self.reader, name)) {
                *count.get_mut() -= 1;
                if *count.get() == 0 {
                    count.remove();
                }
            }
        }
    }
}
