//! Requests for a slot that is being moved to another server of the cluster.
//!
//! During the migration, which never ends if it was interrupted, the old server answers ASK for keys that it does not
//! have. The command is then repeated on the new server, after ASKING
//! (<https://redis.io/docs/latest/operate/oss_and_stack/reference/cluster-spec/>, "ASK redirection"). Until the new
//! server has answered, further replies of the old server are held back, so that requests are answered in order and a
//! release follows its SET on either server.
//!
//! `WAIT` covers only the writes of its own connection. If commands were redirected since the last `WAIT`, the next
//! `WAIT` is repeated on the new server too, and the smaller number of replicas counts.

use super::super::channel::Channel;
use super::super::dialer::{Dialer, Dialled};
use super::super::registration::Registration;
use crate::core::request::{Fault, FaultKind, Reply, ServerInfo};
use crate::core::time::Now;
use crate::net::Fd;
use crate::net::sys::Interest;
use crate::redis::cluster::ServerAddress;
use crate::redis::frame;
use crate::redis::handshake::Identity;
use crate::redis::pack::pack;
use crate::redis::reply::{Incoming, farewell};

/// The state for following ASK redirections: the commands in flight on the old server, and the connection to the server
/// that takes over the slot.
#[derive(Default)]
pub(super) struct AskRedirect {
    /// The commands that the old server has not answered yet, as they were sent.
    sent: Vec<u8>,
    answered: usize,
    /// The command that is being repeated on the new server.
    command: Vec<u8>,
    stage: Stage,
    other: Option<Other>,
    /// The result of the handshake with the server that is importing the slot, kept until it is passed to the restart
    /// guard.
    pub(super) met: Option<ServerInfo>,
    unconfirmed: Unconfirmed,
    /// While `WAIT` is repeated: how many replicas of the old server have confirmed.
    old_replicas: Option<u64>,
    /// Unread data from the old server may remain in the TLS session's buffer, where polling does not detect it.
    pub(super) has_more: bool,
    /// The credentials have changed since the connection to the new server was prepared.
    pub(super) has_old_login: bool,
}

#[derive(Default, Clone, PartialEq, Eq)]
enum Stage {
    /// No command is being repeated.
    #[default]
    Idle,
    /// The redirected command waits for the connection to the new server.
    Connecting,
    /// ASKING and the redirected command have been sent, and the reply to ASKING has not arrived yet.
    Asking,
    Awaited,
    /// The command cannot be sent, because no connection to the new server could be made.
    Failed(Fault),
}

/// Whether commands were redirected since the last `WAIT`, and whether their replication can still be confirmed.
#[derive(Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Unconfirmed {
    #[default]
    None,
    /// All redirected commands were sent on the current connection to the new server, where a `WAIT` can confirm them.
    Reachable,
    /// Some redirected commands were sent on a connection that has ended, so that nothing can confirm them.
    Lost,
}

/// The connection to the server that takes over the slot.
struct Other {
    place: ServerAddress,
    dialer: Dialer,
    /// The established connection; `None` while the dialer makes one.
    channel: Option<Channel>,
    identity: Option<Identity>,
    /// A read error during the login, which is kept until the handshake continues.
    fault: Option<Fault>,
}

impl AskRedirect {
    /// Whether a command is being repeated.
    pub(super) fn is_active(&self) -> bool {
        self.stage != Stage::Idle
    }

    /// Records commands that were sent to the old server, so that they can be repeated.
    pub(super) fn note(&mut self, commands: &[u8]) {
        self.sent.extend_from_slice(commands);
    }

    /// Removes and returns the oldest command, which the old server has answered.
    pub(super) fn answered(&mut self) -> Result<&[u8], Fault> {
        if self.answered > self.sent.len() / 2 {
            self.sent.drain(..std::mem::take(&mut self.answered));
        }
        let begin = self.answered;
        self.answered += frame::cut(&self.sent[begin..])?.unwrap_or(0);
        Ok(&self.sent[begin..self.answered])
    }

    /// The address of the new server, if it has executed redirected commands since the last `WAIT`.
    pub(super) fn unconfirmed_place(&self) -> Option<ServerAddress> {
        self.other.as_ref().filter(|_| self.unconfirmed != Unconfirmed::None).map(|other| other.place.clone())
    }

    /// Records that the next command to repeat is `WAIT`, and how many replicas of the old server have confirmed it.
    pub(super) fn confirms_beside(&mut self, old_replicas: u64) {
        self.old_replicas = Some(old_replicas);
    }

    /// Starts to repeat the oldest command at `place`, after the old server has answered it with ASK. `dial` creates
    /// the dialer for the new server.
    pub(super) fn begin(
        &mut self,
        now: Now,
        registration: &mut Registration,
        place: ServerAddress,
        dial: impl FnOnce(&ServerAddress) -> Dialer,
    ) -> Result<(), Fault> {
        self.command = self.answered()?.to_vec();
        // The old server's descriptor is not watched while the command is repeated.
        registration.withdraw();
        if std::mem::take(&mut self.has_old_login) {
            self.other = None;
        }
        match &mut self.other {
            Some(other) if other.place == place => {
                // The server may have closed the connection while it was idle. A read detects that.
                if other.channel.as_mut().is_some_and(|channel| channel.receive().is_err()) {
                    other.channel = None;
                    other.dialer.lost(now, None);
                }
                other.dialer.hurry(now);
            }
            other => {
                let dialer = dial(&place);
                *other = Some(Other { place, dialer, channel: None, identity: None, fault: None });
            }
        }
        if self.unconfirmed != Unconfirmed::None && self.other.as_ref().is_some_and(|other| other.channel.is_none()) {
            self.unconfirmed = Unconfirmed::Lost;
        }
        self.stage = Stage::Connecting;
        self.advance(now, registration)
    }

    /// Continues to connect to the new server, or sends it the redirected command, as far as possible without blocking.
    pub(super) fn advance(&mut self, now: Now, registration: &mut Registration) -> Result<(), Fault> {
        let Some(Other { dialer, channel, .. }) = &mut self.other else { return Ok(()) };
        if let Some(channel) = channel {
            if self.stage == Stage::Connecting {
                pack(&[b"ASKING"], &mut channel.outgoing);
                channel.outgoing.append(&mut self.command);
                self.stage = Stage::Asking;
            }
            let (has_changed, driven) = channel.drive();
            driven?;
            if channel.flush()? || has_changed {
                registration.interest_changed();
            }
            return Ok(());
        }
        while let Some(dialled) = dialer.advance(now, registration) {
            if let Dialled::Failed(fault) = dialled {
                self.stage = Stage::Failed(fault);
                break;
            }
        }
        Ok(())
    }

    /// Reads received data once. Returns true if there may be more.
    pub(super) fn receive(&mut self) -> Result<bool, Fault> {
        let more = match &mut self.other {
            Some(Other { channel: Some(channel), .. }) => channel.receive()?,
            Some(Other { dialer, fault, .. }) => dialer.receive().unwrap_or_else(|found| {
                *fault = Some(found);
                false
            }),
            None => false,
        };
        Ok(more || self.has_more)
    }

    /// Ends a login that takes too long.
    pub(super) fn limit_login(&mut self, now: Now, registration: &mut Registration) {
        if let Some(Other { dialer, channel: None, .. }) = &mut self.other
            && let Some(Dialled::Failed(fault)) = dialer.limit_login(now, registration)
        {
            self.stage = Stage::Failed(fault);
        }
    }

    /// Returns the answer to the repeated command once it has arrived. That ends the redirection, and the old server's
    /// replies are processed again.
    pub(super) fn answer(
        &mut self,
        now: Now,
        registration: &mut Registration,
        interpret: impl FnOnce(&[u8]) -> Result<Incoming, Fault>,
    ) -> Result<Option<Incoming>, Fault> {
        self.log_in(now, registration)?;
        if let Stage::Failed(fault) = &self.stage {
            // The command was never sent, so the failure is definite.
            let answer = Incoming::Reply(Reply::Refused(fault.clone()));
            return Ok(Some(self.end(registration, answer)));
        }
        let Some(Other { channel: Some(channel), .. }) = &mut self.other else { return Ok(None) };
        while let Some(length) = channel.next_frame()? {
            let frame = &channel.received()[..length];
            let is_push = frame.starts_with(b">");
            if is_push || self.stage == Stage::Asking {
                self.stage = if is_push { self.stage.clone() } else { Stage::Awaited };
                channel.consume(length);
                continue;
            }
            if let Some((fault, _)) = farewell(frame, false, true) {
                // The migration has ended, or the slot is going to yet another server; reconnecting finds out which.
                // The fault is `Unreachable`, not a definite refusal as after MOVED from the old server, because the
                // old server may have executed the requests that followed the redirected one.
                return Err(Fault::new(FaultKind::Unreachable, fault.text));
            }
            let answer = interpret(frame)?;
            channel.consume(length);
            self.unconfirmed = self.unconfirmed.max(Unconfirmed::Reachable);
            return Ok(Some(self.end(registration, answer)));
        }
        Ok(None)
    }

    fn log_in(&mut self, now: Now, registration: &mut Registration) -> Result<(), Fault> {
        let Some(Other { dialer, channel: channel @ None, identity, fault, .. }) = &mut self.other else {
            return Ok(());
        };
        let made = match fault.take() {
            Some(fault) => Err(fault),
            None => dialer.continue_handshake(now, registration),
        };
        match made {
            Ok(None) => {}
            Ok(Some(made)) => (*channel, *identity, self.met) = (Some(made.channel), made.identity, Some(made.info)),
            Err(fault) => {
                if let Some(Dialled::Failed(fault)) = dialer.fail(now, registration, fault) {
                    self.stage = Stage::Failed(fault);
                }
            }
        }
        self.advance(now, registration)
    }

    fn end(&mut self, registration: &mut Registration, answer: Incoming) -> Incoming {
        self.stage = Stage::Idle;
        registration.withdraw();
        let Some(old_replicas) = self.old_replicas.take() else { return answer };
        match (std::mem::take(&mut self.unconfirmed), answer) {
            (Unconfirmed::Lost, _) => Incoming::Reply(Reply::Count(0)),
            (_, Incoming::Reply(Reply::Count(replicas))) => Incoming::Reply(Reply::Count(replicas.min(old_replicas))),
            (_, answer) => answer,
        }
    }

    /// The descriptor and the events to poll for.
    pub(super) fn interest(&self) -> Option<(Fd, Interest)> {
        match self.other.as_ref()? {
            Other { channel: Some(channel), .. } => channel.interest(),
            Other { dialer, .. } => dialer.interest(),
        }
    }

    /// When the next step is due although no descriptor is ready.
    pub(super) fn deadline_mono_ns(&self) -> Option<u64> {
        match (&self.stage, &self.other) {
            (Stage::Failed(_), _) => Some(0),
            (Stage::Connecting, Some(Other { dialer, channel: None, .. })) => dialer.deadline_mono_ns(),
            _ => None,
        }
    }

    /// Closes the connection to the new server. Returns the connection's identity for `CLIENT KILL`, because the server
    /// may not notice the close.
    pub(super) fn abandon(&mut self) -> Option<Identity> {
        let Some(Other { channel: Some(channel), identity, .. }) = &mut self.other else { return None };
        channel.abandon();
        identity.take()
    }
}
