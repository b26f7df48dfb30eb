//! Applies the environment variables to a handle of the C interface.

use std::sync::atomic::{AtomicBool, Ordering};

use zeroize::Zeroizing;

use super::failure::invalid_argument;
use crate::engine::{Defaults, Error, Options, Redlock, RestartGuard, environment};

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

/// Applies `REDLOCK_MIN_REPLICAS` and `REDLOCK_RESTART_GUARD`, unless their options are set. `has_restart_guard` says
/// that the program has chosen the restart guard, which may be the default one.
pub(super) fn add_defaults(options: &mut Options, has_restart_guard: bool) -> Result<(), Error> {
    let is_chosen = has_restart_guard || options.restart_guard != RestartGuard::default();
    options.restart_guard = environment::restart_guard(is_chosen.then_some(options.restart_guard))?.unwrap_or_default();
    options.min_replicas = environment::min_replicas(options.min_replicas)?;
    Ok(())
}

/// `REDLOCK_TTL` as it was when a handle was created. Only a lock that needs the value causes its error or its warning,
/// because the packages and many programs give every lock a TTL of their own.
pub(super) struct DefaultTtl {
    parsed: Result<Defaults, Error>,
    has_warned: AtomicBool,
}

impl DefaultTtl {
    pub(super) fn read() -> DefaultTtl {
        DefaultTtl { parsed: environment::ttl(), has_warned: AtomicBool::new(false) }
    }

    /// Fails if the variable has a wrong value.
    pub(super) fn check(&self) -> Result<&Defaults, Error> {
        self.parsed.as_ref().map_err(Error::clone)
    }

    /// Returns the variable's TTL, or else `usual_ms`. The first call reports a value without a unit to the log of
    /// `engine`.
    pub(super) fn ms_or(&self, usual_ms: u64, engine: &Redlock) -> Result<u64, Error> {
        let defaults = self.check()?;
        if let Some(warning) = &defaults.warning
            && !self.has_warned.swap(true, Ordering::Relaxed)
        {
            engine.report_setup(warning.clone());
        }
        Ok(defaults.ttl_ms.unwrap_or(usual_ms))
    }
}
