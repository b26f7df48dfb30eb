//! Reads the environment variables that configure a handle.

use std::env::{self, VarError};
use std::io::Write as _;
use std::sync::Once;

use zeroize::Zeroizing;

use super::read::{failure, invalid};
use crate::core::report::Status;
use crate::engine::{Defaults, Error, Options, Secret, split_servers};

/// Returns the URLs of the nodes, which may contain passwords.
pub(super) fn servers() -> Result<Zeroizing<Vec<String>>, Error> {
    for name in ["REDLOCK_SERVERS", "REDIS_URL"] {
        let urls = Zeroizing::new(split_servers(&variable(name)?));
        if !urls.is_empty() {
            return Ok(urls);
        }
    }
    Err(invalid("no server is known: set REDLOCK_SERVERS or REDIS_URL"))
}

/// Sets the password of options that have neither a password nor a file with one.
pub(super) fn add_password(options: &mut Options) -> Result<(), Error> {
    if options.password.is_none() && options.password_file.is_none() {
        let value = variable("REDLOCK_PASSWORD")?;
        // Files that become variables, such as the secrets of Kubernetes, often end with a line break.
        let password = value.trim_end_matches(['\r', '\n']);
        options.password = (!password.is_empty()).then(|| Secret::new(password.to_owned()));
    }
    Ok(())
}

/// Parses the defaults. `has_min_replicas`: that option is set, so its variable must not even cause an error.
pub(super) fn defaults(has_min_replicas: bool) -> Result<Defaults, Error> {
    let bytes = |name| env::var_os(name).map(|value| value.into_encoded_bytes());
    let min_replicas = bytes(Defaults::MIN_REPLICAS).filter(|_| !has_min_replicas);
    let defaults = Defaults::parse(min_replicas.as_deref(), bytes(Defaults::TTL).as_deref())?;
    if let Some(warning) = &defaults.warning {
        // The operator believes that the variable works, and a short program fetches no reports.
        static WARNED: Once = Once::new();
        WARNED.call_once(|| drop(writeln!(std::io::stderr(), "redlock: {warning}")));
    }
    Ok(defaults)
}

/// A variable that is not set is empty.
fn variable(name: &str) -> Result<Zeroizing<String>, Error> {
    match env::var(name) {
        Err(VarError::NotUnicode(_)) => Err(failure(Status::Config, &format!("{name} is not UTF-8"))),
        value => Ok(Zeroizing::new(value.unwrap_or_default())),
    }
}
