//! Warns of an environment variable that is ignored.

use std::io::Write as _;
use std::sync::Once;

/// Logs that an environment variable is ignored. Without a `tracing` subscriber, the warning goes to standard error
/// once, because an operator may be relying on the variable for safety.
pub(crate) fn warn(warning: &str) {
    #[cfg(feature = "tracing")]
    if tracing::dispatcher::get_default(|subscriber| !subscriber.is::<tracing::subscriber::NoSubscriber>()) {
        return crate::log::log!(warn, "{warning}");
    }
    static WARNED: Once = Once::new();
    WARNED.call_once(|| drop(writeln!(std::io::stderr(), "libredlock: {warning}")));
}
