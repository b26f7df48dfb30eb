//! A release outlasts a restart or a failover. Nothing could repeat it after this process has exited, so the lock would stay
//! held for its whole TTL.

use std::time::{Duration, Instant};

use redlock::core::report::Status;
use redlock::engine::Error;

use crate::exit::{self, Failure};
use crate::session::Session;

/// How long an unconfirmed release is kept up. It counts from a request to stop if there was one, because Docker kills
/// the process ten seconds after that.
const RESTART: Duration = Duration::from_secs(5);
/// The same with `min_replicas`, always counted from the release. It does not apply after a signal has ended the wait for
/// the lock.
const FAILOVER: Duration = Duration::from_secs(15);
/// How long the replicas may take to confirm a successful release before the user is told of the wait.
const UNREMARKABLE: Duration = Duration::from_secs(1);
/// How often to look whether the library has finished a release. No event says so.
const LOOK_INTERVAL: Duration = Duration::from_millis(5);
/// The pause between two attempts to release a lock by its token.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// What [`await_confirmation`] needs to know about the end of a job.
pub struct End {
    /// Too few nodes have confirmed the first attempt to release the lock.
    pub has_failed: bool,
    /// When the first terminating signal other than SIGHUP arrived.
    pub asked_to_stop: Option<Instant>,
}

/// Lets the library repeat the release of a lease, until a signal arrives or the time is up. Returns whether the lock is
/// free, also on the replicas. `say` gets one line if there is a noticeable wait.
pub fn await_confirmation(session: &mut Session, end: &End, say: impl FnOnce(&str)) -> Result<bool, Failure> {
    let begun = Instant::now();
    let until = match session.redlock.needs_replicas {
        _ if !outlasts_outages(session) => return Ok(false),
        true => begun + FAILOVER,
        false => end.asked_to_stop.unwrap_or(begun) + RESTART,
    };
    await_until(session, until, end.has_failed, say)
}

/// Like [`await_confirmation`], with a given deadline.
fn await_until(
    session: &mut Session,
    until: Instant,
    has_failed: bool,
    say: impl FnOnce(&str),
) -> Result<bool, Failure> {
    let begun = Instant::now();
    if until <= begun {
        // No time is left for a restart, but the ordinary close still replaces a broken connection.
        return Ok(session.redlock.close().is_ok());
    }
    let mut say = Some(say);
    loop {
        let (left, now) = (session.redlock.pursue_releases()?, Instant::now());
        if left.unreplicated == 0 {
            return Ok(left.unconfirmed == 0);
        }
        if let Some(say) = say.take_if(|_| now < until && (has_failed || now >= begun + UNREMARKABLE)) {
            let whom = if left.granted > 0 { "nodes" } else { "replicas" };
            say(&format!(
                "waiting up to {:.0} s for the {whom} to confirm the release",
                (until - now).as_secs_f64().ceil()
            ));
        }
        if until <= now || session.sleep(now + LOOK_INTERVAL)?.is_some() {
            // Closing would wait for the release again.
            session.redlock.end();
            return Ok(false);
        }
    }
}

/// Waits for the release of a failed attempt that may have set a key with a minimum hold time. The other machines would
/// take that key for proof that the job has run. Returns at once after any other failure.
pub fn await_failed_attempt(session: &mut Session, name: &str, is_quiet: bool) {
    if !outlasts_outages(session) || !session.redlock.pursue_releases().is_ok_and(|left| left.unreplicated > 0) {
        return;
    }
    let say = |what: &str| {
        if !is_quiet {
            exit::tell(format_args!("{}: {what}", exit::printable(name)));
        }
    };
    let is_free = match session.interrupted {
        Some(asked_to_stop) => await_until(session, asked_to_stop + RESTART, false, say),
        None => await_confirmation(session, &End { has_failed: false, asked_to_stop: None }, say),
    };
    if !is_free.unwrap_or(false) {
        session.redlock.end();
        say("the release of the failed attempt was not confirmed, so the lock may stay taken until its key expires");
    }
}

/// With a node timeout, the user has chosen how long a node may delay the command.
fn outlasts_outages(session: &Session) -> bool {
    session.redlock.needs_replicas || !session.redlock.timeouts().is_exact()
}

/// Whether a release that has failed in this way may succeed after a failover.
pub fn is_unconfirmed(error: &Error) -> bool {
    matches!(error.status, Status::NoQuorum | Status::Unknown)
}

/// Repeats a release by token that has failed with `error`, until a signal arrives or the time is up.
pub fn repeat(session: &mut Session, name: &str, token: &str, mut error: Error) -> Result<(), Failure> {
    let until = Instant::now() + FAILOVER;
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
