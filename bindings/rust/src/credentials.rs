//! Passwords that expire, and the thread that asks the application for new ones.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use crate::engine::{self, Lifetime, Redlock, Secret};
use crate::error::{Error, ErrorKind, Source};
use crate::log::log;
use crate::time::NO_LIMIT;

/// A login for the servers: see [`ClientBuilder::credential_provider`](crate::ClientBuilder::credential_provider). `Debug`
/// does not show the password.
#[derive(Debug, Clone)]
#[must_use]
pub struct Credentials(pub(crate) engine::Credentials);

impl Credentials {
    /// A password or token for the user in the URL or in [`ClientBuilder::username`](crate::ClientBuilder::username).
    /// If you set no expiry and the password is a JWT, the expiry is read from the JWT.
    pub fn new(password: impl Into<String>) -> Credentials {
        let password = Some(Secret::new(password));
        Credentials(engine::Credentials { username: None, password, lifetime: Lifetime::Unknown })
    }

    /// Sets the ACL user.
    pub fn username(mut self, username: impl Into<String>) -> Credentials {
        self.0.username = Some(username.into());
        self
    }

    /// Sets how long the password stays valid, counted from when the client receives it.
    pub fn expires_in(mut self, lifetime: Duration) -> Credentials {
        self.0.lifetime = Lifetime::Remaining(lifetime);
        self
    }

    /// Like [`Credentials::expires_in`] with the time from now until `expiry`.
    pub fn expires_at(self, expiry: SystemTime) -> Credentials {
        self.expires_in(expiry.duration_since(SystemTime::now()).unwrap_or_default())
    }
}

/// The application's credential provider: a function that returns fresh credentials.
#[derive(Clone)]
pub(crate) struct Provider(pub(crate) Arc<dyn Fn() -> Result<Credentials, Source> + Send + Sync>);

impl Provider {
    /// Starts the thread that answers the handle's requests for credentials until the handle is closed.
    pub(crate) fn spawn_thread(self, handle: Redlock, last_error: ProviderError) -> Result<(), Error> {
        let serve = move || {
            while handle.wait_credentials_wanted(NO_LIMIT, None).is_ok() {
                let failed = self.fetch_and_set_credentials(&handle).err();
                last_error.set(failed.clone());
                if let Some(error) = failed {
                    log!(warn, "the credential provider failed: {error}");
                    // This fails only if the handle is closed, and the next wait then ends the loop.
                    drop(handle.fail_credentials(None, &error.to_string()));
                }
            }
        };

        match std::thread::Builder::new().name("redlock-login".to_owned()).spawn(serve) {
            Ok(_) => Ok(()),
            Err(error) => Err(Error::new(ErrorKind::Internal, &format!("cannot start a thread: {error}"))),
        }
    }

    fn fetch_and_set_credentials(&self, handle: &Redlock) -> Result<(), Source> {
        let panicked = |_| Err(Box::<dyn std::error::Error + Send + Sync>::from("it has panicked").into());
        let credentials = catch_unwind(AssertUnwindSafe(&*self.0)).unwrap_or_else(panicked)?;
        match handle.set_credentials(None, &credentials.0).map_err(Error::from_engine) {
            Err(error) if error.kind() == ErrorKind::Invalid => Err(Arc::new(error)),
            _ => Ok(()),
        }
    }
}

impl fmt::Debug for Provider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Provider")
    }
}

/// The error of the credential provider's last call; `None` if that call succeeded.
#[derive(Debug, Clone, Default)]
pub(crate) struct ProviderError(Arc<Mutex<Option<Source>>>);

impl ProviderError {
    pub(crate) fn get(&self) -> Option<Source> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn set(&self, error: Option<Source>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = error;
    }
}
