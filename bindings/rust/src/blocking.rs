//! Bridges blocking and async code without an executor: waits for a future in a thread, and for a thread in a future.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};

use crate::readers::Reader;

/// Waits for a future of this crate in the calling thread. It is meant for programs without an executor. In async code, it
/// would block the other tasks of the thread.
///
/// ```
/// # fn main() -> Result<(), libredlock::Error> {
/// # let locks = libredlock::Client::from_env()?;
/// let found = libredlock::block_on(locks.inspect("never-locked"))?;
/// assert!(!found.is_held());
/// # Ok(())
/// # }
/// ```
pub fn block_on<F: IntoFuture>(future: F) -> F::Output {
    let mut future = pin!(future.into_future());
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let reader = Reader::of_thread();
    loop {
        match reader.enclose(|| future.as_mut().poll(&mut Context::from_waker(&waker))) {
            Poll::Ready(output) => return output,
            Poll::Pending => thread::park(),
        }
    }
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Unpark>) {
        self.0.unpark();
    }
}

/// Runs a blocking function in a new thread, and returns a future for its result. The thread keeps running if the
/// future is dropped.
pub(crate) fn spawn_blocking<T: Send + 'static, F: FnOnce() -> T + Send + 'static>(
    name: &str,
    work: F,
) -> std::io::Result<impl Future<Output = T> + use<T, F>> {
    let slot = Arc::new(Mutex::new((None, Waker::noop().clone())));
    let filled = Arc::clone(&slot);
    thread::Builder::new().name(name.to_owned()).spawn(move || {
        let done = (Some(work()), Waker::noop().clone());
        let (_, waker) = std::mem::replace(&mut *filled.lock().unwrap_or_else(PoisonError::into_inner), done);
        waker.wake();
    })?;

    Ok(poll_fn(move |context| {
        let (output, waker) = &mut *slot.lock().unwrap_or_else(PoisonError::into_inner);
        waker.clone_from(context.waker());
        match output.take() {
            Some(output) => Poll::Ready(output),
            None => Poll::Pending,
        }
    }))
}
