//! What proxies, load balancers and name servers do to connections in ordinary operation.

use std::virtual_time;

use super::{Connection, ConnectionId, Network, change_proxy, with};

/// The URL of a proxy. It can also stand for a host name, as one client resolves it.
#[must_use]
pub fn url(proxy: usize) -> String {
    format!("redis://10.0.2.{}", proxy + 1)
}

/// New connections through the proxy go to this server.
pub fn lead(proxy: usize, server: usize) {
    change_proxy(proxy, |proxy| proxy.node = server);
}

/// Closes the server's connections on which nothing has been sent for this time.
pub fn close_idle(server: usize, idle_ns: u64) {
    let is_idle = |connection: &Connection| connection.used_ns + idle_ns <= virtual_time::now_ns();
    with(|network| network.hang_up_all(server, is_idle));
}

/// Closes all connections of the server, as `CLIENT KILL TYPE normal` does.
pub fn close_all(server: usize) {
    with(|network| network.hang_up_all(server, |_| true));
}

/// Each connection that the server has now is closed as soon as its next requests are answered.
pub fn drain(server: usize) {
    with(|network| {
        let connections = network.connections.values_mut().filter(|connection| connection.node == server);
        connections.for_each(|connection| connection.is_draining = true);
    });
}

impl Network {
    /// The connections that are open on the server, and have this property.
    pub(super) fn clients_of(&self, server: usize, is_meant: impl Fn(&Connection) -> bool) -> Vec<ConnectionId> {
        let open = self.connections.iter().filter(|(_, it)| it.node == server && it.session.is_some());
        open.filter(|(_, connection)| is_meant(connection)).map(|(&id, _)| id).collect()
    }

    pub(super) fn hang_up_all(&mut self, server: usize, is_meant: impl Fn(&Connection) -> bool) {
        self.clients_of(server, is_meant).into_iter().for_each(|id| self.hang_up(id));
    }

    pub(super) fn close_if_drained(&mut self, id: ConnectionId) {
        let draining = self.connections.get(&id).filter(|connection| connection.is_draining);
        let session = draining.and_then(|connection| connection.session.as_ref());
        if session.is_some_and(|session| session.input.is_empty() && session.confirmed_ns.is_none()) {
            self.hang_up(id);
        }
    }
}
