//! Logs in again on an open connection, between the requests that are in flight.
//!
//! The AUTH is followed by a HELLO as a marker, because some servers do not answer a refused AUTH. The state machine
//! sees neither command, so their replies are picked out of the stream by position. If the server refuses the AUTH, the
//! connection keeps its previous login (<https://redis.io/docs/latest/commands/auth/>).

use super::{Connection, Link};
use crate::core::request::{Fault, FaultKind};
use crate::core::time::Now;
use crate::engine::connection::credentials::Credentials;
use crate::redis::auth::{self, Auth};
use crate::redis::reply::Incoming;
use crate::redis::secret::Secret;

/// The position of an AUTH among the requests of a connection. There is at most one at a time.
#[derive(Default)]
pub(super) struct Relogin {
    /// The number of requests that were queued on the connection, not counting repeated logins.
    pub(super) asked: u64,
    /// The number of requests that were answered on the connection, not counting repeated logins.
    pub(super) answered: u64,
    /// While an AUTH or the HELLO that follows it is unanswered: the number of requests that were queued before the
    /// AUTH.
    awaited_at: Option<u64>,
    /// The AUTH has been answered, and only the reply to the HELLO that follows it is outstanding.
    has_verdict: bool,
    /// The password of the AUTH, if it is from the password file. New connections use it only once the server has
    /// accepted it, because the file may change before the server does.
    from_file: Option<Secret>,
    /// The connection uses RESP3, so the HELLO that follows an AUTH must ask for RESP3 to keep the protocol.
    is_resp3: bool,
}

impl Relogin {
    pub(super) fn new(is_resp3: bool) -> Relogin {
        Relogin { is_resp3, ..Relogin::default() }
    }

    /// Whether the next reply belongs to the repeated AUTH, or to the HELLO that follows it as a marker.
    #[inline]
    pub(super) fn is_next(&self) -> bool {
        self.awaited_at == Some(self.answered)
    }

    /// Counts a request as answered if `incoming` completes one. Returns `incoming` unchanged.
    pub(super) fn count(&mut self, incoming: Incoming) -> Incoming {
        self.answered += u64::from(matches!(incoming, Incoming::Reply(_) | Incoming::Retry(..)));
        incoming
    }
}

impl Link {
    /// Replaces the credentials, also on the open connection. Returns whether the previous ones were missing or
    /// refused.
    pub(crate) fn set_credentials(&mut self, now: Now, credentials: &Credentials) -> bool {
        let was_failing = self.dialer.renewal.is_failing();
        self.dialer.set_credentials(now, credentials);
        if let Some(connection) = &mut self.connection {
            connection.relogin.from_file = None;
        }
        self.send_new_credentials();
        was_failing
    }

    /// Records that the credential provider has failed. Returns whether the node has no valid login, in which case the
    /// reason becomes part of its error.
    pub(crate) fn provider_failed(&mut self, now: Now, reason: &str) -> bool {
        self.dialer.provider_failed(now, reason);
        let is_failing = self.dialer.renewal.is_failing();
        if is_failing {
            self.dialer.hurry(now);
        }
        is_failing
    }

    /// When this node's next request to the credential provider is due. A time in the past: the request is still
    /// unanswered. `u64::MAX`: never.
    pub(crate) fn wants_credentials_mono_ns(&self) -> u64 {
        self.dialer.renewal.provider.as_ref().map_or(u64::MAX, |provider| provider.due_mono_ns())
    }

    /// When this node's request to the credential provider is due, unless the event loop has already been told about
    /// it.
    pub(crate) fn unannounced_mono_ns(&self) -> Option<u64> {
        self.dialer.renewal.provider.as_ref()?.unannounced_mono_ns()
    }

    /// Returns true once for each request to the credential provider that has become due, so that the event loop is
    /// told once.
    pub(crate) fn announce_request(&mut self, now: Now) -> bool {
        self.dialer.renewal.provider.as_mut().is_some_and(|provider| provider.announce(now))
    }

    /// Logs in again if the password file has changed, because some services close a connection when the token that it
    /// logged in with expires.
    #[inline]
    pub(crate) fn follow_password_file(&mut self, now: Now) {
        if self.dialer.renewal.is_file_check_due(now) {
            self.send_password_in_file();
        }
    }

    #[cold]
    fn send_password_in_file(&mut self) {
        if self.is_free_to_log_in()
            && let Some(password) = self.dialer.renewal.new_password_in_file(&self.dialer.login)
        {
            self.send_auth(Some(password));
        }
    }

    /// Sends credentials that have changed since the connection last logged in.
    pub(super) fn send_new_credentials(&mut self) {
        if self.is_free_to_log_in() && std::mem::take(&mut self.dialer.renewal.is_unsent) {
            self.send_auth(None);
        }
    }

    fn is_free_to_log_in(&self) -> bool {
        self.connection.as_ref().is_some_and(|connection| connection.relogin.awaited_at.is_none())
    }

    fn send_auth(&mut self, from_file: Option<Secret>) {
        let Some(connection) = &mut self.connection else { return };
        let login = &self.dialer.login;
        if let Some(auth) = Auth::new(login.username.as_deref(), from_file.as_ref().or(login.password.as_ref())) {
            auth.encode(&mut connection.channel.outgoing);
            auth::say_marker(connection.relogin.is_resp3, &mut connection.channel.outgoing);
            connection.channel.is_secret = true;
            connection.relogin.awaited_at = Some(connection.relogin.asked);
            connection.relogin.from_file = from_file;
        }
        if let Some(redirect) = &mut connection.redirect {
            redirect.has_old_login = true;
        }
    }

    /// Handles the server's answer to a repeated AUTH, or to the HELLO that follows it as a marker. The text of the
    /// answer is never shown, because it may quote the password.
    pub(super) fn auth_answered(&mut self, now: Now, is_accepted: bool, is_marker: bool) {
        let Some(Connection { channel, relogin, .. }) = &mut self.connection else { return };
        let had_verdict = std::mem::replace(&mut relogin.has_verdict, true);
        if !had_verdict {
            let renewal = &mut self.dialer.renewal;
            match (relogin.from_file.take(), is_accepted) {
                (Some(password), true) => self.dialer.login.password = Some(password),
                (Some(_), false) => renewal.file_is_ahead(now),
                (None, true) => renewal.accepted(),
                (None, false) if renewal.is_unsent => {}
                (None, false) => drop(renewal.refused(now, Fault::new(FaultKind::Permanent, auth::FAILED))),
            }
        }
        if had_verdict || is_marker {
            channel.is_secret = false;
            (relogin.awaited_at, relogin.has_verdict) = (None, false);
            self.send_new_credentials();
        }
    }
}
