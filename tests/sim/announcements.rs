//! A Sentinel announces that a master was replaced, and its clients move although it still answers.

use redlock::core::config::Limits;
use redlock::core::event::MachineEvent;
use redlock::core::request::{Reply, RequestKind};
use redlock::core::time::NS_PER_MS;

use crate::client::Phase;
use crate::net::ConnId;
use crate::rng::TokenId;
use crate::trace::named;
use crate::world::{Event, World, tell};

/// What a client has released on the old master does not stay taken on the new one.
const REPETITION: &str = "a release follows an announced move";

/// How often a client that is paused or idle gets another chance to read the announcement.
const UNREAD_NS: u64 = 10 * NS_PER_MS;

/// What has happened on a connection since its master was replaced.
#[derive(Debug, Default)]
pub struct Move {
    /// When the successor took over.
    promoted_ns: u64,
    is_announced: bool,
    /// The resources and tokens whose release the old master has confirmed.
    released: Vec<(u8, TokenId)>,
}

impl World {
    /// A client has just acquired a lock. Failovers at random times would seldom fall between a grant and its release.
    pub fn plan_failover_under_holder(&mut self) {
        if self.knobs.announces && self.rng.one_in(2) {
            self.at(self.now, Event::PlannedFailover);
        }
    }

    /// A replica that has received everything takes over, and its master goes on.
    pub fn fail_over_without_pause(&mut self) {
        let node = self.rng.index(self.nodes.len());
        if !self.is_calm && self.nodes[node].is_up {
            self.nodes[node].replicate();
            self.replace(node);
        }
    }

    /// The node's master has just been replaced. Each of its clients hears of that at a time of its own.
    pub fn plan_announcements(&mut self, node: usize) {
        for conn in 0..self.conns.len() {
            let on = &mut self.conns[conn];
            if self.knobs.announces && on.server == node && on.is_to_former && on.is_server_open {
                on.announced_move.promoted_ns = self.now;
                let delay_ns = self.rng.spread(10, 1_000) * NS_PER_MS;
                self.at(self.now + delay_ns, Event::Announce(conn as u32));
            }
        }
    }

    /// The client of this connection reads the announcement, unless it has left already.
    pub fn announce_move(&mut self, conn: ConnId) {
        let client = self.conns[conn].client;
        let node = self.conns[conn].node;
        let is_current = matches!(self.clients[client].links[node].phase, Phase::Ready { conn: own } if own == conn);
        if !is_current || !self.clients[client].is_alive || self.is_calm {
            return;
        }
        if !self.is_running(client) || self.now < self.clients[client].busy_until_ns {
            return self.at(self.now + UNREAD_NS, Event::Announce(conn as u32));
        }

        tell!(self, "c{client} hears that n{node} was replaced");
        let on = &mut self.conns[conn];
        on.announced_move.is_announced = true;
        on.is_being_left = true;

        self.handle(client, MachineEvent::MasterReplaced { node });
        self.attend(client);
    }

    /// The client reads a reply, which may confirm a release that the new master knows nothing of.
    pub fn note_stale_release(&mut self, conn: ConnId, kind: RequestKind, reply: &Reply, about: Option<(u8, TokenId)>) {
        let on = &mut self.conns[conn];
        if on.is_to_former && kind == RequestKind::Release && *reply == Reply::Done {
            on.announced_move.released.extend(about);
        }
    }

    /// Checks that a client which has moved, and has nothing left to send, has left no released key on the new master.
    pub fn check_moved_releases(&mut self, client: usize) {
        let of = &self.clients[client];
        // A client with a short list of releases may have had to drop some.
        if !self.knobs.announces || of.knobs.config.limits.releases < Limits::default().releases {
            return;
        }
        let census = of.machine.census();
        if census.in_flight + census.parked + census.pending_releases > 0 {
            return;
        }

        let mut moves = self.conns.iter().filter(|on| on.client == client && on.announced_move.is_announced);
        let left = moves.find_map(|on| {
            let successor = &self.nodes[on.server];
            let is_unchanged =
                successor.is_up && successor.started_ns == on.announced_move.promoted_ns && !successor.was_stepped;
            on.announced_move.released.iter().find(|&&(resource, token)| {
                let fate = &self.clients[token.client].fates[token.count];
                let is_repeatable =
                    token.client == client && !(fate.is_chosen || fate.is_ambiguous || fate.is_released_by_token);
                is_unchanged && is_repeatable && successor.holds_until(self.now, resource, token) > self.now
            })
        });
        if let Some(&(_, token)) = left {
            self.fail(REPETITION, format!("c{client} has moved, and {} is still on the new master", named(token)));
        }
    }
}
