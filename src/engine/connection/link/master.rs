//! A link to one of several masters of a cluster. It passes on what its servers say about hash slots, and
//! `engine/state/masters.rs` decides which master it leads to.

use super::{Connection, Link};
use crate::core::request::{Cause, Fault, FaultKind, Reply, RequestKind, ServerInfo};
use crate::core::slot::HashSlot;
use crate::core::time::Now;
use crate::engine::connection::contacts::MasterContact;
use crate::redis::cluster::ServerAddress;
use crate::redis::cluster::layout::{self, Disowned, Layout, Seek, Shard};
use crate::redis::reply::Incoming;

/// The minimum time between two questions for a master's slots, so that a resharding does not flood it with them.
const SURVEY_INTERVAL_MS: u64 = 1_000;

/// For this long after an importer has refused a slot, another such refusal counts as an ordinary error.
const BOUNCE_INTERVAL_MS: u64 = 1_000;

/// What a link knows about its place in a cluster.
#[derive(Default)]
pub(super) struct Membership {
    /// The link does not connect until a lock needs it.
    is_dormant: bool,
    /// In a cluster with one master: the replicas of that master. MOVED to any other server shows a second master. `None`
    /// for all other servers.
    replicas: Option<Vec<ServerAddress>>,
    /// The server does not have the slot of the request that it is answering.
    disowned: Option<Disowned>,
    /// The answer to the last question for the master's slots.
    surveyed: Option<Box<Layout>>,
    next_survey_mono_ns: u64,
    /// The slot that an importer has last refused, and until when that is remembered.
    bounce: Option<(HashSlot, u64)>,
}

impl Membership {
    /// Returns whether `frame`, an error, is a redirection that the router follows, and then keeps it.
    pub(super) fn takes(&mut self, frame: &[u8], is_routed: bool) -> bool {
        let is_second_master = |disowned: &Disowned| match (&self.replicas, &disowned.to) {
            (Some(replicas), Some((_, place))) => !replicas.iter().any(|replica| replica.is_named_by(place)),
            _ => false,
        };
        let disowned = Disowned::of_frame(frame).filter(|disowned| is_routed || is_second_master(disowned));
        disowned.map(|disowned| self.disowned = Some(disowned)).is_some()
    }

    /// Handles the answer of the server to which ASK has sent a request. If that server refuses the slot, the migration has
    /// just ended or been aborted, so the request begins again. But if only the importer has ended it, the two servers name
    /// each other until an operator steps in. Then the request fails, and the slot's existing keys stay usable.
    pub(super) fn note_importers_answer(&mut self, now: Now, frame: &[u8], incoming: &mut Incoming) {
        let Some(disowned @ Disowned { to: Some((slot, _)), .. }) = Disowned::of_frame(frame) else { return };
        let text = format!("the migration of slot {slot} was interrupted; `redis-cli --cluster fix` ends it");
        *incoming = Incoming::Reply(Reply::Refused(Fault::new(FaultKind::Refused, text).because(Cause::Moved)));
        if self.bounce.is_none_or(|(last, until_mono_ns)| last != slot || until_mono_ns <= now.mono_ns) {
            (self.bounce, self.disowned) = (Some((slot, now.mono_after_ms(BOUNCE_INTERVAL_MS))), Some(disowned));
        }
    }

    pub(super) fn note_survey(&mut self, frame: &[u8]) {
        self.surveyed = Layout::of_frame(frame).map(Box::new);
    }

    /// Forgets what the connection that has ended has said.
    pub(super) fn disconnected(&mut self) {
        (self.disowned, self.surveyed) = (None, None);
    }

    pub(super) fn closed(&mut self) {
        self.is_dormant = false;
    }
}

/// Whether a request is repeated on the importer after ASK. The script of a queue is not, because it would drop the waiters
/// whose places have yet to arrive there. It counts as refused, and its waiter keeps the place.
pub(super) fn follows_ask(is_routed: bool, request: Option<RequestKind>) -> bool {
    !(is_routed && matches!(request, Some(RequestKind::Enqueue | RequestKind::Leave)))
}

/// Marks the errors of a routed connection that concern only a migrating slot.
pub(super) fn blame_migration(incoming: &mut Incoming) {
    if let Incoming::Reply(Reply::Refused(fault) | Reply::Unclear(fault)) = incoming {
        layout::blame_migration(fault);
    }
}

impl Link {
    /// Lets the link accept a cluster of several masters. Only a handle's only node may.
    pub(in crate::engine) fn among_masters(mut self) -> Link {
        self.dialer.seek = Some(Seek::default());
        self
    }

    /// Returns a dormant link with the same settings and credentials.
    pub(crate) fn sibling(&self) -> Link {
        let mut link = Link::with_dialer(self.dialer.sibling());
        link.membership.is_dormant = true;
        link
    }

    /// Whether the link does not connect until a lock needs it.
    pub(crate) fn is_dormant(&self) -> bool {
        self.membership.is_dormant
    }

    pub(super) fn wake(&mut self, now: Now) {
        if std::mem::take(&mut self.membership.is_dormant) {
            self.dialer.wake(now);
        }
    }

    /// The id of the link's master in its cluster. Empty if it has none.
    pub(crate) fn master_id(&self) -> &str {
        self.dialer.seek.as_ref().map_or("", |seek| &seek.id)
    }

    /// Whether a redirection to `named` means the link's master.
    pub(crate) fn is_at(&self, named: &ServerAddress) -> bool {
        self.dialer.home().is_some_and(|home| home.is_named_by(named))
    }

    /// Where the cluster last said that the link's master is.
    pub(crate) fn home(&self) -> Option<&ServerAddress> {
        self.dialer.home()
    }

    /// Tells the link of another master, which it can ask if its own does not answer.
    pub(crate) fn hear_of(&mut self, master: ServerAddress) {
        self.dialer.hear_of(master);
    }

    /// Fills in the host of an address that the link's master has named. It leaves out its own.
    pub(crate) fn complete(&self, named: &mut ServerAddress) {
        if let Some(home) = self.dialer.home().filter(|_| named.host.is_empty()) {
            named.host.clone_from(home.name.as_ref().filter(|_| home.host.is_empty()).unwrap_or(&home.host));
        }
    }

    /// The master in `layout` that the link looks for. It may be a replica that has taken over.
    pub(crate) fn sought_in<'a>(&self, layout: &'a Layout) -> Option<&'a Shard> {
        layout.find(self.dialer.seek.as_ref()?)
    }

    /// Makes `shard` the link's master, and returns its address.
    pub(crate) fn lead_to(&mut self, shard: &Shard) -> String {
        self.dialer.seek.get_or_insert_default().id.clone_from(&shard.id);
        self.dialer.set_home(shard.place.clone());
        self.master_address()
    }

    /// The host and port of the link's master. Empty if they are unknown.
    pub(crate) fn master_address(&self) -> String {
        self.dialer.master_contact().map(|contact| contact.address).unwrap_or_default()
    }

    pub(crate) fn master_contact(&self) -> Option<MasterContact> {
        self.dialer.master_contact()
    }

    /// Records what a server has said whose cluster has at most one master.
    pub(crate) fn note_lone_master(&mut self, layout: Layout) {
        self.membership.replicas = None;
        if let Some(shard) = layout.with_id(&layout.own_id) {
            self.lead_to(shard);
            self.membership.replicas = Some(layout.replicas);
        }
    }

    /// Sets the slot by which the link finds its master after a failover.
    pub(crate) fn seek_slot(&mut self, slot: HashSlot) {
        self.dialer.seek.get_or_insert_default().slot = Some(slot);
    }

    /// Closes the link and makes it dormant, because its master has no slots.
    pub(crate) fn retire(&mut self, now: Now) {
        self.give_up(now);
        self.dialer.retire(&mut self.registration);
        self.membership = Membership { is_dormant: true, ..Membership::default() };
    }

    /// What the server of the last handshake has said about its cluster and about itself.
    pub(crate) fn take_layout(&mut self) -> Option<Box<(Layout, ServerInfo)>> {
        self.dialer.layout.take()
    }

    /// Whether the next reply will come from an importer.
    pub(crate) fn is_following_ask(&mut self) -> bool {
        self.connection.as_mut().and_then(Connection::active_redirect).is_some()
    }

    /// Set if the server does not have the slot of the request that it has just answered.
    pub(crate) fn take_disowned(&mut self) -> Option<Disowned> {
        self.membership.disowned.take()
    }

    /// Asks the master for its slots, behind the requests in flight, unless it was asked recently and the question is not
    /// urgent. Returns whether it did.
    pub(crate) fn survey(&mut self, now: Now, is_urgent: bool) -> bool {
        let Some(Connection { channel, relogin, second_handshake: None, .. }) = &mut self.connection else {
            return false;
        };
        let is_due = is_urgent || self.membership.next_survey_mono_ns <= now.mono_ns;
        let is_asked = is_due && relogin.survey(&mut channel.outgoing);
        if is_asked {
            self.membership.next_survey_mono_ns = now.mono_after_ms(SURVEY_INTERVAL_MS);
        }
        is_asked
    }

    /// The answer to that question, once it has arrived.
    pub(crate) fn take_survey(&mut self) -> Option<Box<Layout>> {
        self.membership.surveyed.take()
    }
}
