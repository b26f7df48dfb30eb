//! Listens to one Sentinel while the client is connected to the master.
//!
//! After a planned failover, the old master grants locks for ten more seconds, and nothing on its connection says that
//! it was replaced. The subscription is only a hint to ask the Sentinels again. So a failed subscription is never
//! reported, and is no reason to disconnect from the master, which may be the only server that is still reachable.
//!
//! The subscription's socket is not in the poll set, which has one descriptor for each node. The client reads it before
//! each call, and at intervals while it holds or awaits a lock. For an idle client, the messages wait in the socket.

use std::mem;

use super::channel::Channel;
use super::route::{Answer, Failover, SentinelDiscovery};
use crate::core::request::{Fault, FaultKind};
use crate::core::time::{NS_PER_MS, Now};
use crate::net::stream::{Progress, Stream};
use crate::redis::auth::Auth;
use crate::redis::handshake::Login;
use crate::redis::sentinel::{self, Message};

/// The minimum time between two reads of the subscription's socket.
const POLL_INTERVAL_NS: u64 = 5 * NS_PER_MS;
/// How often a client that holds or awaits a lock wakes up to read the subscription.
const WAKE_INTERVAL_NS: u64 = 250 * NS_PER_MS;

/// The back-off between connections to Sentinels doubles from this minimum up to `PAUSE_MAX_MS`. The back-off is also
/// the timeout for subscribing.
const PAUSE_MIN_MS: u64 = 2_000;
const PAUSE_MAX_MS: u64 = 32_000;
/// The back-off after a forbidden command. It is long, because each refusal adds an entry to the Sentinel's ACL LOG.
const FORBIDDEN_PAUSE_MS: u64 = 3_600_000;

/// The most reads in one poll, so that a flood of messages does not hold up the calls.
const READS_PER_POLL: usize = 16;

/// The subscription of one node. All times are on the wait clock.
#[derive(Default)]
pub(super) struct Subscription {
    stage: Stage,
    /// The index of the Sentinel that was used last.
    sentinel: usize,
    polled_mono_ns: u64,
    next_dial_mono_ns: u64,
    forbidden_until_mono_ns: u64,
    pause_ms: u64,
}

#[derive(Default)]
enum Stage {
    /// The subscription is inactive, because the client is not connected to a master.
    #[default]
    Off,
    /// A Sentinel has named the master on this connection, but the master has not been reached yet.
    Prepared(Channel),
    /// Backing off before the next connection to a Sentinel.
    Resting,
    Connecting(Stream),
    /// The connection is open, and `SUBSCRIBE` has been queued or sent.
    Open(Listener),
}

impl Subscription {
    /// Records the index of the Sentinel that has named the master. `channel` is the connection to that Sentinel, or
    /// `None` if the dialer keeps the connection.
    pub(super) fn set_sentinel(&mut self, sentinel: usize, channel: Option<Channel>) {
        self.sentinel = sentinel;
        self.abort_and_enter(channel.map_or(Stage::Off, Stage::Prepared));
    }

    /// Begins to listen for failovers. `kept` is the connection to the Sentinel that named the master, if the dialer
    /// has kept it.
    pub(super) fn begin(&mut self, now: Now, sentinels: &SentinelDiscovery, kept: Option<Channel>) {
        let channel = match mem::replace(&mut self.stage, Stage::Resting) {
            Stage::Prepared(channel) => Some(channel),
            _ => kept,
        };
        self.polled_mono_ns = now.mono_ns;
        self.pause_ms = 0;
        self.next_dial_mono_ns = self.forbidden_until_mono_ns;

        let Some(mut channel) = channel else { return };
        if now.mono_ns < self.forbidden_until_mono_ns {
            return channel.abandon();
        }
        self.next_dial_mono_ns = now.mono_after_ms(PAUSE_MIN_MS);
        self.stage = Stage::Open(Listener { has_named_master: true, ..Listener::subscribe(channel, &sentinels.login) });
    }

    /// Stops listening until [`Subscription::begin`] is called again.
    pub(super) fn end(&mut self) {
        self.abort_and_enter(Stage::Off);
    }

    /// Aborts the connection, and enters the `next` stage. The Sentinel sees the close even if a forked child shares
    /// the descriptor.
    fn abort_and_enter(&mut self, next: Stage) {
        match mem::replace(&mut self.stage, next) {
            Stage::Off | Stage::Resting => {}
            Stage::Connecting(mut stream) => stream.abandon(),
            Stage::Prepared(mut channel) | Stage::Open(Listener { mut channel, .. }) => channel.abandon(),
        }
    }

    /// When a client that is not idle must call [`Subscription::poll`].
    pub(super) fn wake_mono_ns(&self) -> Option<u64> {
        let regular_mono_ns = self.polled_mono_ns.saturating_add(WAKE_INTERVAL_NS);
        match self.stage {
            Stage::Off | Stage::Prepared(_) => None,
            Stage::Resting => Some(regular_mono_ns.max(self.next_dial_mono_ns)),
            Stage::Connecting(_) | Stage::Open(_) => Some(regular_mono_ns),
        }
    }

    /// Reads announcements and reconnects without blocking, at most once per `POLL_INTERVAL_NS`. Returns whether the
    /// master was replaced.
    pub(super) fn poll(&mut self, now: Now, sentinels: &mut SentinelDiscovery) -> bool {
        if now.mono_ns < self.polled_mono_ns.saturating_add(POLL_INTERVAL_NS) {
            return false;
        }
        self.polled_mono_ns = now.mono_ns;

        if self.read(now, sentinels) {
            return true;
        }
        self.continue_connecting(now, &sentinels.login);

        let lacks_subscription = match &self.stage {
            Stage::Off | Stage::Prepared(_) => false,
            Stage::Resting | Stage::Connecting(_) => true,
            Stage::Open(listener) => !listener.is_subscribed,
        };
        if lacks_subscription && now.mono_ns >= self.next_dial_mono_ns {
            self.dial_next(now, sentinels);
        }
        false
    }

    /// Reads the pending messages. If one announces a failover, records it in `sentinels`, stops listening and returns
    /// true.
    pub(super) fn read(&mut self, now: Now, sentinels: &mut SentinelDiscovery) -> bool {
        let Stage::Open(listener) = &mut self.stage else { return false };
        let Some(chosen) = sentinels.preferred_answer() else { return false };
        let result = listener.read(&sentinels.login, chosen);

        if listener.is_forbidden {
            self.forbidden_until_mono_ns = now.mono_after_ms(FORBIDDEN_PAUSE_MS);
            self.next_dial_mono_ns = self.forbidden_until_mono_ns;
        }
        if let Some(failover) = listener.failover.take() {
            sentinels.record_failover(failover, self.sentinel);
            self.end();
            return true;
        }
        if result.is_err() {
            self.abort_and_enter(Stage::Resting);
        }
        false
    }

    /// Connects to the next Sentinel in the URL. If the URL has only one host, its next IP address is used.
    fn dial_next(&mut self, now: Now, sentinels: &SentinelDiscovery) {
        let has_lasted = now.mono_ns.saturating_sub(self.next_dial_mono_ns) > PAUSE_MAX_MS * NS_PER_MS;
        self.pause_ms = if has_lasted { PAUSE_MIN_MS } else { (2 * self.pause_ms).clamp(PAUSE_MIN_MS, PAUSE_MAX_MS) };
        self.next_dial_mono_ns = now.mono_after_ms(self.pause_ms);

        let seeds = sentinels.seeds();
        seeds[self.sentinel].endpoint.rotate_to_next_address();
        self.sentinel = (self.sentinel + 1) % seeds.len();
        self.abort_and_enter(Stage::Connecting(Stream::dial(&seeds[self.sentinel].endpoint)));
        self.continue_connecting(now, &sentinels.login);
    }

    fn continue_connecting(&mut self, now: Now, login: &Login) {
        let Stage::Connecting(stream) = &mut self.stage else { return };
        let before = (stream.interest(), stream.tls_bytes_received());
        match stream.drive() {
            Err(_) => return self.abort_and_enter(Stage::Resting),
            Ok(Progress::Pending) if before == (stream.interest(), stream.tls_bytes_received()) => return,
            Ok(Progress::Pending) => {}
            Ok(Progress::Open) => self.log_in_and_subscribe(login),
        }

        // Progress restarts the timeout. Otherwise, a client that rarely polls could never finish connecting in time.
        self.next_dial_mono_ns = now.mono_after_ms(self.pause_ms);
    }

    fn log_in_and_subscribe(&mut self, login: &Login) {
        let Stage::Connecting(mut stream) = mem::take(&mut self.stage) else { return };
        stream.close_retired();

        let mut channel = Channel::new(stream);
        channel.is_secret = true;
        if let Some(auth) = Auth::new(login.username.as_deref(), login.password.as_ref()) {
            auth.encode(&mut channel.outgoing);
            // Flush now, so that the password is wiped before the buffer is reallocated. The next read detects a failed
            // write.
            let _ = channel.flush();
        }
        self.stage = Stage::Open(Listener::subscribe(channel, login));
    }
}

/// An open connection to a Sentinel, and what the Sentinel has reported on it so far.
struct Listener {
    channel: Channel,
    /// The Sentinel has named the client's master on this connection, before the subscription.
    has_named_master: bool,
    is_subscribed: bool,
    is_forbidden: bool,
    failover: Option<Failover>,
}

impl Listener {
    fn subscribe(mut channel: Channel, login: &Login) -> Listener {
        sentinel::subscribe(master_name(login), &mut channel.outgoing);
        // A write error can be ignored, because the next read detects the broken connection.
        let _ = channel.flush();
        Listener { channel, has_named_master: false, is_subscribed: false, is_forbidden: false, failover: None }
    }

    /// Processes the pending messages. `chosen` names the client's current master. Fails if the subscription is broken
    /// or useless.
    fn read(&mut self, login: &Login, chosen: &Answer) -> Result<(), Fault> {
        if !self.channel.is_write_unblocked() {
            let (_, driven) = self.channel.flush_tls();
            driven?;
            self.channel.flush()?;
        }

        for _ in 0..READS_PER_POLL {
            let has_more = self.channel.receive()?;
            while let Some(length) = self.channel.next_frame()? {
                let message =
                    self.channel.consume_frame_with(length, |frame, _| Message::parse(frame, master_name(login)));
                self.handle_message(message, chosen)?;
            }
            if !has_more {
                break;
            }
        }
        Ok(())
    }

    fn handle_message(&mut self, message: Message, chosen: &Answer) -> Result<(), Fault> {
        // Several failovers may have queued up while the client was idle, so compare with the last promoted master.
        let master = match &self.failover {
            Some(Failover::To(promoted)) => promoted,
            Some(Failover::Missed) | None => &chosen.master,
        };

        match message {
            Message::Subscribed => self.is_subscribed = true,
            Message::Promotion { old, new } if old == *master => self.failover = Some(Failover::To(new)),
            Message::Description(told) if chosen.is_outdated_by(&told) && told.is_of(&chosen.master) => {
                self.failover = Some(Failover::Missed);
            }
            // A Sentinel that has never named the client's master may belong to another set, whose epochs prove nothing.
            Message::Description(told) if chosen.is_outdated_by(&told) && self.has_named_master => {
                self.failover = told.address.map(Failover::To);
            }
            Message::Description(told) if !told.is_of(master) && !told.is_failing_over => {
                return Err(Fault::new(FaultKind::Refused, "the Sentinel watches another server"));
            }
            Message::Forbidden | Message::Failure => {
                self.is_forbidden = message == Message::Forbidden;
                return Err(Fault::new(FaultKind::Refused, "the Sentinel refuses the subscription"));
            }
            Message::Promotion { .. } | Message::Description(_) | Message::Other => {}
        }
        Ok(())
    }
}

fn master_name(login: &Login) -> &str {
    login.master.as_deref().unwrap_or_default()
}
