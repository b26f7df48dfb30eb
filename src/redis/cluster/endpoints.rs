//! Decides whether the members of a cluster are dialled at their IP addresses, at their announced host names, or at the
//! host where the client has reached another member.
//!
//! The client uses the same endpoint type as for the first member, unless the cluster prefers another type. If that
//! fails, the client tries a second type. It cannot rely on `cluster-preferred-endpoint-type` alone, because that
//! setting defaults to `ip` even in clusters whose certificates or routes work only with host names.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::ServerAddress;
use crate::core::router::Topology;

/// With more slot ranges than this, `CLUSTER SLOTS` is not sent just to learn the preferred endpoint type, and only IP
/// addresses and host names are tried. The reply would be too long, because it repeats a master and its replicas for
/// each range.
const RANGES_MAX: usize = 1_024;

/// Which host is dialled for a member. These correspond to the values of `cluster-preferred-endpoint-type`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EndpointType {
    Ip,
    Hostname,
    /// `unknown-endpoint`: the host at which the client has reached another member, such as a load balancer.
    SameHost,
}

impl EndpointType {
    /// The host to dial for `address`. `current` is the host of the server that has reported it.
    pub(crate) fn host<'a>(self, address: &'a ServerAddress, current: &'a str) -> &'a str {
        match (self, &address.name) {
            (EndpointType::SameHost, _) => current,
            (_, Some(name)) if self == EndpointType::Hostname || address.host.is_empty() => name,
            _ if address.host.is_empty() => current,
            _ => &address.host,
        }
    }
}

/// The endpoint types to try, in order, if the first member was dialled at `host` and the cluster states no preference.
pub(crate) fn default_types(host: &str) -> [EndpointType; 2] {
    use EndpointType::{Hostname, Ip};
    if host.parse::<IpAddr>().is_ok() { [Ip, Hostname] } else { [Hostname, Ip] }
}

/// Whether to query the cluster's preferred endpoint type. That is unnecessary if the client has reached this member at
/// an address that the member lists for itself, because the other members can then be dialled in the same way.
pub(in crate::redis) fn needs_preferred_endpoints(from_nodes: &Topology, dialled: &ServerAddress) -> bool {
    let own_address = from_nodes.myself().and_then(|myself| myself.address.as_ref());
    let ranges: usize = from_nodes.masters().map(|master| master.slots.len()).sum();
    !own_address.is_some_and(|address| address.is_named_by(dialled)) && ranges <= RANGES_MAX
}

/// Chooses the endpoint types to try, in order. `from_slots` is the reply to `CLUSTER SLOTS`, which has the preferred
/// endpoints.
///
/// A preference for IP addresses does not come first. It is the default, and a useless address tends to hang, whereas a
/// useless name usually fails at once.
pub(in crate::redis) fn choose_types(
    from_nodes: &Topology,
    from_slots: &Topology,
    dialled: &ServerAddress,
) -> [EndpointType; 2] {
    let preference = from_nodes.masters().filter(|master| !master.is_myself).find_map(|master| {
        let address = master.address.as_ref()?;
        let preferred = &from_slots.master(&master.id)?.address.as_ref()?.host;
        if preferred.is_empty() {
            Some(EndpointType::SameHost)
        } else if address.name.as_ref() == Some(preferred) {
            Some(EndpointType::Hostname)
        } else {
            None
        }
    });

    let guess = default_types(&dialled.host);
    match preference {
        Some(EndpointType::Hostname) => [EndpointType::Hostname, EndpointType::Ip],
        Some(EndpointType::SameHost) if have_distinct_ports(from_nodes) => [EndpointType::SameHost, guess[0]],
        _ => guess,
    }
}

/// Whether no two masters have the same port. Otherwise they cannot all be reached at one host.
fn have_distinct_ports(from_nodes: &Topology) -> bool {
    let mut ports = BTreeSet::new();
    for address in from_nodes.masters().filter_map(|master| master.address.as_ref()) {
        if !ports.insert(address.port) {
            return false;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::EndpointType::{Hostname, Ip, SameHost};
    use super::*;
    use crate::core::router::Member;
    use crate::redis::cluster::nodes;

    const NODES: &str = "a 10.0.0.1:1@11,one myself,master - 0 0 1 connected 0-99\n\
                         b 10.0.0.2:2@12,two master - 0 0 2 connected 100-16383\n";

    fn at(host: &str) -> ServerAddress {
        ServerAddress { host: host.to_owned(), name: None, port: 1 }
    }

    /// An answer to `CLUSTER SLOTS` that lists the second master at this host.
    #[expect(clippy::single_range_in_vec_init, reason = "a member has a list of ranges")]
    fn preferring(host: &str) -> Topology {
        let master = Member { id: "b".into(), address: Some(at(host)), slots: vec![100..=100], ..Member::default() };
        Topology::new(vec![master])
    }

    #[test]
    fn the_preference_is_asked_for_only_behind_another_address() {
        let asks =
            ["10.0.0.1", "one", "service"].map(|host| needs_preferred_endpoints(&nodes::parse(NODES), &at(host)));
        assert_eq!(asks, [false, false, true]);
        let scattered = NODES.replace("0-99", &String::from_iter((0..RANGES_MAX).map(|slot| format!("{slot} "))));
        assert!(!needs_preferred_endpoints(&nodes::parse(&scattered), &at("service")));
    }

    #[test]
    fn a_preference_comes_first_unless_it_is_the_default() {
        for (preferred, dialled, expected) in [
            ("10.0.0.2", "service", [Hostname, Ip]),
            ("10.0.0.2", "10.9.9.9", [Ip, Hostname]),
            ("two", "10.9.9.9", [Hostname, Ip]),
            ("", "10.9.9.9", [SameHost, Ip]),
            ("", "service", [SameHost, Hostname]),
        ] {
            assert_eq!(
                choose_types(&nodes::parse(NODES), &preferring(preferred), &at(dialled)),
                expected,
                "{preferred}"
            );
        }
    }

    #[test]
    fn masters_with_the_same_port_are_not_sought_at_one_host() {
        let from_nodes = nodes::parse(&NODES.replace(":2@", ":1@"));
        assert_eq!(choose_types(&from_nodes, &preferring(""), &at("10.9.9.9")), [Ip, Hostname]);
    }
}
