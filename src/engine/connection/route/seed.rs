//! An address that the client dials, with the endpoint for it.

use std::sync::Arc;

use crate::net::stream::Endpoint;
use crate::net::tls::TlsContext;
use crate::redis::cluster::EndpointType;

/// The address of a host in the URL, or of a server that a Sentinel or a cluster has named.
#[derive(Clone)]
pub(in crate::engine) struct Seed {
    pub(super) host: String,
    pub(super) port: u16,
    pub(in crate::engine) endpoint: Arc<Endpoint>,
    /// Set for a member of a cluster that may be reachable at another host instead.
    pub(super) fallback: Option<Fallback>,
}

/// A member's alternative host (its name or IP address), until the client knows which of the two hosts is reachable.
#[derive(Clone)]
pub(super) struct Fallback {
    pub(super) host: String,
    /// The endpoint types of the seed's own host and of the alternative host, in this order.
    pub(super) types: [EndpointType; 2],
}

impl Seed {
    pub(in crate::engine) fn tcp(host: &str, port: u16, tls: Option<Arc<TlsContext>>) -> Seed {
        Seed::with_certificate_names(host, port, tls, &Arc::default())
    }

    /// Creates the seed for one of a URL's `hosts`. Its TLS certificate may be for any of those hosts, because the
    /// members of a cluster may share one certificate that names only the cluster's endpoint.
    pub(in crate::engine) fn for_url_host(
        host: &str,
        port: u16,
        tls: Option<Arc<TlsContext>>,
        hosts: &[(String, u16)],
    ) -> Seed {
        let names = hosts.iter().map(|(name, _)| name.clone()).filter(|name| name != host).collect();
        Seed::with_certificate_names(host, port, tls, &names)
    }

    /// Creates the seed for a server whose TLS certificate may be for `host` or for one of `names`.
    pub(super) fn with_certificate_names(
        host: &str,
        port: u16,
        tls: Option<Arc<TlsContext>>,
        names: &Arc<[String]>,
    ) -> Seed {
        let endpoint = Arc::new(Endpoint::with_certificate_names(host, port, tls, names));
        Seed { host: host.to_owned(), port, endpoint, fallback: None }
    }

    pub(in crate::engine) fn unix(endpoint: Endpoint) -> Seed {
        Seed { host: "localhost".to_owned(), port: 0, endpoint: Arc::new(endpoint), fallback: None }
    }

    /// The host and port, for messages.
    pub(in crate::engine) fn address(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }

    pub(super) fn has_same_address(&self, other: &Seed) -> bool {
        self.host == other.host && self.port == other.port
    }
}
