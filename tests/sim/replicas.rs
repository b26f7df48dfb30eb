//! Replicas that confirm writes or lag behind, slots that move, and what clients owe their callers when the master changes.

use redlock::core::operation::LeaseState;
use redlock::core::report::{Failure, Outcome, Status};
use redlock::core::request::{Cause, Fault, FaultKind, GrantMode, Reply, Request, RequestKind};
use redlock::core::time::NS_PER_MS;

use crate::client::{Asked, Pending};
use crate::knobs::{Fault as Injected, Guarding};
use crate::net::{ConnId, Message};
use crate::node::{about, refusal};
use crate::rng::TokenId;
use crate::trace::{describe, named, short};
use crate::world::{Event, World, tell};

/// Only a server that says so has lost a key.
const EVIDENCE: &str = "silence ends no lease";
/// Nor does the word of a server that no replica follows.
const AUTHORITY: &str = "a replaced master reports no loss";
/// Extensions wait for a replaced master only if the lease has relied on that master.
const PATIENCE: &str = "a new master extends its own leases";
/// A request that a cluster has redirected is repeated within the call.
const REDIRECTION: &str = "a redirection fails no call";
/// So is a request that a former master has refused.
const DEMOTION: &str = "a planned failover fails no call";
/// Requests in flight are answered before a working connection is dropped.
const ORDER: &str = "a connection is left in order";
/// A master without its replicas or its cluster may have been replaced.
const SEARCH: &str = "a lonely master is left";
/// Only the time is above the tokens that a server may have forgotten.
const TIMELINESS: &str = "no fencing token is behind the clock";
/// `WAIT` waits only for what its connection has written.
const WRITING: &str = "every grant writes";

impl World {
    /// The replica receives nothing for a while.
    pub fn lag(&mut self, node: usize) {
        // Long enough for clients to ask the replica for their releases again, and to be idle when the master fails.
        let is_for_good = self.knobs.has_long_ttls && self.rng.one_in(2);
        let for_ns = if is_for_good { self.knobs.stormy_ns } else { self.fault_ns() };
        tell!(self, "the replica of n{node} lags for {:.3} ms", for_ns as f64 / NS_PER_MS as f64);
        self.nodes[node].lags_until_ns = self.now + for_ns;
    }

    /// A server has executed a request of this connection.
    pub fn note_writes(&mut self, conn: ConnId, request: &Request, reply: &Reply) {
        let has_written = self.nodes[self.conns[conn].server].data.has_changed();
        self.conns[conn].has_written |= has_written;
        if request.kind().sets_ttl() && *reply == Reply::Done && !has_written {
            self.fail(WRITING, format!("nothing was written for {request:?}"));
        }
    }

    /// Begins a `WAIT`, which blocks the connection. Like Redis 8, the server waits for nothing if the connection has written
    /// nothing.
    pub fn wait_for_replica(&mut self, conn: ConnId, timeout_ms: u64) {
        let until_ns = self.now + timeout_ms * NS_PER_MS;
        self.conns[conn].blocked_until_ns = Some(until_ns);
        self.conns[conn].waited_ns = self.now;
        if !self.conns[conn].has_written {
            return self.end_wait(conn);
        }
        let lags_until_ns = self.nodes[self.conns[conn].server].lags_until_ns;
        let confirmed_ns = lags_until_ns.max(self.now + self.rng.below(self.knobs.delay_ns));
        self.at(confirmed_ns.min(until_ns), Event::Unblock(conn as u32));
    }

    /// Answers the `WAIT` of this connection if the replica has confirmed or the time is over. The replica of a master that was
    /// replaced follows it no longer.
    pub fn end_wait(&mut self, conn: ConnId) {
        let on = &mut self.conns[conn];
        let node = &mut self.nodes[on.server];
        let Some(until_ns) = on.blocked_until_ns.filter(|_| !node.is_paused) else { return };
        if on.has_written && !on.is_to_former && self.now >= node.lags_until_ns {
            node.replicate();
            on.has_written = false;
        }
        if on.has_written && self.now < until_ns {
            return self.at(until_ns, Event::Unblock(conn as u32));
        }
        on.blocked_until_ns = None;
        let replicas = u64::from(!on.has_written);
        self.answer(conn, Message::Reply(RequestKind::Confirm, Reply::Count(replicas), None));
        self.execute_buffered(conn);
    }

    /// The server continues, or its replica has caught up.
    pub fn check_waits(&mut self, node: usize) {
        for conn in 0..self.conns.len() {
            if self.conns[conn].server == node && self.conns[conn].blocked_until_ns.is_some() {
                self.at(self.now, Event::Unblock(conn as u32));
            }
        }
    }

    /// A planned failover: the replica receives everything and takes over. The old master keeps its connections, and the address
    /// may lead to it for a moment longer.
    pub fn hand_over(&mut self, node: usize) {
        let old = &self.nodes[node];
        if !old.is_up || old.is_paused || old.former.is_some() || self.knobs.has_twins {
            return;
        }
        let stale_ns = if self.rng.one_in(2) { 0 } else { self.fault_ns() };
        tell!(self, "n{node} hands over to its replica, whose address follows in {:.3} ms", stale_ns as f64 / 1e6);
        self.nodes[node].replicate();
        self.nodes[node].take_over(self.now, self.now + stale_ns, Some(86_400));
        for conn in 0..self.conns.len() {
            if self.conns[conn].server == node && self.conns[conn].is_server_open && !self.conns[conn].is_redirected {
                self.lead_to_replica(conn);
            }
        }
    }

    /// The server of this connection becomes a replica. If the connection is blocked, the server closes it.
    pub fn lead_to_replica(&mut self, conn: ConnId) {
        let on = &mut self.conns[conn];
        (on.is_to_replica, on.is_to_former) = (true, false);
        if on.blocked_until_ns.is_some() {
            on.forget_at_server();
            let unblocked = refusal(&Request::Confirm { replicas: 1, timeout_ms: 1 }, "UNBLOCKED force unblock");
            self.answer(conn, Message::Reply(RequestKind::Confirm, unblocked, None));
            self.answer(conn, Message::End);
        }
    }

    /// A server that has become a replica answers a request.
    pub fn execute_on_replica(&mut self, conn: ConnId, request: &Request) {
        let node = self.conns[conn].server;
        self.expire(node);
        let (reply, read) = self.nodes[node].execute_on_replica(self.now, request);
        tell!(self, "    the replica of n{node} answers {}: {}", describe(request), short(&reply));
        self.note_forced_reply(node, request, &reply);
        let on = &mut self.conns[conn];
        if std::mem::replace(&mut on.tracks_next, matches!(request, Request::Track)) {
            on.watched.extend(read);
            self.expire_later(node);
        }
        let is_inconclusive = self.note_restoration(node, request, &reply);
        self.answer(conn, Message::Reply(request.kind(), reply, about(request).filter(|_| !is_inconclusive)));
    }

    /// The master fails. With two replicas, the one that is promoted may lack a release that the other one has confirmed. Its
    /// client repeats the release when it finds the new master, which an idle client does only at its next call.
    pub fn choose_second_replica(&mut self, node: usize) {
        let Some((data, token)) = self.nodes[node].second_replica.take() else { return };
        let of = &self.clients[token.client];
        let is_connected = of.links[node].conn().is_some_and(|conn| self.conns[conn].is_server_open);
        let is_owner = of.claims.iter().any(|claim| claim.token == token && claim.state == LeaseState::Released);
        if self.knobs.has_long_ttls && !of.knobs.is_blocking && is_connected && is_owner {
            tell!(self, "the replica of n{node} that takes over lacks the release of {}", named(token));
            self.nodes[node].replica = Some(data);
        }
    }

    /// The keys move to another server of the cluster. The old one redirects all further requests.
    pub fn move_slot(&mut self, node: usize) {
        let moved = &mut self.nodes[node];
        if !moved.is_up || moved.is_paused || moved.former.is_some() || self.knobs.has_twins {
            return;
        }
        moved.take_over(self.now, self.now, Some(86_400));
        tell!(self, "the slot of n{node} moves");
        for conn in self.conns.iter_mut().filter(|conn| conn.server == node && conn.is_server_open) {
            conn.is_redirected = true;
            conn.watched.clear();
        }
    }

    /// The client reads a redirection, which ends its connection.
    pub fn redirected(&mut self, client: usize, node: usize) {
        self.link_ended(client, node, Fault::new(FaultKind::Refused, "MOVED").because(Cause::Moved));
    }

    /// With `min_replicas`, the server that has taken over must have the keys of all valid leases.
    pub fn check_confirmed_leases(&mut self) {
        for client in 0..self.clients.len() {
            if self.clients[client].is_alive {
                (0..self.clients[client].claims.len()).for_each(|at| self.check_backing(client, at));
            }
        }
    }

    /// A lease was lost before its deadline. Some server must have lost its key, or have become unfit.
    pub fn check_evidence(&mut self, token: TokenId) {
        let is_doubtful = |fault: &Injected| {
            use Injected::*;
            matches!(fault, LeaseClockStep | FlushElsewhere | Flush | Delete | RestartEmpty | ServerClockStep)
        };
        let may_be_unfit = self.knobs.guarding != Guarding::Partly || self.knobs.has_twins;
        let fate = *self.clients[token.client].fate(token);
        let is_excused = fate.is_robbed || fate.is_ambiguous || fate.is_left || fate.denied != 0;
        if !(is_excused || may_be_unfit || self.knobs.faults.iter().any(is_doubtful)) {
            self.fail(EVIDENCE, format!("{} was lost although no server has denied its key", named(token)));
        }
    }

    /// A call has failed. If it released a valid lease, a master that was replaced must not make it report a loss.
    pub fn check_reported_loss(&mut self, client: usize, pending: &Pending, failure: &Failure) {
        let (Asked::Unlock { claim }, Status::Lost, [report]) = (pending.asked, failure.status, &failure.nodes[..])
        else {
            return;
        };
        let of = &self.clients[client];
        let claim = of.claims[claim];
        let was_valid = claim.state == LeaseState::Released && claim.valid_until_ns > pending.submitted_lease_ns;
        let is_misled =
            of.links[0].conn().is_some_and(|conn| self.conns[conn].is_misled && self.conns[conn].is_to_former);
        // A server whose memory is full refuses the write for which `WAIT` would wait.
        if was_valid && is_misled && report.outcome == Outcome::NotMine && !self.knobs.faults.contains(&Injected::Mood)
        {
            self.fail(AUTHORITY, format!("the release of {} failed with {failure}", named(claim.token)));
        }
    }

    /// An operation has failed.
    pub fn check_failover_cause(&mut self, client: usize, pending: &Pending, failure: &Failure) {
        let has = |is_meant: fn(&Fault) -> bool| {
            failure.nodes.iter().any(|report| matches!(&report.outcome, Outcome::Failed(fault) if is_meant(fault)))
        };
        self.check_demotion(client, pending, failure);
        let (Asked::Extend { claim, .. } | Asked::Unlock { claim }) = pending.asked else { return };
        let claim = self.clients[client].claims[claim];
        // The clocks of the simulator differ by a few percent.
        let is_in_time = (self.now - pending.submitted_ns) * 11 / 10 < self.clients[client].connect_timeout_ns();
        // The answer to a release may have been waiting for the replicas.
        let is_repeatable = !self.knobs.confirms || matches!(pending.asked, Asked::Extend { .. });
        // The error for another node's fault also says why a node is disconnected, which may be an earlier redirection.
        let is_only_quoted = has(|fault| fault.cause != Cause::Moved)
            && self.clients[client].links.iter().all(|link| link.redirected_ns < pending.submitted_ns);
        let is_redirected = has(|fault| fault.cause == Cause::Moved) && !is_only_quoted;
        if is_in_time && is_repeatable && failure.status != Status::Lost && is_redirected {
            self.fail(REDIRECTION, format!("{:?} failed with {failure}", pending.asked));
        }
        // A client cannot tell whether a server that was a replica for a moment, or that announced a flush, is the same.
        let is_clear =
            !self.knobs.faults.iter().any(|fault| matches!(fault, Injected::Mood | Injected::FlushElsewhere));
        let is_own = self.nodes.len() == 1 && self.knobs.confirms && claim.since_ns > self.nodes[0].started_ns;
        let is_granted_since = self.clients[client].fate(claim.token).locked_ns > self.nodes[0].started_ns;
        if is_clear
            && self.knobs.hides_one_in == 0
            && is_own
            && self.conns.iter().all(|conn| conn.client != client || !conn.is_misled)
            && is_granted_since
            && has(|fault| fault.text.contains("took over"))
        {
            self.fail(PATIENCE, format!("{}: {failure}", named(claim.token)));
        }
    }

    /// A call has failed. Until a connect timeout has passed, it must look for the master that READONLY has announced.
    fn check_demotion(&mut self, client: usize, pending: &Pending, failure: &Failure) {
        let of = &self.clients[client];
        let Some(Outcome::Failed(fault)) = failure.nodes.first().map(|report| &report.outcome) else { return };
        // The clocks of the simulator differ by a few percent. An answer that is late is not repeated.
        let took_ms = (self.now - pending.submitted_ns) * 11 / 10 / NS_PER_MS;
        if failure.status != Status::NoQuorum || self.nodes.len() > 1 || took_ms >= of.knobs.config.node_timeout_ms {
            return;
        }
        // Only the first attempt of a lock call is made again for this reason.
        let is_lock = matches!(pending.asked, Asked::Lock { .. });
        let is_repeatable = !is_lock || of.machine.stats().attempts == pending.attempts_before + 1;
        let is_announced = of.links[0].read_only_ns > pending.submitted_ns;
        if is_repeatable && fault.cause == Cause::ReadOnly || is_announced && &*fault.text == "has become a replica" {
            self.fail(DEMOTION, format!("{:?} failed with {failure}", pending.asked));
        }
    }

    /// The client has processed this reply from a connection. After a grant that a replica has refused, and after the first sign
    /// that the master is alone, it must leave the connection.
    pub fn note_search(&mut self, conn: ConnId, kind: RequestKind, reply: &Reply) {
        let (client, node) = (self.conns[conn].client, self.conns[conn].node);
        let cause = match reply {
            Reply::Count(0) if kind == RequestKind::Confirm && self.knobs.confirms => Cause::NoReplicas,
            Reply::Refused(fault) => fault.cause,
            _ => Cause::Other,
        };
        let link = &mut self.clients[client].links[node];
        let is_lonely = matches!(cause, Cause::NoReplicas | Cause::ClusterDown | Cause::ReadOnly);
        let is_first = is_lonely && !std::mem::replace(&mut link.was_lonely, true);
        let is_demoted = kind.sets_ttl() && cause == Cause::ReadOnly;
        // Behind an unconfirmed grant, the machine sees a reply only later.
        if kind == RequestKind::Confirm || !self.knobs.holds_replies_back() {
            self.conns[conn].is_being_left |= is_first || is_demoted;
            link.read_only_ns = if is_demoted { self.now } else { link.read_only_ns };
        }
        if self.conns[conn].is_being_left
            && link.conn() == Some(conn)
            && self.clients[client].machine.awaited(node).is_none()
        {
            self.fail(SEARCH, format!("c{client} stays with n{node}"));
        }
    }

    /// The client queues a request. On a connection that is being left, only the `WAIT` of earlier grants may follow.
    pub fn check_nothing_new(&mut self, conn: ConnId, request: &Request) {
        if self.conns[conn].is_being_left && request.kind() != RequestKind::Confirm {
            self.fail(SEARCH, format!("c{} still sends {}", self.conns[conn].client, describe(request)));
        }
    }

    /// The client drops a connection on reading a reply. That must not cost the answers to other requests.
    pub fn check_orderly_leave(&mut self, conn: ConnId) {
        let on = &self.conns[conn];
        if on.unanswered > 0 {
            self.fail(ORDER, format!("c{} leaves n{} with {} requests in flight", on.client, on.node, on.unanswered));
        }
    }

    /// A server has answered a request. Its commands may use a time that is a millisecond old.
    pub fn check_token_time(&mut self, node: usize, request: &Request, reply: &Reply) {
        let Request::Grant { how: GrantMode::Lock, fence: Some(fence), .. } = request else { return };
        let token = match *reply {
            Reply::Done => fence.least,
            Reply::Fenced { counter, .. } => counter,
            _ => return,
        };
        let time_us = self.nodes[node].time_us(self.now);
        if token + 1_000 < time_us && time_us <= fence.limit {
            self.fail(TIMELINESS, format!("n{node} votes {token} at {time_us}"));
        }
    }
}
