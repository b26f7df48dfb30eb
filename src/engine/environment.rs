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

/// The environment variables that name the servers, in their order of precedence.
pub const SERVERS: [&str; 2] = ["REDLOCK_SERVERS", "REDIS_URL"];
/// The error message for when no environment variable names a server.
pub const NO_SERVER: &str = "no server is known: set REDLOCK_SERVERS or REDIS_URL";

/// Returns the server URLs from the first environment variable in [`SERVERS`] that lists any. The URLs may contain
/// passwords.
pub fn servers() -> Result<Option<Vec<String>>, Error> {
    for name in SERVERS {
        if let Some(urls) = servers_in(name)?
            && !urls.is_empty()
        {
            return Ok(Some(urls));
        }
    }
    Ok(None)
}

/// Returns the URLs in the environment variable `name`, or `None` if the variable is unset or empty. A value without
/// URLs, such as `""`, gives an empty list.
pub fn servers_in(name: &str) -> Result<Option<Vec<String>>, Error> {
    Ok(read_variable(name)?.map(|list| split_servers(list.expose())))
}

/// Returns `REDLOCK_PASSWORD`, or `None` if it is empty. A value that is only a line break gives an empty password.
pub fn password() -> Result<Option<Secret>, Error> {
    // A value that comes from a file, such as a Kubernetes secret, often ends with a line break.
    Ok(read_variable("REDLOCK_PASSWORD")?.map(|value| value.expose().trim_end_matches(['\r', '\n']).into()))
}

fn read_variable(name: &str) -> Result<Option<Secret>, Error> {
    match env::var(name) {
        Err(VarError::NotUnicode(_)) => Err(Error::plain(Status::Config, format!("{name} is not UTF-8"))),
        value => Ok(value.ok().filter(|value| !value.is_empty()).map(Secret::new)),
    }
}

/// The unparsed values of the environment variables that set defaults. If the program has set an option explicitly,
/// clear the matching field before parsing, so that an invalid value of that variable causes no error.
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
        let min_replicas = self.min_replicas.as_ref().map(|value| value.as_encoded_bytes());
        let ttl = self.ttl.as_ref().map(|value| value.as_encoded_bytes());
        Defaults::parse(min_replicas, ttl)
    }

    /// Returns the restart guard that the program has set as `option`, or else the value of `REDLOCK_RESTART_GUARD`.
    pub fn choose_restart_guard(&self, option: Option<RestartGuard>) -> Result<Option<RestartGuard>, Error> {
        match option {
            Some(_) => Ok(option),
            None => Defaults::parse_restart_guard(self.restart_guard.as_ref().map(|value| value.as_encoded_bytes())),
        }
    }
}

/// Prints a [`Defaults::warning`] on standard error, once per process. The program may have no log, and the operator
/// must still learn that an environment variable is ignored.
pub fn warn_once(library: &str, warning: &str) {
    static WARNED: Once = Once::new();
    WARNED.call_once(|| drop(writeln!(std::io::stderr(), "{library}: {warning}")));
}
