//! The variables with which an operator sets the defaults of every client.

use std::env;
use std::ffi::OsString;
use std::io::Write;
use std::sync::Once;

use crate::engine::Defaults;
use crate::error::Error;

/// The values of `REDLOCK_MIN_REPLICAS` and `REDLOCK_TTL`. They are parsed when the options are known, because a variable
/// whose option is set has no effect, not even an error.
#[derive(Debug, Clone, Default)]
pub(crate) struct Variables {
    pub(crate) min_replicas: Option<OsString>,
    pub(crate) ttl: Option<OsString>,
}

impl Variables {
    pub(crate) fn read() -> Variables {
        Variables { min_replicas: env::var_os(Defaults::MIN_REPLICAS), ttl: env::var_os(Defaults::TTL) }
    }

    /// Parses the values, and warns of one that is ignored.
    pub(crate) fn parse(&self) -> Result<Defaults, Error> {
        let [min_replicas, ttl] = [&self.min_replicas, &self.ttl].map(|value| Some(value.as_ref()?.as_encoded_bytes()));
        let defaults = Defaults::parse(min_replicas, ttl).map_err(Error::of_engine)?;
        if let Some(warning) = &defaults.warning {
            warn(warning);
        }
        Ok(defaults)
    }
}

/// An operator relies on the variable for safety, so a program without a subscriber warns on its standard error stream.
fn warn(warning: &str) {
    #[cfg(feature = "tracing")]
    if tracing::dispatcher::get_default(|subscriber| !subscriber.is::<tracing::subscriber::NoSubscriber>()) {
        return crate::log::log!(warn, "{warning}");
    }
    static ONCE: Once = Once::new();
    ONCE.call_once(|| drop(writeln!(std::io::stderr(), "libredlock: {warning}")));
}
