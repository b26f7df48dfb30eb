//! Lets a connection attempt continue the TLS connection on which an earlier attempt has timed out.
//!
//! A server pays for a TLS handshake even if the client has left. If the handshakes of many clients together take
//! longer than the connect timeout, and each client starts again, the server never finishes any. So an attempt that
//! times out fails as usual, but its connection is *kept*: it stays open, and keeps its place in the server's queue.
//!
//! Later attempts still ask the Sentinels or the cluster, resolve the host name and take its addresses in turn. Only an
//! attempt that arrives at the address of a kept connection continues it. Nobody polls that connection in between, so
//! it needs no thread or timer. `engine/state/holding.rs` explains why a holder cannot wait for it.

use std::net::SocketAddr;

use super::{Dialer, Dialled, Phase};
use crate::core::time::{NS_PER_MS, Now};
use crate::engine::connection::registration::Registration;
use crate::net::stream::Stream;

/// For how long attempts continue a connection, which may lead nowhere. Each time that one is given up, the next value
/// applies, so that a larger fleet gets through too. The last attempt and its back-off can add three seconds.
const LIFETIMES_MS: [u64; 2] = [7_000, 17_000];

/// The maximum number of kept connections for one node. There is at most one for each address.
const KEPT_MAX: usize = 16;

/// The connections that were kept since the node was last connected.
#[derive(Default)]
pub(super) struct Kept {
    connections: Vec<(Phase, Lifetime)>,
    /// The index in `LIFETIMES_MS` for new connections.
    level: usize,
    /// `Some` if the current attempt continues the connection of an earlier one.
    resumed: Option<Lifetime>,
    /// The current attempt has timed out, and its connection is about to be kept.
    is_keeping: bool,
    /// The current attempt continues a login, so the replies may have waited in the socket for seconds.
    pub(super) has_old_replies: bool,
}

#[derive(Clone, Copy)]
struct Lifetime {
    opened_mono_ns: u64,
    until_mono_ns: u64,
}

impl Kept {
    /// Aborts the kept connections, also for the server if a forked child has duplicates of their descriptors.
    pub(super) fn abandon(&mut self) {
        self.connections.drain(..).for_each(|(mut phase, _)| phase.abandon());
    }

    /// Whether the current attempt continues an earlier connection, and has not timed out.
    pub(super) fn is_resumed(&self) -> bool {
        self.resumed.is_some() && !self.is_keeping
    }

    fn abandon_expired(&mut self, now: Now) {
        for (mut phase, _) in self.connections.extract_if(.., |(_, lifetime)| lifetime.until_mono_ns <= now.mono_ns) {
            phase.abandon();
            self.level = (self.level + 1).min(LIFETIMES_MS.len() - 1);
        }
    }
}

impl Dialer {
    /// Whether an attempt is due that may continue a kept connection.
    pub(in crate::engine) fn may_resume(&self, now: Now) -> bool {
        let is_due = matches!(self.phase, Phase::Resting { until_mono_ns } if until_mono_ns <= now.mono_ns);
        is_due && !self.kept.connections.is_empty()
    }

    /// Gives up all kept connections. An attempt that is continuing one starts again.
    pub(in crate::engine::connection) fn abandon_kept(&mut self, now: Now, registration: &mut Registration) {
        self.kept.abandon();
        if self.kept.is_resumed() {
            self.dial_again(now, registration);
        }
    }

    /// Starts connecting. The stream stops if it arrives at the address of a kept connection.
    pub(super) fn dial(&mut self, now: Now) -> Stream {
        self.kept.abandon_expired(now);
        let addresses = self.kept.connections.iter().filter_map(|(phase, _)| phase.tls_address(&self.endpoint));
        Stream::dial_except(&self.endpoint, addresses.collect())
    }

    /// Decides whether the connection outlives the attempt that is timing out now.
    pub(super) fn timed_out(&mut self) {
        let is_allowed = self.timeouts.keeps_handshakes && self.kept.connections.len() < KEPT_MAX;
        self.kept.is_keeping = is_allowed && self.phase.tls_address(&self.endpoint).is_some();
    }

    /// Keeps or aborts the connection of the attempt that is ending.
    pub(super) fn keep_or_abandon(&mut self) {
        let lifetime = self.lifetime();
        (self.kept.resumed, self.kept.has_old_replies) = (None, false);
        if std::mem::take(&mut self.kept.is_keeping) {
            let phase = self.take_phase();
            self.kept.connections.push((phase, lifetime));
        }
        self.phase.abandon();
    }

    /// Goes on with the kept connection to `address`, within the timeout of the current attempt.
    pub(super) fn resume(&mut self, now: Now, registration: &mut Registration, address: SocketAddr) -> Option<Dialled> {
        let is_wanted = |(phase, _): &(Phase, Lifetime)| phase.tls_address(&self.endpoint) == Some(address);
        let Some(index) = self.kept.connections.iter().position(is_wanted) else {
            return self.replace_connection(now, registration);
        };
        let (mut phase, lifetime) = self.kept.connections.swap_remove(index);
        if let Phase::Greeting { handshake, .. } = &mut phase {
            handshake.frame_has_waited();
            self.kept.has_old_replies = true;
        }
        let begun_mono_ns = self.timeout_start_mono_ns(now);
        if let Phase::Connecting { since_mono_ns, .. } | Phase::Greeting { since_mono_ns, .. } = &mut phase {
            *since_mono_ns = begun_mono_ns;
        }
        registration.withdraw();
        (self.phase, self.kept.resumed) = (phase, Some(lifetime));
        self.connect(now, registration)
    }

    /// Goes on with a new connection, within the timeout of the current attempt.
    pub(super) fn replace_connection(&mut self, now: Now, registration: &mut Registration) -> Option<Dialled> {
        let since_mono_ns = self.timeout_start_mono_ns(now);
        self.hang_up(registration);
        self.phase = Phase::connecting(now, self.dial(now), since_mono_ns, self.connect_timeout_ns);
        self.connect(now, registration)
    }

    /// When the current attempt's connection was opened, on the wait clock.
    pub(super) fn opened_mono_ns(&self) -> u64 {
        self.lifetime().opened_mono_ns
    }

    fn lifetime(&self) -> Lifetime {
        let opened_mono_ns = self.redial.dialled_mono_ns();
        let until_mono_ns = opened_mono_ns.saturating_add(LIFETIMES_MS[self.kept.level] * NS_PER_MS);
        self.kept.resumed.unwrap_or(Lifetime { opened_mono_ns, until_mono_ns })
    }

    /// When the timeout of the current attempt began. One that has run out while no thread polled begins again.
    fn timeout_start_mono_ns(&self, now: Now) -> u64 {
        match self.phase {
            Phase::Connecting { since_mono_ns, .. } | Phase::Greeting { since_mono_ns, .. }
                if !self.is_overdue(now, since_mono_ns) =>
            {
                since_mono_ns
            }
            _ => now.mono_ns,
        }
    }
}
