//! The masters of the cluster and the connections to them. A master executes the requests for its own slots, and redirects
//! the others.
//!
//! Only the few slots that have locks are modelled. Some masters have one more, which never moves. All other slots have no
//! master.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use keyspace::Keyspace;
use redlock::core::invalidation::Invalidation;
use redlock::core::request::{Bytes, Reply, Request, ServerInfo};
use redlock::core::router::{AddressSource, ServerAddress, Topology};
use redlock::core::slot::{self, HashSlot};
use redlock::core::time::NS_PER_MS;
use redlock::redis::dialect::Dialect;

use super::checks::is_dummy_write;
use super::knobs::{Kind, SlotKnobs};
use super::members::{Former, Member, address, foreign_master_address};
use super::{Event, World};
use crate::server;
use crate::trace::{describe, short};
use crate::world::tell;

/// The servers' time at the start of a schedule.
const EPOCH_US: u64 = 1_700_000_000_000_000;

/// The longest time that a slow message takes in addition. Several of them in a row stay below the node timeout.
const TAIL_NS: u64 = 15 * NS_PER_MS;

/// One master of the cluster, whichever process has that role.
#[derive(Debug, Default)]
pub struct Master {
    /// Counts its processes.
    pub run: u32,
    /// What is at the addresses that it had before its failovers.
    pub formers: Vec<Former>,
    pub is_promoted: bool,
    /// When its process has started, unless that was long before the schedule.
    pub started_ns: Option<u64>,
    pub down_until_ns: u64,
    /// It executes nothing until then.
    pub hangs_until_ns: u64,
    /// Its replica receives nothing until then.
    pub lags_until_ns: u64,
    /// Something has gone wrong with it, which excuses failures in all slots that it ever has.
    pub has_failed: bool,
    /// The masters to which it has sent clients with ASK, as bits. Their failures are its own.
    pub importers: u8,
}

/// A hash slot with its keys.
#[derive(Debug, Default)]
pub struct Slot {
    pub number: HashSlot,
    pub names: Vec<Bytes>,
    pub data: Keyspace,
    /// What the replica has while it lags.
    pub replica: Keyspace,
    pub master: usize,
    /// The master that already has the keys, while the slot is migrating.
    pub importer: Option<usize>,
    /// Its master before the last move.
    pub former: usize,
    /// Until then, the master does not know that it has the slot, and sends clients back to the former one.
    pub circles_until_ns: u64,
    /// Until then, the masters that had no part in the move name the former one.
    pub outdated_until_ns: u64,
    /// When a circle began that lasts for so long that calls fail.
    pub long_circle_ns: Option<u64>,
    /// It has moved on so often, and so fast, that a client took it for a circle.
    pub has_moved_too_fast: bool,
    pub moved_ns: u64,
    /// The masters that have had it or its keys, as bits.
    pub visited: u8,
    /// When it last lost writes that clients had counted.
    pub lost_ns: Option<u64>,
    /// The latest fencing token, and when its lock was granted.
    pub fence: (u64, u64),
    /// Until when somebody may have kept a lock from all clients, including their own.
    pub taken_until_ns: u64,
}

impl Slot {
    pub fn new(at: usize, knobs: &SlotKnobs) -> Slot {
        let names = match knobs.kind {
            Kind::Odd => vec![format!("s{at}}}")],
            Kind::Multi => vec![format!("s{at}"), format!("{{s{at}}}b")],
            _ => vec![format!("s{at}")],
        };
        let names: Vec<Bytes> = names.iter().map(|name| name.as_bytes().into()).collect();
        let master = knobs.master;
        Slot {
            number: slot::for_key(&names[0]),
            names,
            master,
            former: master,
            visited: 1 << master,
            ..Slot::default()
        }
    }
}

/// A message to a server.
#[derive(Debug)]
pub enum Item {
    Hello,
    /// With how often its slot had changed machines in the client when the request was sent, if that matters.
    Request(Request, Option<u64>),
    /// The question for the topology.
    Refresh,
}

/// A message to a client.
#[derive(Debug)]
pub enum Message {
    Welcome(Box<ServerInfo>, Arc<Topology>),
    Topology(Arc<Topology>),
    Reply(Request, Reply),
    Moved {
        slot: usize,
        to: ServerAddress,
        link_changes: Option<u64>,
    },
    Ask {
        request: Request,
        to: usize,
    },
    /// The client has connected to an importer.
    Importer(Box<ServerInfo>),
    Push(Invalidation),
    End,
}

/// A connection: first in, first out in both directions, each message with its time of arrival.
#[derive(Debug)]
pub struct Conn {
    pub client: usize,
    pub link: usize,
    pub master: usize,
    /// The address that was dialled, and how the client has come by it.
    pub server: Member,
    pub source: AddressSource,
    /// The process that has accepted it, if that was the master then.
    pub run: Option<u32>,
    pub is_server_open: bool,
    pub to_server: VecDeque<(u64, Item)>,
    pub to_client: VecDeque<(u64, Message)>,
    /// The server is blocked in `WAIT`: until when, and whether the replica has confirmed by then.
    pub waits: Option<(u64, Request, bool)>,
    /// The client reads no further while it follows an ASK.
    pub is_following: bool,
    /// While a refresh is in flight: how often each slot had changed machines in the client when it was sent.
    pub refresh: Option<Vec<u64>>,
    /// When the server last said that it does not have each slot.
    pub denied_ns: [Option<u64>; 4],
    tracks_next: bool,
    watched: BTreeSet<Bytes>,
}

impl Conn {
    pub fn new(client: usize, link: usize, server: Member, source: AddressSource) -> Conn {
        Conn {
            client,
            link,
            master: server.0,
            server,
            source,
            run: None,
            is_server_open: false,
            to_server: VecDeque::new(),
            to_client: VecDeque::new(),
            waits: None,
            is_following: false,
            refresh: None,
            denied_ns: [None; 4],
            tracks_next: false,
            watched: BTreeSet::new(),
        }
    }
}

/// The key of the lock that a request is about.
pub fn key_of(request: &Request) -> Option<&Bytes> {
    match request {
        Request::Holder { key }
        | Request::Permits { key, .. }
        | Request::Holders { key }
        | Request::Enqueue { key, .. }
        | Request::Leave { key, .. }
        | Request::Turn { key, .. }
        | Request::QueueTtl { key } => Some(key),
        _ => request.claim().map(|claim| claim.key()),
    }
}

impl World {
    pub(super) fn time_us(&self) -> u64 {
        EPOCH_US + self.now / 1_000
    }

    pub(super) fn slot_of(&self, key: &[u8]) -> usize {
        let at = self.slots.iter().position(|its| its.number == slot::for_key(key));
        at.unwrap_or_else(|| panic!("{} is not in the slot of its lock", key.escape_ascii()))
    }

    /// The slot that a request is about. A dummy write is in its lock's slot only if the client knows of several masters.
    pub(super) fn slot_for(&self, request: &Request) -> Option<usize> {
        let is_modelled = |key: &[u8]| self.slots.iter().any(|its| its.number == slot::for_key(key));
        key_of(request).filter(|key| !is_dummy_write(request) || is_modelled(key)).map(|key| self.slot_of(key))
    }

    pub(super) fn is_healthy(&self, master: usize) -> bool {
        let Master { down_until_ns, hangs_until_ns, lags_until_ns, .. } = self.masters[master];
        self.now >= down_until_ns.max(hangs_until_ns).max(lags_until_ns)
    }

    pub(super) fn usual_delay_ns(&mut self) -> u64 {
        self.knobs.delay_ns / 2 + self.rng.below(self.knobs.delay_ns)
    }

    fn arrival_ns(&mut self, previous_ns: Option<u64>) -> u64 {
        let tail_ns = if self.rng.one_in(self.knobs.tail_one_in) { self.rng.below(TAIL_NS) } else { 0 };
        (self.now + self.usual_delay_ns() + tail_ns).max(previous_ns.unwrap_or(0))
    }

    pub(super) fn transmit(&mut self, conn: usize, item: Item) {
        let at = self.arrival_ns(self.conns[conn].to_server.back().map(|(at, _)| *at));
        self.conns[conn].to_server.push_back((at, item));
        self.at(at, Event::Serve(conn));
    }

    pub(super) fn answer(&mut self, conn: usize, message: Message) {
        let at = self.arrival_ns(self.conns[conn].to_client.back().map(|(at, _)| *at));
        self.conns[conn].to_client.push_back((at, message));
        self.at(at, Event::Read(conn));
    }

    /// The server drops the connection, with the requests that it has not executed.
    pub(super) fn drop_at_server(&mut self, conn: usize) {
        let on = &mut self.conns[conn];
        if std::mem::take(&mut on.is_server_open) {
            on.waits = None;
            on.to_server.clear();
            self.answer(conn, Message::End);
        }
    }

    /// Executes what has arrived on a connection.
    pub(super) fn serve(&mut self, conn: usize) {
        let hangs_until_ns = self.masters[self.conns[conn].master].hangs_until_ns;
        if self.now < hangs_until_ns && self.former(self.conns[conn].server).is_none() {
            return self.at(hangs_until_ns, Event::Serve(conn));
        }
        let now = self.now;
        if let Some((_, request, has_replica)) = self.conns[conn].waits.take_if(|(until_ns, ..)| *until_ns <= now) {
            let count = u64::from(has_replica && self.is_current(conn));
            self.answer(conn, Message::Reply(request, Reply::Count(count)));
        }
        while self.conns[conn].waits.is_none() && self.conns[conn].to_server.front().is_some_and(|(at, _)| *at <= now) {
            match self.conns[conn].to_server.pop_front().expect("it has arrived").1 {
                Item::Hello => self.greet(conn),
                _ if !self.conns[conn].is_server_open => {}
                Item::Refresh => {
                    self.maybe_reuse_address(self.conns[conn].server);
                    let topology = self.topology_for(conn);
                    self.answer(conn, Message::Topology(topology));
                }
                Item::Request(request, link_changes) => self.route(conn, request, link_changes),
            }
        }
    }

    /// Whether the connection leads to the process that is the master now.
    pub(super) fn is_current(&self, conn: usize) -> bool {
        self.conns[conn].run == Some(self.masters[self.conns[conn].master].run)
    }

    fn greet(&mut self, conn: usize) {
        let Conn { client, link, master, server, source, .. } = self.conns[conn];
        let is_listening = match self.former(server) {
            None => self.now >= self.masters[master].down_until_ns,
            Some(Former::Dead) => false,
            // The URL never leads to another cluster, even if its name was resolved just before the failover.
            Some(Former::Foreign { .. }) if source == AddressSource::Url => false,
            // A client deliberately believes an old id alone if a member has just named the server, or the URL has failed.
            Some(Former::Foreign { has_old_id: true }) => source == AddressSource::RememberedMaster,
            Some(Former::Replica | Former::Foreign { has_old_id: false }) => true,
        };
        if !is_listening {
            return self.answer(conn, Message::End);
        }
        // The handshake kills the link's earlier connections to this server.
        for earlier in 0..conn {
            let its = &self.conns[earlier];
            if (its.client, its.link, its.server) == (client, link, server) {
                self.drop_at_server(earlier);
            }
        }
        self.conns[conn].is_server_open = true;
        self.conns[conn].run = self.former(server).is_none().then_some(self.masters[master].run);
        let topology = self.topology_for(conn);
        let info = ServerInfo { is_previous_closed: true, ..self.info(server, &topology) };
        self.answer(conn, Message::Welcome(Box::new(info), topology));
    }

    fn topology_for(&mut self, conn: usize) -> Arc<Topology> {
        let Conn { master, server, .. } = self.conns[conn];
        for slot in 0..self.slots.len() {
            if self.believed_master(master, slot).0 != master {
                self.conns[conn].denied_ns[slot] = Some(self.now);
            }
        }
        self.topology_of(server)
    }

    fn route(&mut self, conn: usize, request: Request, link_changes: Option<u64>) {
        let master = self.conns[conn].master;
        let is_tracked = std::mem::replace(&mut self.conns[conn].tracks_next, matches!(request, Request::Track));
        if let Request::Confirm { timeout_ms, .. } = request {
            let (confirmed_ns, timeout_ns) = (self.masters[master].lags_until_ns, self.now + timeout_ms * NS_PER_MS);
            let until_ns = confirmed_ns.min(timeout_ns).max(self.now + self.usual_delay_ns());
            self.conns[conn].waits = Some((until_ns, request, confirmed_ns <= timeout_ns));
            return self.at(until_ns, Event::Serve(conn));
        }
        let Some(slot) = self.slot_for(&request) else {
            return self.answer(conn, Message::Reply(request, Reply::Done));
        };
        let to = self.believed_master(master, slot);
        if to.0 != master || !self.is_current(conn) {
            self.conns[conn].denied_ns[slot] = Some(self.now);
            let is_foreign = matches!(self.former(self.conns[conn].server), Some(Former::Foreign { .. }));
            let to = if is_foreign { foreign_master_address() } else { address(to) };
            self.answer(conn, Message::Moved { slot, to, link_changes });
        } else if let Some(to) = self.slots[slot].importer {
            self.answer(conn, Message::Ask { request, to });
        } else {
            let reply = self.execute(conn, slot, &request);
            let read = self.slots[slot].data.take_read();
            self.conns[conn].watched.extend(read.into_iter().filter(|_| is_tracked));
            self.answer(conn, Message::Reply(request, reply));
        }
    }

    /// The importer answers the request that is first in line on this connection, in place of the connection's own server.
    pub(super) fn import(&mut self, conn: usize) {
        let Some((_, Message::Ask { request, to })) = self.conns[conn].to_client.pop_front() else { return };
        let slot = self.slot_of(key_of(&request).expect("only keys are redirected"));
        let messages = if self.slots[slot].importer.unwrap_or(self.slots[slot].master) == to && self.is_healthy(to) {
            self.note_import(conn, slot, &request);
            let reply = self.execute(conn, slot, &request);
            self.slots[slot].data.take_read();
            let info = self.info(self.current(to), &self.topology_of(self.current(to)));
            vec![Message::Reply(request, reply), Message::Importer(Box::new(info))]
        } else {
            // The engine ends the connection, because the source may have executed the requests behind this one.
            tell!(self, "m{to} no longer imports s{slot}");
            self.masters[self.conns[conn].master].has_failed = true;
            vec![Message::End]
        };
        let at = self.now + self.usual_delay_ns();
        messages.into_iter().for_each(|message| self.conns[conn].to_client.push_front((at, message)));
        self.conns[conn].is_following = false;
        self.at(at, Event::Read(conn));
    }

    fn execute(&mut self, conn: usize, slot: usize, request: &Request) -> Reply {
        let time_us = self.time_us();
        let reply = server::execute_in(Dialect::LuaInCluster, &mut self.slots[slot].data, time_us, request);
        tell!(self, "    s{slot} executes c{}'s {}: {}", self.conns[conn].client, describe(request), short(&reply));
        self.note_execution(conn, slot, request, &reply);
        let changed = self.slots[slot].data.take_changed();
        if let Some(key) = changed.iter().find(|key| slot::for_key(key) != self.slots[slot].number) {
            self.fail("a request stays in its slot", format!("{} changes {}", describe(request), key.escape_ascii()));
        }
        self.announce(self.slots[slot].importer.unwrap_or(self.slots[slot].master), &changed);
        reply
    }

    /// Notifies the connections of a master that watch these keys.
    pub(super) fn announce(&mut self, master: usize, keys: &[Bytes]) {
        for key in keys {
            for conn in 0..self.conns.len() {
                let on = &mut self.conns[conn];
                if on.master == master && on.is_server_open && on.watched.remove(key) {
                    server::news(key).into_iter().for_each(|push| self.answer(conn, Message::Push(push)));
                }
            }
        }
    }
}
