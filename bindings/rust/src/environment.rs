//! Warns of an environment variable that is ignored.

/// An operator relies on the variable for safety, so a program without a subscriber warns on its standard error stream.
pub(crate) fn warn(warning: &str) {
    #[cfg(feature = "tracing")]
    if tracing::dispatcher::get_default(|subscriber| !subscriber.is::<tracing::subscriber::NoSubscriber>()) {
        return crate::log::log!(warn, "{warning}");
    }
    crate::engine::environment::warn_once("libredlock", warning);
}
