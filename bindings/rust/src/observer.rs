//! Tells the application what happens to its locks, for metrics.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use crate::error::Error;
use crate::log::log;

/// Receives a client's acquisitions, releases and losses: see
/// [`ClientBuilder::observer`](crate::ClientBuilder::observer).
///
/// Every `acquired` is followed by exactly one `released` or `lost`. The methods run in the task that uses the lock, so they
/// must not block. A panic in one of them does not affect the lock. `name` is the first name of the lock, with U+FFFD in
/// place of bytes that are not UTF-8.
///
/// ```
/// use std::time::Duration;
///
/// use libredlock::{Client, Observer};
///
/// struct Metrics;
///
/// impl Observer for Metrics {
///     fn acquired(&self, name: &str, waited: Duration) {
///         println!("waited {waited:?} for {name}");
///     }
/// }
///
/// # fn main() -> Result<(), libredlock::Error> {
/// let locks = Client::builder().servers_from_env().observer(Metrics).build()?;
/// for node in locks.stats()?.nodes() {
///     println!("{}: {} timeouts, {}", node.url(), node.timeouts(), node.note().unwrap_or("healthy"));
/// }
/// # Ok(())
/// # }
/// ```
#[allow(unused_variables, reason = "the names document the parameters")]
pub trait Observer: Send + Sync + 'static {
    /// Called when a lock was acquired. `waited` is how long the call took.
    fn acquired(&self, name: &str, waited: Duration) {}

    /// Called when a lock call has failed after the time `waited`: the lock was busy, too few nodes answered or they
    /// refused this client, or the future was dropped, as by a timeout around it. It is not called for an invalid
    /// argument or a closed client.
    fn not_acquired(&self, name: &str, waited: Duration, why: &Error) {}

    /// Called when a lock was released or detached. `held` is how long it was held.
    fn released(&self, name: &str, held: Duration) {}

    /// A lock was lost. This is called when its holder first learns of the loss, and at the latest when the guard is
    /// dropped.
    fn lost(&self, name: &str, why: &Error) {}
}

/// The observers of one client.
#[derive(Clone, Default)]
pub(crate) struct Observers(Vec<Arc<dyn Observer>>);

impl Observers {
    pub(crate) fn add(&mut self, observer: impl Observer) {
        self.0.push(Arc::new(observer));
    }

    pub(crate) fn notify_each(&self, name: &[u8], call: impl Fn(&dyn Observer, &str)) {
        for observer in &self.0 {
            if catch_unwind(AssertUnwindSafe(|| call(&**observer, &String::from_utf8_lossy(name)))).is_err() {
                log!(warn, "an observer has panicked");
            }
        }
    }
}

impl fmt::Debug for Observers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Observers").field(&self.0.len()).finish()
    }
}
