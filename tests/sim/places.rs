//! A node tells a waiter that its turn has come only if the waiter has read its place since it last renewed it.

use redlock::core::request::{Bytes, Reply, Request, RequestKind};

use crate::net::ConnId;
use crate::world::World;

const ATTENTION: &str = "a waiter behind others reads its place";

/// A request to join a queue or stay in it, whose answer the client has not read yet.
#[derive(Debug)]
pub struct Renewal {
    ticket: Bytes,
    /// The client has since read the place, renewed it again or left it.
    is_followed: bool,
    /// How many requests to the node had timed out before this one was made.
    timeouts: u64,
}

impl World {
    /// A client sends a request.
    pub fn note_place(&mut self, conn: ConnId, request: &Request) {
        let (Request::Enqueue { ticket, .. } | Request::Turn { ticket, .. } | Request::Leave { ticket, .. }) = request
        else {
            return;
        };
        let earlier = self.conns[conn].renewals.iter_mut().filter(|renewal| renewal.ticket == *ticket);
        earlier.for_each(|renewal| renewal.is_followed = true);
        if let Request::Enqueue { .. } = request {
            let renewal = Renewal { ticket: ticket.clone(), is_followed: false, timeouts: self.timeouts_on(conn) };
            self.conns[conn].renewals.push_back(renewal);
        }
    }

    /// A client has handled the answer to a request, or the news that the server lacks its script (`None`). An answer
    /// that comes after a timeout may be ignored.
    pub fn check_attention(&mut self, conn: ConnId, kind: RequestKind, reply: Option<&Reply>) {
        let Some(renewal) = (kind == RequestKind::Enqueue).then(|| self.conns[conn].renewals.pop_front()).flatten()
        else {
            return;
        };
        let (client, node) = (self.conns[conn].client, self.conns[conn].node);
        if matches!(reply, Some(Reply::Count(1..)))
            && !renewal.is_followed
            && self.clients[client].links[node].conn() == Some(conn)
            && self.timeouts_on(conn) == renewal.timeouts
        {
            self.fail(ATTENTION, format!("n{node} cannot tell c{client} that its turn has come"));
        }
    }

    fn timeouts_on(&self, conn: ConnId) -> u64 {
        let on = &self.conns[conn];
        self.clients[on.client].machine.stats().nodes[on.node].timeouts
    }
}
