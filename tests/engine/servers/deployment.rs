//! How a cluster is deployed: which addresses its members announce, which of them a client can reach, and who has the
//! address of a former member.
//!
//! The model resolves no host names, so a member's name is a second IP address.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use keyspace::Answer;

use super::cluster::Cluster;
use super::node::Role;
use super::{host, with};

/// The host of a load balancer. Port 6379 leads to one member, and the members' own ports lead to them.
pub const BALANCER: &str = "10.0.4.1";
const FIRST_OWN_PORT: usize = 7_000;

/// The values of `cluster-preferred-endpoint-type`.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub enum Preference {
    #[default]
    Ip,
    Hostname,
    Unknown,
}

/// What happens to a connection.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub enum Path {
    #[default]
    Works,
    IsRefused,
    DropsPackets,
}

#[derive(Debug, Default, Clone, Copy)]
pub struct Deployment {
    pub preference: Preference,
    /// The path to the members' IP addresses.
    pub ips: Path,
    /// The path to their names. `None`: they announce none.
    pub names: Option<Path>,
    /// No two members announce the same port.
    pub has_own_ports: bool,
    /// The member behind port 6379 of the load balancer.
    pub backend: usize,
    /// This member lists a former IP address for itself in `CLUSTER SLOTS`.
    pub has_moved: Option<usize>,
    /// An answer to `CLUSTER SLOTS` has this many more bytes.
    pub padding: usize,
}

/// What the cluster's members say and do besides their slots.
#[derive(Debug, Default)]
pub(super) struct Addresses {
    deployment: Deployment,
    /// The servers that belong to another cluster, each with its id there.
    pub(super) foreign: BTreeMap<usize, String>,
    /// A member that reaches no other, and its last answer to `CLUSTER SLOTS`.
    cut_off: Option<(usize, Answer)>,
    slots_requests: u64,
}

pub fn deploy(deployment: Deployment) {
    with(|network| network.cluster.addresses.deployment = deployment);
}

/// The host name that a member announces.
#[must_use]
pub fn name(server: usize) -> String {
    format!("10.0.3.{}", server + 1)
}

/// The master of another cluster gets the address of a member. If it `keeps_id`, it is that member, which
/// was removed and has joined the other cluster, and so it keeps its connections too.
pub fn reuse_address(server: usize, keeps_id: bool) {
    if !keeps_id {
        super::stop(server);
        super::start_empty(server);
    }
    let id = if keeps_id { format!("{server:040x}") } else { format!("{server:f>40x}") };
    with(|network| network.cluster.addresses.foreign.insert(server, id));
}

/// The server leaves cluster mode.
pub fn make_standalone(server: usize) {
    with(|network| network.nodes[server].role = Role::Standalone);
}

/// From now on, the server has a password that no client knows.
pub fn require_other_password(server: usize) {
    super::administer(server, &[b"CONFIG", b"SET", b"requirepass", b"other"]);
}

/// The user may no longer run this command on any member, such as `cluster|nodes`.
pub fn forbid(command: &str) {
    let rule = format!("-{command}");
    for member in with(|network| Vec::from_iter(network.cluster.members.keys().copied())) {
        super::administer(member, &[b"ACL", b"SETUSER", b"default", rule.as_bytes()]);
    }
}

/// The member loses contact with all others, and hears of no further change.
pub fn cut_off(server: usize) {
    with(|network| network.cluster.addresses.cut_off = Some((server, network.cluster.list_slots(server, None))));
}

/// How often clients have sent `CLUSTER SLOTS`, whether or not they may.
#[must_use]
pub fn slots_requests() -> u64 {
    with(|network| network.cluster.addresses.slots_requests)
}

impl Addresses {
    fn port(&self, server: usize) -> usize {
        if self.deployment.has_own_ports { FIRST_OWN_PORT + server } else { 6379 }
    }

    fn preferred_host(&self, server: usize, proxy: Option<usize>) -> Option<String> {
        match self.deployment.preference {
            Preference::Ip => Some(host(server, proxy)),
            Preference::Hostname => Some(name(server)),
            Preference::Unknown => None,
        }
    }

    /// The address in a redirection.
    pub(super) fn endpoint(&self, server: usize, proxy: Option<usize>) -> String {
        format!("{}:{}", self.preferred_host(server, proxy).unwrap_or_default(), self.port(server))
    }

    /// The address in `CLUSTER NODES`.
    pub(super) fn announced(&self, server: usize, proxy: Option<usize>) -> String {
        let name = self.deployment.names.map(|_| format!(",{}", name(server))).unwrap_or_default();
        format!("{}:{}@16379{name}", host(server, proxy), self.port(server))
    }

    /// The path to an address, and the server behind it if it is the load balancer's.
    pub(super) fn path_to(&self, address: &SocketAddr, subnet: u8) -> (Path, Option<usize>) {
        let behind_own_port = usize::from(address.port()).checked_sub(FIRST_OWN_PORT);
        match subnet {
            0 => (self.deployment.ips, None),
            3 => (self.deployment.names.expect("a name that was announced"), None),
            4 => (Path::Works, behind_own_port.or(Some(self.deployment.backend))),
            5 => (Path::IsRefused, None),
            _ => (Path::Works, None),
        }
    }

    pub(super) fn note(&mut self, words: &[&[u8]]) {
        self.slots_requests += u64::from(matches!(words, [b"CLUSTER", b"SLOTS"]));
    }

    pub(super) fn is_cut_off(&self, server: usize) -> bool {
        self.cut_off.as_ref().is_some_and(|(its, _)| *its == server)
    }

    /// The answer of another cluster's only master to `CLUSTER NODES`.
    pub(super) fn describe_foreign(&self, server: usize) -> Option<String> {
        let (id, address) = (self.foreign.get(&server)?, self.announced(server, None));
        let replica = format!("{:f>40} :0@0 slave,noaddr {id} 0 0 1 disconnected\n", "");
        Some(format!("{id} {address} myself,master - 0 0 1 connected 0-16383\n{replica}"))
    }
}

impl Cluster {
    /// The answer of `server` to `CLUSTER SLOTS`, with the addresses for a client behind `proxy`.
    pub(super) fn list_slots(&self, server: usize, proxy: Option<usize>) -> Answer {
        let addresses = &self.addresses;
        let describe = |number: usize, id: String| {
            let is_outdated = number == server && addresses.deployment.has_moved == Some(server);
            let host = if is_outdated { Some("10.0.5.1".to_owned()) } else { addresses.preferred_host(number, proxy) };
            let host = host.map_or(Answer::Nil, |host| Answer::Text(host.into()));
            let padding = Answer::Text(vec![b'.'; addresses.deployment.padding]);
            Answer::List(vec![host, Answer::of(addresses.port(number) as u64), Answer::Text(id.into()), padding])
        };
        if let Some(id) = addresses.foreign.get(&server) {
            return Answer::List(vec![Answer::List(vec![
                Answer::of(0),
                Answer::of(16_383),
                describe(server, id.clone()),
            ])]);
        }
        if let Some((_, last)) = addresses.cut_off.as_ref().filter(|_| addresses.is_cut_off(server)) {
            return last.clone();
        }
        let (owners, mut first) = (self.owners_known_to(server).unwrap_or_default(), 0);
        let list = |range: &[usize]| {
            let bounds = [first, first + range.len() as u64 - 1].map(Answer::of);
            first += range.len() as u64;
            let shard = [range[0]].into_iter().chain(self.replicas_of(range[0]));
            Answer::List(bounds.into_iter().chain(shard.map(|it| describe(it, format!("{it:040x}")))).collect())
        };
        Answer::List(owners.chunk_by(|one, next| one == next).map(list).collect())
    }
}
