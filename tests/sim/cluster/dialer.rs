//! How a link finds its master. Like the engine's dialer, it tries the master's last address, then the URL, and then the
//! members that it remembers. A member that is not the master sends it on.
//!
//! The URL has a host name that always leads to the first master, also after a failover.

use std::sync::Arc;

use redlock::core::config::CONNECT_TIMEOUT_MS;
use redlock::core::event::MachineEvent;
use redlock::core::request::{Fault, FaultKind, Lineage, ServerInfo};
use redlock::core::router::{AddressSource, LinkId, LinkStep, MasterLink as _, Topology};
use redlock::core::time::NS_PER_MS;

use super::client::{Link, Phase};
use super::masters::{Conn, Item};
use super::members::{Member, member_at};
use super::{UPTIME_NS, World};
use crate::world::tell;

/// If a schedule has more connections than this, a client makes them in a loop.
const CONNECTIONS_MAX: usize = 1_000;

/// The engine's limits: how often a link is sent on in a row, and how many remembered members it asks after the URL.
const HOPS_MAX: u32 = 4;
const MEMBERS_ASKED_MAX: usize = 4;

/// Where the next connection of a link goes.
#[derive(Debug, Clone, Default)]
pub struct Route {
    /// The address that is dialled next, instead of the URL or a remembered member.
    next: Option<(Member, AddressSource)>,
    hops: u32,
    members: Vec<Member>,
    /// How many addresses have failed in this pass, which begins with the URL.
    failed: usize,
}

impl Route {
    pub fn sibling(&self) -> Route {
        Route { members: self.members.clone(), ..Route::default() }
    }

    fn depart(&mut self, url: Member) -> (Member, AddressSource) {
        self.next.take().unwrap_or_else(|| {
            self.hops = 0;
            match self.failed.checked_sub(1) {
                None => (url, AddressSource::Url),
                Some(asked) => (self.members[asked], AddressSource::RememberedMember),
            }
        })
    }

    /// Returns whether another address is tried at once, after a failure at one from `source`.
    fn tries_another(&mut self, source: AddressSource) -> bool {
        let is_in_pass = matches!(source, AddressSource::Url | AddressSource::RememberedMember);
        if is_in_pass && self.failed < self.members.len().min(MEMBERS_ASKED_MAX) {
            self.failed += 1;
            return true;
        }
        if std::mem::take(&mut self.failed) > 0 {
            self.members.rotate_left(1);
        }
        source == AddressSource::RememberedMaster
    }

    fn remember(&mut self, topology: &Topology) {
        let master_id = topology.myself().map(|myself| &myself.master_id);
        let others = topology.members().iter().filter(|member| Some(&member.master_id) != master_id);
        self.members =
            topology.own_shard().chain(others).filter_map(|member| member_at(member.address.as_ref()?)).collect();
        self.failed = 0;
    }
}

impl Link {
    fn try_last_address(&mut self) {
        self.route.next = self.last_address.map(|address| (address, AddressSource::RememberedMaster));
        self.route.hops = 1;
    }
}

impl World {
    /// The router needs the link's connection.
    pub(super) fn hurry(&mut self, client: usize, link: LinkId) {
        let (now, of) = (self.clocks(), &mut self.clients[client]);
        let its = &mut of.links[link];
        if its.sought.id.is_empty() && of.router.routes_by_slot() {
            return self.fail("a retired link stays closed", format!("c{client} dials link {link}"));
        }
        match its.phase {
            Phase::Dormant => {
                its.try_last_address();
                its.phase = Phase::Resting { until_ns: self.now };
            }
            Phase::Resting { until_ns } => {
                its.phase = Phase::Resting { until_ns: until_ns.min(its.redial.at_once(now) - UPTIME_NS) };
            }
            Phase::Greeting { .. } | Phase::Ready { .. } => {}
        }
    }

    pub(super) fn dial(&mut self, client: usize, link: LinkId) {
        let (now, conn, url) = (self.clocks(), self.conns.len(), self.current(0));
        let its = &mut self.clients[client].links[link];
        let (server, source) = its.route.depart(url);
        its.redial.dialled(now);
        its.phase = Phase::Greeting { conn, until_ns: self.now + CONNECT_TIMEOUT_MS * NS_PER_MS };
        tell!(self, "c{client} dials {server:?} for link {link}: {source:?}");
        if conn > CONNECTIONS_MAX {
            return self.fail("a circle causes little traffic", format!("c{client} makes connection {conn}"));
        }
        self.conns.push(Conn::new(client, link, server, source));
        self.transmit(conn, Item::Hello);
        self.handle(client, MachineEvent::Dialing { node: link });
        self.prepare_reconnect(client, link);
    }

    /// Closes the link's connection, and schedules the next one. The server may still execute what was sent.
    pub(super) fn give_up(&mut self, client: usize, link: LinkId) {
        let (now, its) = (self.clocks(), &mut self.clients[client].links[link]);
        let Some(conn) = its.conn() else { return };
        if its.is_ready() && its.sought.routes_by_slot() {
            its.try_last_address();
        }
        let until_ns = its.redial.ended(now) - UPTIME_NS;
        self.hang_up(conn, until_ns);
    }

    fn hang_up(&mut self, conn: usize, until_ns: u64) {
        let Conn { client, link, master, .. } = self.conns[conn];
        tell!(self, "c{client} closes the connection of link {link} to m{master}");
        self.clients[client].links[link].phase = Phase::Resting { until_ns };
        let kept = self.rng.index(self.conns[conn].to_server.len() + 1);
        self.conns[conn].to_server.truncate(kept);
        self.conns[conn].to_client.clear();
    }

    /// The connection has ended, or its handshake has failed.
    pub(super) fn link_failed(&mut self, conn: usize, fault: Fault) {
        let Conn { client, link, source, .. } = self.conns[conn];
        let its = &mut self.clients[client].links[link];
        if !its.is_ready() && its.route.tries_another(source) {
            self.hang_up(conn, self.now);
            return self.settle(client);
        }
        self.give_up(client, link);
        self.handle(client, MachineEvent::Down { node: link, fault, failed_mono_ns: None });
        self.prepare_reconnect(client, link);
    }

    fn prepare_reconnect(&mut self, client: usize, link: LinkId) {
        let of = &mut self.clients[client];
        if !of.router.routes_by_slot() || of.links[link].is_dormant() {
            return;
        }
        let connected = of.links.iter().filter(|other| other.is_ready()).filter_map(|other| other.last_address);
        for master in connected.take(2).collect::<Vec<_>>() {
            let members = &mut of.links[link].route.members;
            if !members.contains(&master) {
                members.insert(0, master);
            }
        }
        let step = of.router.prepare_reconnect(&mut of.links, link);
        self.take_step(client, link, step);
    }

    /// A server has answered the handshake.
    pub(super) fn welcome(&mut self, conn: usize, info: ServerInfo, topology: &Arc<Topology>) {
        let Conn { client, link, source, .. } = self.conns[conn];
        tell!(self, "c{client} has a handshake with {}, run {}, for link {link}", info.member_id, info.run_id);
        let its = &mut self.clients[client].links[link];
        if !topology.is_of_cluster(&its.known, source) {
            tell!(self, "c{client} takes it for a member of another cluster");
            self.check_rejection(client, topology);
            return self.link_failed(conn, Fault::new(FaultKind::Refused, "does not belong to the client's cluster"));
        }
        its.known = Arc::clone(topology);
        let elsewhere = topology.locate_master(&its.sought).expect("simulated servers know where all masters are");
        let is_loop = elsewhere.is_some() && its.route.hops >= HOPS_MAX;
        if elsewhere.is_none() || its.route.members.is_empty() {
            its.route.remember(topology);
        }
        match &elsewhere {
            Some(master) if is_loop => self.note_handshake_loop(conn, master),
            Some(master) => {
                its.route.next = member_at(master).map(|master| (master, AddressSource::Redirection));
                its.route.hops += 1;
                self.hang_up(conn, self.now);
            }
            None => {}
        }
        self.note_handshake(conn, topology, &info);
        self.conns[conn].source = AddressSource::Redirection;
        self.on_topology(conn, topology, &info);
        if self.clients[client].links[link].conn() != Some(conn) {
            return;
        }
        if is_loop {
            let text = "the servers of the cluster redirect the client in a loop";
            return self.link_failed(conn, Fault::new(FaultKind::Refused, text));
        }
        self.check_connection(client, link, &info);
        let (now, its) = (self.clocks(), &mut self.clients[client].links[link]);
        (its.phase, its.met) = (Phase::Ready { conn }, Some(self.conns[conn].master));
        its.redial.is_up(now.mono_ns);
        self.handle(client, MachineEvent::Up { node: link, info, lineage: Lineage::default() });
    }

    fn on_topology(&mut self, conn: usize, topology: &Arc<Topology>, info: &ServerInfo) {
        let Conn { client, link, .. } = self.conns[conn];
        let of = &mut self.clients[client];
        let step = if of.router.routes_by_slot() || topology.masters().count() > 1 {
            self.decide(client, |router, cx, links| router.on_handshake(cx, links, link, topology, info))
        } else {
            topology.myself().into_iter().for_each(|myself| of.links[link].set_master(myself));
            LinkStep::Keep
        };
        // A replica's answer shows the failover. That of a process which has ended since does not.
        self.note_link_changes(client, info.is_replica || self.is_current(conn));
        self.take_step(client, link, step);
    }
}
