//! Warns of an environment variable that is ignored.

/// Logs that an environment variable is ignored. Without a `tracing` subscriber, the warning goes to standard error,
/// because an operator may be relying on the variable for safety.
pub(crate) fn warn(warning: &str) {
    #[cfg(feature = "tracing")]
    if tracing::dispatcher::get_default(|subscriber| !subscriber.is::<tracing::subscriber::NoSubscriber>()) {
        return crate::log::log!(warn, "{warning}");
    }
    crate::engine::environment::warn_once("libredlock", warning);
}
