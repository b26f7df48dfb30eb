//! Applies the environment variables to a handle of the C interface.

use zeroize::Zeroizing;

use super::failure::invalid_argument;
use crate::engine::environment::{self, Variables};
use crate::engine::{Defaults, Error, Options};

/// Returns the URLs of the nodes, which may contain passwords.
pub(super) fn servers() -> Result<Zeroizing<Vec<String>>, Error> {
    environment::servers()?.map(Zeroizing::new).ok_or_else(|| invalid_argument(environment::NO_SERVER))
}

/// Applies `REDLOCK_PASSWORD`, unless the options already have a password or a password file.
pub(super) fn add_password(options: &mut Options) -> Result<(), Error> {
    if options.password.is_none() && options.password_file.is_none() {
        options.password = environment::password()?.filter(|password| !password.expose().is_empty());
    }
    Ok(())
}

/// Applies `REDLOCK_RESTART_GUARD`, unless `has_restart_guard` says that the program has set the option itself.
pub(super) fn add_restart_guard(options: &mut Options, has_restart_guard: bool) -> Result<(), Error> {
    let chosen = Variables::read().choose_restart_guard(has_restart_guard.then_some(options.restart_guard))?;
    options.restart_guard = chosen.unwrap_or(options.restart_guard);
    Ok(())
}

/// Parses `REDLOCK_TTL` and `REDLOCK_MIN_REPLICAS`. The latter is ignored if `has_min_replicas` says that the program
/// has set the option itself.
pub(super) fn defaults(has_min_replicas: bool) -> Result<Defaults, Error> {
    let mut variables = Variables::read();
    if has_min_replicas {
        variables.min_replicas = None;
    }
    let defaults = variables.parse()?;
    if let Some(warning) = &defaults.warning {
        environment::warn_once("redlock", warning);
    }
    Ok(defaults)
}
