//! Reads the environment variables for `redlock_new_from_environment()`, the CLI and the Rust crate.

use std::env::{self, VarError};
use std::ffi::OsString;
use std::io::Write as _;
use std::sync::Once;

use crate::core::report::Status;

use super::defaults::Defaults;
use super::error::Error;
use super::options::{RestartGuard, Secret};
use super::servers::split_servers;

/// The variables that name the servers, in their order of precedence.
pub const SERVERS: [&str; 2] = ["REDLOCK_SERVERS", "REDIS_URL"];
/// The message if [`servers`] finds none.
pub const NO_SERVER: &str = "no server is known: set REDLOCK_SERVERS or REDIS_URL";

/// Returns the URLs in the first of [`SERVERS`] that has any. They may contain passwords.
pub fn servers() -> Result<Option<Vec<String>>, Error> {
    for name in SERVERS {
        if let Some(urls) = servers_in(name)?.filter(|urls| !urls.is_empty()) {
            return Ok(Some(urls));
        }
    }
    Ok(None)
}

/// Returns the URLs in a variable, or `None` if it is empty. A value such as two quotes gives an empty list.
pub fn servers_in(name: &str) -> Result<Option<Vec<String>>, Error> {
    Ok(variable(name)?.map(|list| split_servers(list.expose())))
}

/// Returns `REDLOCK_PASSWORD`, or `None` if it is empty. A value that is only a line break gives an empty password.
pub fn password() -> Result<Option<Secret>, Error> {
    // Files that become variables, such as the secrets of Kubernetes, often end with a line break.
    Ok(variable("REDLOCK_PASSWORD")?.map(|value| value.expose().trim_end_matches(['\r', '\n']).into()))
}

fn variable(name: &str) -> Result<Option<Secret>, Error> {
    match env::var(name) {
        Err(VarError::NotUnicode(_)) => Err(Error::plain(Status::Config, format!("{name} is not UTF-8"))),
        value => Ok(value.ok().filter(|value| !value.is_empty()).map(Secret::new)),
    }
}

/// The values of the variables that set defaults. Remove one whose option is set before parsing them, because
/// it must have no effect, not even an error.
#[derive(Debug, Clone, Default)]
pub struct Variables {
    pub min_replicas: Option<OsString>,
    pub ttl: Option<OsString>,
    pub restart_guard: Option<OsString>,
}

impl Variables {
    #[must_use]
    pub fn read() -> Variables {
        Variables {
            min_replicas: env::var_os(Defaults::MIN_REPLICAS),
            ttl: env::var_os(Defaults::TTL),
            restart_guard: env::var_os(Defaults::RESTART_GUARD),
        }
    }

    /// Parses `min_replicas` and `ttl`.
    pub fn parse(&self) -> Result<Defaults, Error> {
        let [min_replicas, ttl] = [&self.min_replicas, &self.ttl].map(|value| Some(value.as_ref()?.as_encoded_bytes()));
        Defaults::parse(min_replicas, ttl)
    }

    /// Returns the restart guard that the program has set as `option`, or else the one that the variable names.
    pub fn choose_restart_guard(&self, option: Option<RestartGuard>) -> Result<Option<RestartGuard>, Error> {
        match option {
            Some(_) => Ok(option),
            None => Defaults::parse_restart_guard(self.restart_guard.as_ref().map(|value| value.as_encoded_bytes())),
        }
    }
}

/// Prints a [`Defaults::warning`] on standard error, once per process. The operator believes that the variable works,
/// and the program may have no log.
pub fn warn_once(library: &str, warning: &str) {
    static WARNED: Once = Once::new();
    WARNED.call_once(|| drop(writeln!(std::io::stderr(), "{library}: {warning}")));
}
