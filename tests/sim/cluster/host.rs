//! The host of one client. Like the engine, it connects, reads and sends for the router, and passes on what the masters
//! say about their slots.

use std::sync::Arc;

use redlock::core::config::CONNECT_TIMEOUT_MS;
use redlock::core::machine::Context;
use redlock::core::operation::Input;
use redlock::core::request::{Fault, FaultKind, Reply, Request, ServerInfo};
use redlock::core::router::{Action, LinkId, LinkStep, MasterLink as _, Redirect, Router, Topology};
use redlock::core::time::NS_PER_MS;

use super::client::{Link, Phase};
use super::masters::{Conn, Item, Member, Message, address, key_of};
use super::{Event, UPTIME_NS, World};
use crate::trace::{describe, short};
use crate::world::tell;

/// If a schedule has more connections than this, a client makes them in a loop.
const CONNECTIONS_MAX: usize = 1_000;

impl World {
    /// Calls the client's router. The outputs stay there until [`World::settle`].
    pub(super) fn with<T>(&mut self, client: usize, call: impl FnOnce(&mut Router, &mut Context<'_>) -> T) -> T {
        let (now, of) = (self.clocks(), &mut self.clients[client]);
        call(&mut of.router, &mut Context { now, entropy: &mut of.chance })
    }

    /// Like [`World::with`], for the router's decisions about the links.
    fn decide(
        &mut self,
        client: usize,
        call: impl FnOnce(&mut Router, &mut Context<'_>, &mut Vec<Link>) -> LinkStep,
    ) -> LinkStep {
        let (now, of) = (self.clocks(), &mut self.clients[client]);
        call(&mut of.router, &mut Context { now, entropy: &mut of.chance }, &mut of.links)
    }

    fn handle(&mut self, client: usize, input: Input) {
        self.with(client, |router, cx| router.handle(cx, input));
        self.settle(client);
    }

    /// Performs the router's outputs, and schedules its next deadline.
    pub(super) fn settle(&mut self, client: usize) {
        self.note_handovers(client, true);
        while let Some(emitted) = self.clients[client].router.poll_output() {
            match emitted.action() {
                Action::Send { first, nodes, request } => {
                    nodes.iter().for_each(|node| self.send(client, first + node, request.clone()));
                }
                Action::Reset { link } => self.give_up(client, link),
                Action::Dial { link } => self.hurry(client, link),
                Action::Completed { call, result } => self.completed(client, call, result),
                Action::Extended { result, .. } => self.summary.extended += u64::from(result.is_ok()),
                Action::Lease { lease, view } => self.lease_changed(client, lease, view),
            }
        }
        let of = &mut self.clients[client];
        let of_router = of.router.next_deadline().map(|due| due.saturating_sub(UPTIME_NS));
        let due = of.links.iter().filter_map(Link::deadline_ns).chain(of_router).min().unwrap_or(u64::MAX);
        if due.max(self.now) < of.wake_ns {
            of.wake_ns = due.max(self.now);
            self.at(due, Event::Wake(client));
        }
    }

    pub(super) fn wake(&mut self, client: usize) {
        let (now, of) = (self.clocks(), &mut self.clients[client]);
        if of.wake_ns != self.now || of.has_ended {
            return;
        }
        of.wake_ns = u64::MAX;
        if of.router.is_due(now) {
            self.handle(client, Input::Tick);
        }
        for link in 0..self.clients[client].links.len() {
            match self.clients[client].links[link].phase {
                Phase::Resting { until_ns } if until_ns <= self.now => self.dial(client, link),
                Phase::Greeting { until_ns, .. } if until_ns <= self.now => self.link_failed(client, link),
                _ => {}
            }
        }
        self.settle(client);
    }

    fn send(&mut self, client: usize, link: LinkId, request: Request) {
        let Phase::Ready { conn } = self.clients[client].links[link].phase else {
            return self.fail("asks connected nodes only", format!("c{client} sends {request:?} on link {link}"));
        };
        tell!(self, "c{client} -> m{} {}", self.conns[conn].master, describe(&request));
        let slot = key_of(&request).map(|key| self.slot_of(key));
        slot.into_iter().for_each(|slot| self.note_request(client, slot, &request));
        let handovers = slot.map_or(0, |slot| self.clients[client].slots[slot].handovers);
        self.transmit(conn, Item::Request(request, handovers));
    }

    fn hurry(&mut self, client: usize, link: LinkId) {
        let (now, its) = (self.clocks(), &mut self.clients[client].links[link]);
        if its.member.is_none() {
            return self.fail("a retired link stays closed", format!("c{client} dials link {link}"));
        }
        if its.conn().is_none() {
            its.phase = Phase::Resting { until_ns: its.redial.at_once(now) - UPTIME_NS };
        }
    }

    fn dial(&mut self, client: usize, link: LinkId) {
        let (now, conn) = (self.clocks(), self.conns.len());
        let its = &mut self.clients[client].links[link];
        let (master, _) = its.member.expect("it has not retired");
        its.redial.dialled(now);
        its.phase = Phase::Greeting { conn, until_ns: self.now + CONNECT_TIMEOUT_MS * NS_PER_MS };
        tell!(self, "c{client} dials m{master}");
        if conn > CONNECTIONS_MAX {
            return self.fail("a circle causes little traffic", format!("c{client} makes connection {conn}"));
        }
        self.conns.push(Conn::new(client, link, master));
        self.handle(client, Input::Dialing { node: link });
        self.transmit(conn, Item::Hello);
        self.prepare_reconnect(client, link);
    }

    /// Closes the link's connection. The server may still execute what was sent.
    pub(super) fn give_up(&mut self, client: usize, link: LinkId) {
        let (now, its) = (self.clocks(), &mut self.clients[client].links[link]);
        let Some(conn) = its.conn() else { return };
        its.phase = Phase::Resting { until_ns: its.redial.ended(now) - UPTIME_NS };
        tell!(self, "c{client} closes its connection to m{}", self.conns[conn].master);
        let kept = self.rng.index(self.conns[conn].to_server.len() + 1);
        self.conns[conn].to_server.truncate(kept);
        self.conns[conn].to_client.clear();
    }

    /// If the master cannot be reached, another member says where its slots are.
    fn link_failed(&mut self, client: usize, link: LinkId) {
        let was_greeting = matches!(self.clients[client].links[link].phase, Phase::Greeting { .. });
        self.give_up(client, link);
        if was_greeting && let Some(other) = (0..self.masters.len()).find(|&other| self.is_sound(other)) {
            let (topology, info) = (self.topology_of((other, self.masters[other].address)), self.info(other));
            tell!(self, "c{client} asks m{other} instead");
            let step = self.decide(client, |router, cx, links| router.on_handshake(cx, links, link, &topology, &info));
            self.take_step(client, link, step);
        }
        if !self.clients[client].links[link].is_dormant() {
            let fault = Fault::new(FaultKind::Unreachable, "no connection");
            self.handle(client, Input::Down { node: link, fault });
            self.prepare_reconnect(client, link);
        }
    }

    fn prepare_reconnect(&mut self, client: usize, link: LinkId) {
        if self.clients[client].router.is_cluster() {
            let step = self.decide(client, |router, _, links| router.prepare_reconnect(links, link));
            self.take_step(client, link, step);
        }
    }

    pub(super) fn read(&mut self, conn: usize) {
        let Conn { client, link, .. } = self.conns[conn];
        while self.clients[client].links[link].conn() == Some(conn)
            && !self.conns[conn].is_following
            && let Some((at, first)) = self.conns[conn].to_client.front()
            && *at <= self.now
            && self.violation.is_none()
        {
            if let Message::Ask { .. } = first {
                self.conns[conn].is_following = true;
                let at = self.now + self.usual_delay_ns();
                return self.at(at, Event::Import(conn));
            }
            let (_, message) = self.conns[conn].to_client.pop_front().expect("it has arrived");
            self.receive(conn, message);
        }
    }

    fn receive(&mut self, conn: usize, message: Message) {
        let Conn { client, link, master, .. } = self.conns[conn];
        match message {
            Message::Welcome(info, topology) => self.welcome(conn, *info, &topology),
            Message::Topology(topology) => {
                tell!(self, "c{client} <- m{master} its topology");
                self.conns[conn].is_refreshing = false;
                let step = self.decide(client, |router, cx, links| router.on_refresh(cx, links, link, &topology));
                self.note_handovers(client, self.is_current(conn));
                self.take_step(client, link, step);
            }
            Message::Reply(request, reply) => {
                tell!(self, "c{client} <- m{master} {}: {}", describe(&request), short(&reply));
                let awaited = self.clients[client].router.at(link).0.awaited(0);
                if awaited != Some(request.kind()) {
                    return self.fail("replies match their requests", format!("{request:?} answers {awaited:?}"));
                }
                self.clients[client].links[link].redial.answered(&reply);
                self.note_reply(client, &request, &reply);
                self.handle(client, Input::Reply { node: link, reply });
            }
            Message::Moved { slot, to, handovers } => self.redirected(conn, slot, to, handovers),
            Message::Ask { .. } => unreachable!("it stays in line until the importer has answered"),
            Message::Importer(info) => self.handle(client, Input::Aside { node: link, info: *info }),
            Message::Push(push) => {
                tell!(self, "c{client} <- m{master} {push:?}");
                self.note_push(client, &push.push);
                self.with(client, |router, cx| router.invalidate(cx, link, push));
                self.settle(client);
            }
            Message::End => self.link_failed(client, link),
        }
    }

    fn welcome(&mut self, conn: usize, info: ServerInfo, topology: &Arc<Topology>) {
        let Conn { client, link, master, .. } = self.conns[conn];
        tell!(self, "c{client} is connected to m{master}, run {}", info.run_id);
        let is_elsewhere = topology.locate(self.clients[client].links[link].sought()) != Ok(None);
        let step = self.decide(client, |router, cx, links| router.on_handshake(cx, links, link, topology, &info));
        self.note_handovers(client, self.is_current(conn));
        self.take_step(client, link, step);
        if step == LinkStep::Retire {
            return;
        }
        if is_elsewhere {
            return self.dial(client, link);
        }
        let (now, its) = (self.clocks(), &mut self.clients[client].links[link]);
        (its.phase, its.has_connected) = (Phase::Ready { conn }, true);
        its.redial.is_up(now.mono_ns);
        self.handle(client, Input::Up { node: link, info });
    }

    fn redirected(&mut self, conn: usize, slot: usize, named: Member, handovers: u64) {
        let Conn { client, link, master, .. } = self.conns[conn];
        tell!(self, "c{client} <- m{master} MOVED s{slot} {named:?}");
        self.clients[client].links[link].redial.was_of_use();
        let (number, named) = (self.slots[slot].number, address(named));
        let text: Box<str> = format!("MOVED {number} {}:{}", named.host, named.port).into();
        let reply = Reply::Refused(Fault::new(FaultKind::Refused, text.clone()));
        let redirect = Redirect { moved: Some((number, named)), text };
        let step = self.decide(client, |router, cx, links| router.on_redirect(cx, links, link, redirect, reply));
        self.check_redirection(client, slot, handovers);
        self.note_handovers(client, self.is_current(conn));
        self.take_step(client, link, step);
    }

    /// Performs the router's outputs, and then what it has decided about the link.
    fn take_step(&mut self, client: usize, link: LinkId, step: LinkStep) {
        self.settle(client);
        match (step, self.clients[client].links[link].phase) {
            (LinkStep::Refresh { .. }, Phase::Ready { conn }) if !self.conns[conn].is_refreshing => {
                self.conns[conn].is_refreshing = true;
                self.clients[client].router.begin_refresh(link);
                self.transmit(conn, Item::Refresh);
            }
            (LinkStep::Retire, _) => {
                tell!(self, "c{client} retires its link to {:?}", self.clients[client].links[link].member);
                self.with(client, |router, cx| router.retire(cx, link));
                self.settle(client);
                self.give_up(client, link);
                self.clients[client].links[link] = self.clients[client].links[link].sibling();
            }
            _ => {}
        }
    }
}
