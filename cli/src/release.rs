//! With `min_replicas`, a release outlasts a failover. Nothing could repeat it after this process has exited, so the lock
//! would stay held on the new master for its whole TTL.

use std::time::{Duration, Instant};

use redlock::core::report::Status;
use redlock::engine::Error;

use crate::exit::{self, Failure};
use crate::session::Session;

/// How long an unconfirmed release is kept up.
const PATIENCE: Duration = Duration::from_secs(15);
/// How often to look whether the library has finished a release. No event says so.
const LOOK_INTERVAL: Duration = Duration::from_millis(5);
/// The pause between two attempts to release a lock by its token.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Lets the library repeat the release of a lease, until a signal arrives or the time is up. Returns whether the nodes
/// and their replicas have confirmed it. Without `min_replicas`, it returns false at once.
pub fn await_confirmation(session: &mut Session) -> Result<bool, Failure> {
    if !session.redlock.needs_replicas {
        return Ok(false);
    }
    let until = Instant::now() + PATIENCE;
    while session.redlock.has_unfinished_work()? {
        if until <= Instant::now() || session.sleep(Instant::now() + LOOK_INTERVAL)?.is_some() {
            // Closing would wait for the release again.
            session.redlock.end();
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether a release that has failed in this way may succeed after a failover.
pub fn is_unconfirmed(error: &Error) -> bool {
    matches!(error.status, Status::NoQuorum | Status::Unknown)
}

/// Repeats a release by token that has failed with `error`, until a signal arrives or the time is up.
pub fn repeat(session: &mut Session, name: &str, token: &str, mut error: Error) -> Result<(), Failure> {
    let until = Instant::now() + PATIENCE;
    while is_unconfirmed(&error) && Instant::now() < until && session.sleep(Instant::now() + RETRY_INTERVAL)?.is_none()
    {
        error = match session.redlock.unlock_token(name.as_bytes(), token.as_bytes()) {
            Ok(()) => return Ok(()),
            Err(error) if error.status == Status::Lost => {
                let name = exit::printable(name);
                exit::tell(format_args!(
                    "{name}: an unconfirmed attempt has released the lock, or it had already ended"
                ));
                return Ok(());
            }
            Err(error) => error,
        };
    }
    session.redlock.end();
    Err(error.into())
}
