//! Chooses the host at which a member of a cluster is dialled (`redis/cluster/endpoints.rs` has the rule).
//!
//! Two endpoint types take turns after failures. The client asks the cluster again between two tries, so that it notices
//! a failover as early as with a single type.

use super::Route;
use super::seed::{Fallback, Seed};
use crate::core::request::{Fault, shortened};
use crate::redis::cluster::{EndpointType, ServerAddress, endpoints};

/// The endpoint types of one route, and how they have failed.
#[derive(Default)]
pub(super) struct HostChoice {
    /// The type to try first, and the one to try if that fails. They are equal once the URL's own type has led to the
    /// master. `None` until a handshake has chosen them.
    pub(super) types: Option<[EndpointType; 2]>,
    /// The last address that has failed although it has a fallback.
    failed: Option<Seed>,
    /// A failure that is reported only if the other type fails too, and whether it is that of the first type.
    unreported: Option<(Fault, bool)>,
}

impl Route {
    /// Whether a handshake has yet to choose the endpoint types.
    pub(in crate::engine) fn lacks_endpoint_types(&self) -> bool {
        self.hosts.types.is_none()
    }

    pub(in crate::engine) fn set_endpoint_types(&mut self, types: [EndpointType; 2]) {
        self.hosts.types.get_or_insert(types);
    }

    fn endpoint_types(&self) -> [EndpointType; 2] {
        self.hosts.types.unwrap_or_else(|| endpoints::default_types(&self.dialled().host))
    }

    /// The host at which a server that a Sentinel or a cluster has named is dialled first.
    pub(in crate::engine) fn host_of<'a>(&'a self, address: &'a ServerAddress) -> &'a str {
        self.endpoint_types()[0].host(address, &self.dialled().host)
    }

    /// Returns the seed for that host.
    pub(in crate::engine) fn seed_at(&self, address: &ServerAddress) -> Seed {
        let types = self.endpoint_types();
        let [host, other] = types.map(|it| it.host(address, &self.dialled().host));
        let fallback = (other != host).then(|| Fallback { host: other.to_owned(), types });
        Seed { fallback, ..Seed::known_as(host, address.port, self.tls.clone(), &self.names) }
    }

    /// Returns the seed for the other host of the same server, if it has one.
    pub(in crate::engine) fn fallback_of(&self, seed: &Seed) -> Option<Seed> {
        let Fallback { host, types: [own, other] } = seed.fallback.as_ref()?;
        let fallback = Some(Fallback { host: seed.host.clone(), types: [*other, *own] });
        Some(Seed { fallback, ..Seed::known_as(host, seed.port, self.tls.clone(), &self.names) })
    }

    /// Returns the seed whose turn it is for a server to which the client is redirected.
    pub(super) fn next_seed_at(&self, address: &ServerAddress) -> Seed {
        let seed = self.seed_at(address);
        let has_failed = self.hosts.failed.as_ref().is_some_and(|failed| failed.is_at(&seed));
        if has_failed { self.fallback_of(&seed).unwrap_or(seed) } else { seed }
    }

    /// Whether the client was redirected to a server that has another host.
    pub(super) fn has_fallback(&self) -> bool {
        self.place.as_ref().is_some_and(|place| place.fallback.is_some())
    }

    /// Records that the server to which the client was redirected has failed. Returns true if its other host is to be
    /// tried before the failure is reported.
    pub(super) fn defer_failure(&mut self, fault: &Fault) -> bool {
        let Some(Fallback { types: [own, _], .. }) = self.dialled().fallback else { return false };
        self.hosts.failed = self.place.clone();
        if self.source.is_remembered() || self.hosts.unreported.is_some() {
            return false;
        }
        self.hosts.unreported = Some((self.explain(fault.clone()), own == self.endpoint_types()[0]));
        true
    }

    /// Adds the unreported failure at the other host to `fault`. The first type decides whether the result is a
    /// configuration error, because the second is only a guess.
    pub(super) fn with_unreported(&mut self, fault: Fault) -> Fault {
        let Some((earlier, is_first)) = self.hosts.unreported.take().filter(|_| self.has_fallback()) else {
            return fault;
        };
        let [first, second] = if is_first { [earlier, fault] } else { [fault, earlier] };
        Fault { text: shortened(format!("{}; {}", first.text, second.text)), ..first }
    }

    /// Prefers the endpoint type of the current connection, which has led to the master, and forgets the failures.
    ///
    /// The URL's own type remains the second choice. One success proves little: a name may stop working, or belong to a
    /// load balancer that has chosen the master by chance.
    pub(super) fn keep_endpoint_type(&mut self) {
        let [of_url, _] = endpoints::default_types(&self.names[0]);
        let proven = self.dialled().fallback.as_ref().map(|fallback| [fallback.types[0], of_url]);
        self.hosts = HostChoice { types: proven.or(self.hosts.types), ..HostChoice::default() };
    }
}
