//! Chooses the address of a node's server, from the hosts in its URL and the redirections of Sentinels or a cluster.
//!
//! Every connection starts at the URL again, because a failover may have moved the node to another server. Other
//! members of a cluster are asked only if no host in the URL answers. The exception is one of several masters, which is
//! first tried at its own address, so that it does not depend on the server in the URL.
//!
//! Such a remembered address is only a hint, because it may belong to another cluster by now. The server there counts
//! only if it lists an id of the client's cluster, and a failure there is never a configuration error.

use std::sync::Arc;

use crate::core::request::{Fault, FaultKind, ServerInfo, shortened};
use crate::core::router::{AddressSource, Member, Topology};
use crate::core::time::{NS_PER_MS, Now};
use crate::net::stream::Endpoint;
use crate::net::tls::TlsContext;
use crate::redis::cluster::{REMEMBERED_MEMBERS_MAX, ServerAddress};
use crate::redis::handshake::Login;
use crate::redis::url::SEVERAL;
use hosts::HostChoice;
pub(super) use seed::Seed;

mod hosts;
mod seed;

/// The maximum number of redirections while connecting. Without a limit, servers of a cluster that disagree would
/// redirect the client forever.
const HOPS_MAX: u32 = 4;

/// How many members that are not in the URL one pass asks for one of several masters. The URL's host may have left the
/// cluster, together with its replica and the master that is sought.
const MEMBERS_ASKED_MAX: usize = 4;

/// For how long two kinds of failure count as temporary, before they become configuration errors.
///
/// The first is reaching a replica: after a failover, a node's address may lead to the old master for a while. This
/// limit does not apply if the client has reached a master at that address before.
///
/// The second is a refused login: a password may be changed on the server before the client gets the new one.
pub(super) const FAILOVER_NS: u64 = 30_000 * NS_PER_MS;

/// Where the next connection to a node goes.
pub(super) struct Route {
    /// The addresses at which a connection can start. The hosts in the URL come first, and may be Sentinels. In a
    /// cluster, they are followed by the other members that the client has learned of.
    seeds: Vec<Seed>,
    /// The host names in the URL. If the client is redirected to another server, that server's TLS certificate is also
    /// accepted if it is valid for one of these names.
    names: Arc<[String]>,
    /// The TLS settings for servers to which the client is redirected. `None`: those connections do not use TLS.
    tls: Option<Arc<TlsContext>>,
    /// The login for the Sentinels, if the hosts in the URL are Sentinels.
    pub(super) sentinels: Option<Login>,
    /// The address that the current connection attempt dialled first, before any redirection. It is a copy, because
    /// `seeds` can change during the attempt.
    start: Seed,
    /// That address is not in the URL.
    is_start_remembered: bool,
    /// The index in `seeds` of the address that is dialled next. Sentinels are asked in turn, because a Sentinel that
    /// is cut off from the others keeps reporting the old master after a failover.
    current: usize,
    /// How many addresses in `seeds` have failed in a row during the current pass through that list.
    failed: usize,
    /// The host and port to which the current connection was redirected, if it was.
    place: Option<Seed>,
    /// The server that the next connection attempt dials, because the client was redirected there. `None`: the attempt
    /// starts at an address in `seeds`.
    next: Option<Arc<Endpoint>>,
    /// How many times Sentinels or cluster servers have redirected the client since it last dialled an address in
    /// `seeds` or completed a handshake with the node. The count detects redirection loops.
    hops: u32,
    /// If a Sentinel has redirected the client: for how many seconds the Sentinels have known the target server as the
    /// master. Otherwise 0.
    master_for_s: u64,
    /// When a connection to this node first reached a replica instead of a master, on the wait clock; `None` if none
    /// has. A failover may be in progress, so the failure is temporary at first. It becomes a configuration error
    /// `FAILOVER_NS` after this time, unless the client has ever reached the node's master.
    replica_since_mono_ns: Option<u64>,
    has_met_master: bool,
    has_met_cluster: bool,
    /// Where the cluster last said that this master is.
    pub(super) last_address: Option<ServerAddress>,
    /// How the client has come by the address of the current connection.
    pub(super) source: AddressSource,
    /// The current connection attempt has not begun at the URL, which is tried before a failure is reported.
    has_skipped_url: bool,
    /// The current connection attempt has begun at the address in a MOVED of the last connection.
    pub(super) follows_moved: bool,
    /// The latest topology of the client's cluster. Empty if there is none.
    pub(super) known_topology: Arc<Topology>,
    /// The route is for one of several masters.
    routes_by_slot: bool,
    hosts: HostChoice,
}

impl Route {
    /// Creates a route whose connections start at the addresses in `seeds`. `tls` applies to the servers to which the
    /// client is redirected from there.
    pub(super) fn through(seeds: Vec<Seed>, tls: Option<Arc<TlsContext>>) -> Route {
        Route {
            names: seeds.iter().map(|seed| seed.host.clone()).collect(),
            start: seeds[0].clone(),
            is_start_remembered: false,
            seeds,
            tls,
            sentinels: None,
            current: 0,
            failed: 0,
            place: None,
            next: None,
            hops: 0,
            master_for_s: 0,
            replica_since_mono_ns: None,
            has_met_master: false,
            has_met_cluster: false,
            last_address: None,
            source: AddressSource::Url,
            has_skipped_url: false,
            follows_moved: false,
            known_topology: Arc::default(),
            routes_by_slot: false,
            hosts: HostChoice::default(),
        }
    }

    /// Returns a route with the same start addresses, for another master of the cluster.
    pub(super) fn sibling(&self) -> Route {
        let mut route = Route::through(self.seeds.clone(), self.tls.clone());
        route.hosts.types = self.hosts.types;
        let (names, known_topology) = (Arc::clone(&self.names), Arc::clone(&self.known_topology));
        Route { names, known_topology, has_met_cluster: true, ..route }
    }

    /// Lets the next connection to one of several masters try its last address, and the URL at once if that fails.
    pub(super) fn try_last_address(&mut self) {
        (self.hops, self.place, self.next, self.routes_by_slot) = (0, None, None, true);
        if self.last_address.clone().is_some_and(|address| self.send_on(address, 0).is_ok()) {
            (self.source, self.has_skipped_url) = (AddressSource::RememberedMaster, true);
        }
    }

    /// Records the members of a cluster of several masters that a server has listed before it sent the client on, unless
    /// some are known. The first master may never be reached, and the others must not depend on the URL alone.
    pub(super) fn remember_first_members(&mut self, members: Vec<ServerAddress>) {
        if self.seeds.len() == self.names.len() {
            self.remember(members);
        }
    }

    /// Makes `master` the first of the members to ask, unless it is among them. Those that the route has learned may all have
    /// left the cluster since.
    pub(super) fn remember_member(&mut self, master: ServerAddress) {
        let (new, own) = (self.seed_at(&master), self.names.len());
        if !self.seeds.iter().any(|seed| seed.is_at(&new)) {
            self.seeds.insert(own, new);
            self.seeds.truncate(own + REMEMBERED_MEMBERS_MAX);
        }
    }

    /// Marks the route's start addresses as Sentinels. The client logs in to them with `login`, and asks them for the
    /// master's address.
    pub(super) fn watched(self, login: Login) -> Route {
        Route { sentinels: Some(login), ..self }
    }

    /// Returns the endpoint for a new connection attempt: the target of a pending redirection, or else the start
    /// address (seed) whose turn it is.
    pub(super) fn depart(&mut self) -> Arc<Endpoint> {
        if let Some(next) = self.next.take() {
            return next;
        }
        self.hops = 0;
        (self.place, self.has_skipped_url, self.follows_moved) = (None, false, false);
        self.master_for_s = 0;
        (self.start, self.is_start_remembered) = (self.seeds[self.current].clone(), self.current >= self.names.len());
        self.source = if self.is_start_remembered { AddressSource::RememberedMember } else { AddressSource::Url };
        Arc::clone(&self.start.endpoint)
    }

    /// Whether the URL alone says where the node is, without Sentinels or a cluster.
    pub(super) fn is_direct(&self) -> bool {
        self.sentinels.is_none() && !self.has_met_cluster && self.place.is_none()
    }

    /// Whether the URL lists more than one host.
    pub(super) fn has_several_hosts(&self) -> bool {
        self.names.len() > 1
    }

    /// Whether a cluster says where the node is.
    pub(super) fn is_in_cluster(&self) -> bool {
        self.sentinels.is_none() && !self.is_direct()
    }

    /// Returns the login for the Sentinels if the current connection leads to a Sentinel, and otherwise `None`.
    pub(super) fn sentinel_login(&self) -> Option<&Login> {
        self.sentinels.as_ref().filter(|_| self.place.is_none())
    }

    /// Directs the next connection to `place`, which a Sentinel or cluster server has named as the node's address.
    /// `master_for_s` says for how many seconds the Sentinels have known that server as the master, and is 0 without
    /// Sentinels. Fails after too many redirections in a row.
    pub(super) fn send_on(&mut self, place: ServerAddress, master_for_s: u64) -> Result<(), Fault> {
        self.hops += 1;
        if self.hops > HOPS_MAX {
            return Err(Fault::new(FaultKind::Refused, "the servers of the cluster redirect the client in a loop"));
        }
        let seed = self.next_seed_at(&place);
        if self.sentinel_login().is_some() {
            self.failed = 0;
            self.current = (self.current + 1) % self.seeds.len();
        }
        self.master_for_s = master_for_s;
        self.next = Some(Arc::clone(&seed.endpoint));
        self.place = Some(seed);
        Ok(())
    }

    /// Returns a route that leads only to `place`, the cluster server that an ASK redirection names. The connection to
    /// that server uses this route's TLS settings.
    pub(super) fn for_importer(&self, place: ServerAddress) -> Route {
        Route::through(vec![self.seed_at(&place)], None)
    }

    /// The address to which the current connection goes.
    fn dialled(&self) -> &Seed {
        self.place.as_ref().unwrap_or(&self.start)
    }

    pub(super) fn dialled_address(&self) -> ServerAddress {
        ServerAddress { host: self.dialled().host.clone(), name: None, port: self.dialled().port }
    }

    /// The id of the member that the latest topology lists at the address to which the client was redirected.
    pub(super) fn expected_id(&self) -> Option<String> {
        let dialled = self.place.is_some().then(|| self.dialled_address())?;
        let is_there = |it: &&Member| it.address.as_ref().is_some_and(|address| address.is_named_by(&dialled));
        self.known_topology.members().iter().find(is_there).map(|member| member.id.clone())
    }

    /// Whether the server that is being dialled may not be the one that the client means, so that even a permanent error
    /// there is no reason to stop.
    pub(super) fn may_be_wrong_server(&self) -> bool {
        self.source.is_remembered() || self.has_fallback()
    }

    /// Fails unless the server that has answered with `topology` belongs to the client's cluster. The client then knows
    /// the cluster by that topology. `next` is where the server sends the client, if anywhere.
    pub(super) fn check_cluster(
        &mut self,
        topology: &Arc<Topology>,
        next: Option<&ServerAddress>,
    ) -> Result<(), Fault> {
        if !topology.is_of_cluster(&self.known_topology, self.source) {
            // The cluster may have been rebuilt, which only the URL can confirm.
            self.has_skipped_url |= self.follows_moved;
            return Err(Fault::new(FaultKind::Refused, "does not belong to the client's cluster"));
        }
        if !topology.members().is_empty() && self.sentinels.is_none() {
            // The cluster keeps naming a dead master until its failover, although it only remembers that address too.
            let mut dead =
                topology.members().iter().filter(|it| it.is_unreachable).filter_map(|it| it.address.as_ref());
            let is_dead = next.is_some_and(|next| dead.any(|address| address.is_named_by(next)));
            self.source = if is_dead { AddressSource::RememberedMember } else { AddressSource::Redirection };
            self.known_topology = Arc::clone(topology);
        }
        Ok(())
    }

    /// Called after a handshake, to check that the connected server can serve as the node. This can fail because the
    /// server is a replica, or because the URL lists several hosts although the server is not in a cluster. `members`
    /// are the cluster's other servers, which are kept as fallback addresses; `None` outside a cluster. Also records in
    /// `info` for how long the Sentinels have known the server as the master.
    pub(super) fn arrive(
        &mut self,
        now: Now,
        info: &mut ServerInfo,
        members: Option<Vec<ServerAddress>>,
    ) -> Result<(), Fault> {
        self.hops = 0;
        self.has_skipped_url = false;
        self.keep_endpoint_type();
        self.has_met_cluster |= members.is_some();
        match members {
            _ if self.sentinels.is_some() => {}
            Some(members) => self.remember(members),
            // The URL lists several hosts, but the server is not in a cluster. The user probably meant the hosts as
            // independent nodes, so using only one of them would be unsafe.
            None if self.has_several_hosts() && self.place.is_none() => {
                return Err(Fault::new(FaultKind::Permanent, SEVERAL));
            }
            None => {}
        }
        self.check_role(now, info)
    }

    /// Adds the members of the cluster to the addresses at which a connection can start. If no host in the URL answers
    /// later, these members may know which server has the node's hash slot.
    fn remember(&mut self, members: Vec<ServerAddress>) {
        let members: Vec<_> = members.iter().map(|member| self.seed_at(member)).collect();
        (self.is_start_remembered, self.current, self.failed) = (false, 0, 0);
        self.seeds.truncate(self.names.len());
        for new in members {
            if !self.seeds.iter().any(|seed| seed.is_at(&new)) {
                self.seeds.push(new);
            }
        }
    }

    /// Fails with a temporary fault if the server is a replica and a recent failover may be the cause. Sentinels and
    /// the address of a managed service can still lead to the old master for a while after a failover.
    ///
    /// For a node without Sentinels, the result is `Ok` even for a replica in two cases: a master was reached before,
    /// or the first replica was reached at least `FAILOVER_NS` ago. It is then left to the state machine to reject the
    /// replica, and to decide whether that is a configuration error.
    fn check_role(&mut self, now: Now, info: &mut ServerInfo) -> Result<(), Fault> {
        if !info.is_replica {
            self.has_met_master = true;
            info.master_for_s = self.master_for_s;
            return Ok(());
        }
        if self.sentinels.is_some() {
            return Err(Fault::new(FaultKind::Refused, "is a replica, which the Sentinels still call the master"));
        }
        let since_mono_ns = *self.replica_since_mono_ns.get_or_insert(now.mono_ns);
        if self.has_met_master || now.mono_ns.saturating_sub(since_mono_ns) >= FAILOVER_NS {
            return Ok(());
        }
        Err(Fault::new(FaultKind::Refused, "is a replica; every node must be an independent master"))
    }

    /// After a failed connection, selects the next start address (seed). Returns true if that address is to be tried at
    /// once, and false if the failure must be reported first. One pass tries every host in the URL, but only one of the
    /// cluster members that are not in the URL, so that unreachable members do not delay the next try of the URL's
    /// hosts.
    pub(super) fn tries_another(&mut self, fault: &Fault) -> bool {
        let own = self.names.len();
        if let Some(other) = self.fallback_of(&self.start).filter(|_| self.place.is_none())
            && let Some(member) = self.seeds[own..].iter_mut().find(|member| member.is_at(&self.start))
        {
            *member = other;
        }
        let is_pass_over = !self.routes_by_slot || self.place.is_some() || self.failed + 1 == self.pass_length();
        if self.sentinels.is_none() && self.is_start_remembered && is_pass_over {
            // Rotate the cluster members that are not in the URL, so that a different one is asked next time. The one
            // that was just tried may be cut off from the cluster, and may keep reporting a master that is down.
            self.seeds[own..].rotate_left(1);
        }
        if self.place.is_some() {
            (self.current, self.failed) = (if self.sentinels.is_some() { self.current } else { 0 }, 0);
            return self.defer_failure(fault) || self.has_skipped_url;
        }
        let count = self.pass_length();
        self.current = (self.current + 1) % count;
        self.failed = (self.failed + 1) % count;
        self.failed != 0
    }

    /// After a failure that ends the pass, lets the next connection to a cluster begin at the first host in the URL. It
    /// would otherwise stay with the address that has failed.
    pub(super) fn start_over(&mut self) {
        if self.sentinels.is_none() {
            (self.current, self.failed) = (0, 0);
        }
    }

    /// Whether another Sentinel or cluster member would be tried at once if the current connection attempt failed.
    pub(super) fn has_another(&self) -> bool {
        self.place.is_none() && self.failed + 1 < self.pass_length()
    }

    fn pass_length(&self) -> usize {
        self.seeds.len().min(self.names.len() + if self.routes_by_slot { MEMBERS_ASKED_MAX } else { 1 })
    }

    /// Returns the failure to report when there is nothing left to try after `fault`.
    pub(super) fn conclude(&mut self, fault: Fault) -> Fault {
        self.with_unreported(self.explain(fault))
    }

    /// Adds the address of the server that failed to the text of `fault`, unless the route has only one address. If all
    /// Sentinels have failed, the text says so, but gives only the last Sentinel's address and error.
    pub(super) fn explain(&self, fault: Fault) -> Fault {
        if self.place.is_none() && self.sentinels.is_none() && self.seeds.len() == 1 {
            return fault;
        }
        let intro = if self.sentinel_login().is_some() { "no Sentinel reports the master's address; " } else { "" };
        let place = self.dialled().address();
        let is_named = fault.text.contains(&place);
        let text = if is_named { format!("{intro}{}", fault.text) } else { format!("{intro}{place}: {}", fault.text) };
        Fault::new(if self.source.is_remembered() { temporary(fault.kind) } else { fault.kind }, shortened(text))
    }
}

fn temporary(kind: FaultKind) -> FaultKind {
    if matches!(kind, FaultKind::Permanent | FaultKind::Protocol) { FaultKind::Refused } else { kind }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(port: u16) -> ServerAddress {
        ServerAddress { host: "127.0.0.1".into(), name: None, port }
    }

    fn through(ports: std::ops::Range<u16>) -> Route {
        Route::through(ports.map(|port| Seed::tcp("127.0.0.1", port, None)).collect(), None)
    }

    fn refusal() -> Fault {
        Fault::new(FaultKind::Unreachable, "connection refused")
    }

    /// The port to which the next connection goes.
    fn port(route: &mut Route) -> u16 {
        let shown = format!("{:?}", route.depart());
        let port = shown.split_once("port: ").and_then(|(_, rest)| rest.split([',', ' ']).next()?.parse().ok());
        port.unwrap_or_else(|| panic!("{shown}"))
    }

    #[test]
    fn every_connection_starts_at_the_url_and_is_sent_on_a_few_times() {
        let mut route = through(1..2);
        assert_eq!(port(&mut route), 1);
        for _ in 0..HOPS_MAX {
            route.send_on(place(2), 0).unwrap();
            assert_eq!(port(&mut route), 2);
        }
        assert!(route.send_on(place(2), 0).is_err());
        assert_eq!(port(&mut route), 1);
        route.send_on(place(2), 0).expect("a new connection");
    }

    #[test]
    fn a_server_that_does_not_name_the_host_means_its_own() {
        let mut route = through(1..2);
        for (host, expected) in [("", "127.0.0.1"), ("10.0.0.1", "10.0.0.1"), ("", "127.0.0.1")] {
            route.depart();
            route.send_on(ServerAddress { host: host.into(), name: None, port: 2 }, 0).unwrap();
            let next = format!("{:?}", route.depart());
            assert!(next.contains(&format!("{expected:?}")), "{next}");
        }
    }

    #[test]
    fn a_replica_is_taken_for_a_mistake_when_a_failover_would_be_over() {
        let mut route = through(1..2);
        let at = |ns: u64| Now { lease_ns: ns, mono_ns: ns };
        let mut replica = ServerInfo { is_replica: true, ..ServerInfo::default() };
        for (passed_ns, is_refused) in [(0, true), (FAILOVER_NS - 1, true), (FAILOVER_NS, false)] {
            let answer = route.check_role(at(7 + passed_ns), &mut replica);
            assert_eq!(answer.is_err_and(|fault| fault.kind == FaultKind::Refused), is_refused);
        }
        // If a master was seen at the address before, the core decides about the replica, because it may have leases
        // there.
        let mut route = through(1..2);
        route.check_role(at(0), &mut ServerInfo::default()).expect("a master");
        assert_eq!(route.check_role(at(1), &mut replica), Ok(()));
    }

    #[test]
    fn each_sentinel_is_asked_once_before_a_failure_is_reported() {
        let mut route = through(1..4).watched(Login::default());
        let refused = Fault::new(FaultKind::Unreachable, "connection refused (127.0.0.1:3)");
        for (sentinel, is_last) in [(1, false), (2, false), (3, true), (1, false)] {
            assert!(port(&mut route) == sentinel && route.sentinel_login().is_some());
            assert_eq!(route.tries_another(&refusal()), !is_last);
            if is_last {
                let text = route.explain(refused.clone()).text;
                assert_eq!(&*text, "no Sentinel reports the master's address; connection refused (127.0.0.1:3)");
                let silent = Fault::new(FaultKind::Unreachable, "no answer");
                assert_eq!(
                    &*route.explain(silent).text,
                    "no Sentinel reports the master's address; 127.0.0.1:3: no answer"
                );
            }
        }
        // The second Sentinel answers. The next connection asks another one, in case this answer is out of date.
        assert_eq!(port(&mut route), 2);
        route.send_on(place(7), 61).unwrap();
        assert_eq!(port(&mut route), 7);
        let mut master = ServerInfo::default();
        route.arrive(Now::default(), &mut master, None).expect("a master");
        assert_eq!(master.master_for_s, 61);
        assert!(route.sentinel_login().is_none() && !route.tries_another(&refusal()));
        assert_eq!(port(&mut route), 3);
    }

    #[test]
    fn members_of_a_cluster_are_asked_while_nobody_in_the_url_answers() {
        let mut route = through(1..3);
        let mut master = ServerInfo::default();
        assert_eq!(port(&mut route), 1);
        let members = [5, 1, 6].map(place).to_vec();
        route.arrive(Now::default(), &mut master, Some(members)).expect("a master");
        let fail = |route: &mut Route, expected: u16, is_last: bool| {
            assert_eq!((port(route), route.tries_another(&refusal())), (expected, !is_last));
        };
        for member in [5, 6] {
            fail(&mut route, 1, false);
            fail(&mut route, 2, false);
            fail(&mut route, member, true);
            let fault = route.explain(Fault::new(FaultKind::Unreachable, "no answer"));
            assert_eq!(*fault.text, format!("127.0.0.1:{member}: no answer"));
        }
        fail(&mut route, 1, false);
        fail(&mut route, 2, false);
        // The member names a dead master. The next time, another member is asked.
        assert_eq!(port(&mut route), 5);
        route.send_on(place(9), 0).unwrap();
        fail(&mut route, 9, true);
        fail(&mut route, 1, false);
        fail(&mut route, 2, false);
        assert_eq!(port(&mut route), 6);
        route.arrive(Now::default(), &mut master, Some(Vec::new())).expect("a master");
        assert_eq!(port(&mut route), 1, "it begins at the URL again");
    }

    #[test]
    fn several_hosts_that_are_no_cluster_are_refused() {
        let mut route = through(1..3);
        route.depart();
        let fault = route.arrive(Now::default(), &mut ServerInfo::default(), None).expect_err("independent servers");
        assert!(fault.kind == FaultKind::Permanent && fault.text.contains("one URL for each"), "{fault:?}");
    }

    #[test]
    fn members_are_called_by_name_if_the_url_has_one() {
        for (host, expected) in [("10.0.0.9", "10.0.0.1"), ("cluster.example", "one.example")] {
            let mut route = Route::through(vec![Seed::tcp(host, 1, None)], None);
            let member = ServerAddress { host: "10.0.0.1".into(), name: Some("one.example".into()), port: 1 };
            assert_eq!(route.seed_at(&member).host, expected);
            route.send_on(member, 0).unwrap();
            assert!(format!("{:?}", route.depart()).contains(expected));
        }
    }
}
