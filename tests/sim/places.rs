//! A node tells a waiter that its turn has come only if the waiter has read its place since it last renewed it.

use std::collections::VecDeque;

use redlock::core::request::{Bytes, Reply, Request, RequestKind};

use crate::net::ConnId;
use crate::world::World;

const ATTENTION: &str = "a waiter behind others reads its place";

/// The renewals on one connection that have not been checked yet.
#[derive(Debug, Default)]
pub struct Renewals {
    unanswered: VecDeque<Renewal>,
    /// Their answers say that others are ahead. The machine may be holding those answers back until `WAIT` returns.
    behind_others: Vec<Renewal>,
    unanswered_waits: usize,
}

/// A request to join a queue or stay in it.
#[derive(Debug)]
struct Renewal {
    ticket: Bytes,
    /// The client has since read the place, renewed it again or left it.
    is_followed: bool,
    /// How many requests to the node had timed out before this one was made.
    timeouts: u64,
}

impl World {
    /// A client sends a request.
    pub fn note_place(&mut self, conn: ConnId, request: &Request) {
        let timeouts = self.timeouts_on(conn);
        let Renewals { unanswered, behind_others, unanswered_waits } = &mut self.conns[conn].renewals;
        *unanswered_waits += usize::from(request.kind() == RequestKind::Confirm);
        let (Request::Enqueue { ticket, .. } | Request::Turn { ticket, .. } | Request::Leave { ticket, .. }) = request
        else {
            return;
        };
        let earlier = unanswered.iter_mut().chain(behind_others).filter(|renewal| renewal.ticket == *ticket);
        earlier.for_each(|renewal| renewal.is_followed = true);
        if let Request::Enqueue { .. } = request {
            unanswered.push_back(Renewal { ticket: ticket.clone(), is_followed: false, timeouts });
        }
    }

    /// A client has handled the answer to a request, or the news that the server lacks its script (`None`). An answer
    /// that comes after a timeout may be ignored.
    pub fn check_attention(&mut self, conn: ConnId, kind: RequestKind, reply: Option<&Reply>) {
        let (client, node, timeouts) = (self.conns[conn].client, self.conns[conn].node, self.timeouts_on(conn));
        let Renewals { unanswered, behind_others, unanswered_waits } = &mut self.conns[conn].renewals;
        match kind {
            RequestKind::Enqueue => {
                behind_others.extend(unanswered.pop_front().filter(|_| matches!(reply, Some(Reply::Count(1..)))));
            }
            RequestKind::Confirm => *unanswered_waits -= 1,
            _ => {}
        }
        if *unanswered_waits == 0
            && behind_others.drain(..).any(|renewal| !renewal.is_followed && renewal.timeouts == timeouts)
            && self.clients[client].links[node].conn() == Some(conn)
        {
            self.fail(ATTENTION, format!("n{node} cannot tell c{client} that its turn has come"));
        }
    }

    fn timeouts_on(&self, conn: ConnId) -> u64 {
        let on = &self.conns[conn];
        self.clients[on.client].machine.stats().nodes[on.node].timeouts
    }
}
