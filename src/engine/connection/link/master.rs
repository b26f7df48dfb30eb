//! A link to one of several masters of a cluster. It passes on what its servers say about hash slots, and
//! `core/router/assignment.rs` decides which master it is for.

use std::sync::Arc;

use super::{Connection, Link};
use crate::core::request::{Cause, Fault, FaultKind, Reply, ServerInfo};
use crate::core::router::{MasterLink, Member, ServerAddress, SlotNotServed, SoughtMaster, Topology};
use crate::core::slot::HashSlot;
use crate::core::time::Now;
use crate::engine::connection::contacts::MasterContact;
use crate::redis::cluster::redirect;
use crate::redis::reply::{self, Incoming};

/// The minimum time between two refreshes of the topology, so that a resharding does not flood a master with them.
const REFRESH_INTERVAL_MS: u64 = 1_000;

/// For this long after an *importer* has answered MOVED for a slot, another such answer counts as an ordinary error. An
/// importer is the importing master, to which ASK points.
const IMPORTER_REFUSAL_MS: u64 = 1_000;

/// The state that a link has only in a cluster.
#[derive(Default)]
pub(super) struct ClusterLink {
    /// The link does not connect until a lock needs it.
    is_dormant: bool,
    /// In a cluster with one master: the replicas of that master. MOVED to any other server shows a second master. `None`
    /// for all other servers.
    replicas: Option<Vec<ServerAddress>>,
    /// The server does not have the slot of the request that it is answering.
    redirect: Option<SlotNotServed>,
    /// That server is an importer.
    is_from_importer: bool,
    /// The answer to the last refresh.
    refreshed: Option<Arc<Topology>>,
    next_refresh_mono_ns: u64,
    /// The slot for which an importer has last answered MOVED, and until when that is remembered.
    importer_refusal: Option<(HashSlot, u64)>,
}

impl ClusterLink {
    /// Returns whether `frame`, an error, is a redirection that the router follows, and then keeps it.
    pub(super) fn note_redirect(&mut self, frame: &[u8], routes_by_slot: bool) -> bool {
        let is_second_master = |redirect: &SlotNotServed| match (&self.replicas, &redirect.moved) {
            (Some(replicas), Some((_, named))) => !replicas.iter().any(|replica| replica.is_named_by(named)),
            _ => false,
        };
        let redirect = redirect::parse(frame).filter(|redirect| routes_by_slot || is_second_master(redirect));
        redirect.map(|redirect| (self.redirect, self.is_from_importer) = (Some(redirect), false)).is_some()
    }

    /// Handles the answer of the server to which ASK has sent a request. If that server refuses the slot, the migration has
    /// just ended or been aborted, so the request begins again. But if only the importer has ended it, the two servers name
    /// each other until an operator steps in. Then the request fails, and the slot's existing keys stay usable.
    pub(super) fn note_importers_answer(&mut self, now: Now, frame: &[u8], mut incoming: Incoming) -> Incoming {
        let Some(redirect @ SlotNotServed { moved: Some((slot, _)), .. }) = redirect::parse(frame) else {
            if let Incoming::Reply(Reply::Refused(fault) | Reply::Unclear(fault)) = &mut incoming {
                redirect::mark_if_migrating(fault);
            }
            return incoming;
        };
        if self.importer_refusal.is_none_or(|(last, until_mono_ns)| last != slot || until_mono_ns <= now.mono_ns) {
            self.importer_refusal = Some((slot, now.mono_after_ms(IMPORTER_REFUSAL_MS)));
            (self.redirect, self.is_from_importer) = (Some(redirect), true);
        }
        let text = format!("the migration of slot {slot} was interrupted; docs/cluster.md says how to finish it");
        Incoming::Reply(Reply::Refused(Fault::new(FaultKind::Refused, text).because(Cause::Moved)))
    }

    /// Keeps the answer to a refresh, unless it is an error or of no use.
    pub(super) fn note_refresh(&mut self, frame: &[u8], master_id: &str) {
        self.refreshed = reply::topology(frame, master_id).filter(|it| it.check_usable().is_ok()).map(Arc::new);
    }

    /// Forgets what the connection that has ended has said.
    pub(super) fn disconnected(&mut self) {
        (self.redirect, self.refreshed) = (None, None);
    }

    /// Keeps a later request from waking a link whose handle is closed.
    pub(super) fn closed(&mut self) {
        self.is_dormant = false;
    }
}

impl MasterLink for Link {
    fn new_sibling(&self) -> Link {
        let mut link = Link::with_dialer(self.dialer.sibling());
        link.cluster.is_dormant = true;
        link
    }

    fn is_dormant(&self) -> bool {
        self.cluster.is_dormant
    }

    fn sought_master(&self) -> &SoughtMaster {
        &self.dialer.sought
    }

    fn set_sought_slot(&mut self, slot: HashSlot) {
        self.dialer.sought.slot = Some(slot);
    }

    fn set_master(&mut self, master: &Member) {
        self.dialer.sought.id.clone_from(&master.id);
        self.dialer.route.cluster.last_address.clone_from(&master.address);
    }

    fn master_address(&self) -> String {
        self.master_contact().map(|contact| contact.address).unwrap_or_default()
    }

    fn has_address(&self, named: &ServerAddress) -> bool {
        let is_dialled_at =
            |own: &ServerAddress| own.port == named.port && self.dialer.route.host_of(own) == named.host;
        self.last_address().is_some_and(|own| own.is_named_by(named) || is_dialled_at(own))
    }

    fn known_topology(&self) -> &Topology {
        &self.dialer.route.cluster.known_topology
    }

    fn set_known_topology(&mut self, topology: Arc<Topology>) {
        self.dialer.route.cluster.known_topology = topology;
    }
}

impl Link {
    /// Lets the link accept a cluster of several masters. Only a handle's only node may.
    pub(in crate::engine) fn accepting_several_masters(mut self) -> Link {
        self.dialer.accepts_several_masters = true;
        self
    }

    pub(super) fn wake(&mut self, now: Now) {
        if std::mem::take(&mut self.cluster.is_dormant) {
            self.dialer.wake(now);
        }
    }

    /// Where the cluster last said that the link's master is.
    pub(crate) fn last_address(&self) -> Option<&ServerAddress> {
        self.dialer.route.cluster.last_address.as_ref()
    }

    /// Tells the link of another master, which it can ask if its own does not answer.
    pub(crate) fn remember_member(&mut self, master: ServerAddress) {
        self.dialer.route.remember_member(master);
    }

    /// How the CLI can connect to a member of the link's cluster.
    pub(crate) fn contact_for(&self, member: &ServerAddress) -> MasterContact {
        self.dialer.contact_for(member)
    }

    pub(crate) fn master_contact(&self) -> Option<MasterContact> {
        self.last_address().map(|address| self.contact_for(address))
    }

    /// Records what a server has said whose cluster has at most one master.
    pub(crate) fn note_single_master(&mut self, topology: &Topology) {
        let myself = topology.masters().find(|master| master.is_myself);
        myself.into_iter().for_each(|myself| self.set_master(myself));
        self.cluster.replicas = myself.map(|_| topology.own_replicas().cloned().collect());
    }

    /// Closes the link and makes it dormant, because its master has no slots.
    pub(crate) fn retire(&mut self, now: Now) {
        self.give_up(now);
        self.dialer.retire(&mut self.registration);
        self.cluster = ClusterLink { is_dormant: true, ..ClusterLink::default() };
    }

    /// What the server of the last handshake has said about its cluster and about itself.
    pub(crate) fn take_topology(&mut self) -> Option<Box<(Arc<Topology>, ServerInfo)>> {
        self.dialer.topology.take()
    }

    /// Whether the user may not run `CLUSTER NODES`, so that the link has asked for `CLUSTER SLOTS`.
    pub(crate) fn uses_cluster_slots(&self) -> bool {
        self.dialer.uses_cluster_slots
    }

    /// Whether the next reply will come from an importer.
    pub(crate) fn is_following_ask(&mut self) -> bool {
        self.connection.as_mut().and_then(Connection::active_redirect).is_some()
    }

    /// Set if the server does not have the slot of the request that it has just answered.
    pub(crate) fn take_redirect(&mut self) -> Option<SlotNotServed> {
        let mut redirect = self.cluster.redirect.take()?;
        if let (Some((_, named)), Some(own)) = (&mut redirect.moved, self.last_address())
            && named.host.is_empty()
        {
            // An empty host stands for the one at which the client has reached this server.
            self.dialer.route.host_of(own).clone_into(&mut named.host);
        }
        // A server never sends the client to itself. So this address leads to another server than the client has assumed,
        // and only a new handshake can find the slot.
        redirect.moved.take_if(|(_, named)| !self.cluster.is_from_importer && self.has_address(named));
        Some(redirect)
    }

    /// Asks the master for the topology, behind the requests in flight, unless it was asked recently and the refresh is
    /// not urgent. Returns whether it did.
    pub(crate) fn refresh(&mut self, now: Now, is_urgent: bool) -> bool {
        let Some(Connection { channel, relogin, second_handshake: None, .. }) = &mut self.connection else {
            return false;
        };
        let is_due = is_urgent || self.cluster.next_refresh_mono_ns <= now.mono_ns;
        let is_asked = is_due && relogin.refresh(self.dialer.uses_cluster_slots, &mut channel.outgoing);
        if is_asked {
            self.cluster.next_refresh_mono_ns = now.mono_after_ms(REFRESH_INTERVAL_MS);
        }
        is_asked
    }

    /// The answer to the refresh, once it has arrived.
    pub(crate) fn take_refresh(&mut self) -> Option<Arc<Topology>> {
        self.cluster.refreshed.take()
    }
}
