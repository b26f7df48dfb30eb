//! Cancels operations from outside: a canceller is a flag that exists independently of the operations that use it. Any
//! thread and any signal handler can set the flag.

use std::sync::atomic::{AtomicBool, Ordering, fence};
use std::sync::{Arc, OnceLock};

use crate::net::sys::Notifier;

/// Wakes the threads that are blocked while they wait on one handle.
#[derive(Debug, Default)]
pub(crate) struct Notifiers {
    /// Wakes the poller: the thread in a blocking call that polls the connections for all waiting threads.
    pub(crate) poller: Notifier,
    /// Wakes the program's event loop.
    pub(crate) event_loop: Notifier,
    /// Wakes the application's thread that waits until a node needs credentials from the credential provider.
    pub(crate) provider: Arc<Notifier>,
}

/// A cancellation token. Cancelling the token ends all current and future operations that use it, and cannot be undone.
/// One canceller can serve any number of operations on any number of handles. It keeps a list of these handles until
/// the canceller is dropped. Clones share one state.
#[derive(Debug, Clone, Default)]
pub struct Canceller(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    is_cancelled: AtomicBool,
    /// The head of the linked list of handles to wake on cancellation. The list only grows, so that a signal handler
    /// can read it at any moment.
    first: Next,
}

type Next = OnceLock<Box<Subscriber>>;

#[derive(Debug)]
struct Subscriber {
    notifiers: Arc<Notifiers>,
    next: Next,
}

impl Canceller {
    /// Creates a canceller that has not been cancelled yet.
    #[must_use]
    pub fn new() -> Canceller {
        Canceller::default()
    }

    /// Ends the operations in progress that carry this canceller, and all later ones, with
    /// [`Status::Cancelled`](crate::core::report::Status::Cancelled). Async-signal-safe.
    pub fn cancel(&self) {
        self.0.is_cancelled.store(true, Ordering::SeqCst);
        // This thread sets the flag and then reads the list, while `subscribe` extends the list and its caller then reads
        // the flag. One must see the other's change. `OnceLock` only acquires and releases, so both need a fence.
        fence(Ordering::SeqCst);

        let mut next = &self.0.first;
        while let Some(subscriber) = next.get() {
            subscriber.notifiers.poller.notify();
            subscriber.notifiers.event_loop.notify();
            subscriber.notifiers.provider.notify();
            next = &subscriber.next;
        }
    }

    /// Whether [`Canceller::cancel`] was called.
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        self.0.is_cancelled.load(Ordering::SeqCst)
    }

    /// Registers a handle's `notifiers`, so that [`Canceller::cancel`] wakes the handle's threads. A caller that then
    /// checks [`Canceller::is_cancelled`] cannot miss a cancellation.
    pub(crate) fn subscribe(&self, notifiers: &Arc<Notifiers>) {
        let mut next = &self.0.first;
        loop {
            let subscriber =
                next.get_or_init(|| Box::new(Subscriber { notifiers: Arc::clone(notifiers), next: OnceLock::new() }));
            if Arc::ptr_eq(&subscriber.notifiers, notifiers) {
                // Pairs with the fence in `cancel`.
                fence(Ordering::SeqCst);
                return;
            }
            next = &subscriber.next;
        }
    }
}

impl Drop for Shared {
    /// Drops the linked list of subscribers in a loop. The default drop is recursive, and would overflow the stack if
    /// the list is long.
    fn drop(&mut self) {
        let mut next = self.first.take();
        while let Some(mut subscriber) = next {
            next = subscriber.next.take();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_handle_is_told_once_however_often_it_is_named() {
        let canceller = Canceller::new();
        let handles = [(); 3].map(|()| Arc::<Notifiers>::default());
        for notifiers in handles.iter().chain(&handles) {
            canceller.subscribe(notifiers);
        }
        canceller.clone().cancel();
        assert!(canceller.is_cancelled());
        assert!(handles.iter().all(|notifiers| notifiers.poller.take() && notifiers.event_loop.take()));
        assert!(handles.iter().all(|notifiers| Arc::strong_count(notifiers) == 2));
        drop(canceller);
        assert!(handles.iter().all(|notifiers| Arc::strong_count(notifiers) == 1));
    }

    /// Only weakly ordered memory can break this, as on ARM processors and in `make miri`.
    #[test]
    fn a_subscriber_sees_a_simultaneous_cancellation_or_is_woken() {
        for _ in 0..200 {
            let canceller = Canceller::new();
            let notifiers = Arc::<Notifiers>::default();
            let has_seen_it = std::thread::scope(|scope| {
                scope.spawn(|| canceller.cancel());
                canceller.subscribe(&notifiers);
                canceller.is_cancelled()
            });
            assert!(has_seen_it || notifiers.poller.take());
        }
    }

    #[test]
    fn a_long_list_ends_without_a_deep_stack() {
        let canceller = Canceller::new();
        let mut next = &canceller.0.first;
        for _ in 0..200_000 {
            next = &next.get_or_init(|| Box::new(Subscriber { notifiers: Arc::default(), next: OnceLock::new() })).next;
        }
        drop(canceller);
    }
}
