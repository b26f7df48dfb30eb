//! Connections: first in, first out in both directions, each message with its own delay.

use std::collections::{BTreeSet, VecDeque};

use redlock::core::invalidation::Invalidation;
use redlock::core::request::{Bytes, Lineage, Reply, Request, RequestKind, ServerInfo};

use crate::announcements::Move;
use crate::busy::Proof;
use crate::places::Renewals;
use crate::refusals::TrackedRead;
use crate::rng::TokenId;

pub type ConnId = usize;

/// A message to a server.
#[derive(Debug)]
pub enum Item {
    /// The handshake, which makes the server close an earlier connection.
    Hello {
        kill: Option<ConnId>,
    },
    Request(Request),
    /// The client has closed its end.
    Goodbye,
}

/// A message to a client.
#[derive(Debug)]
pub enum Message {
    Welcome(Box<ServerInfo>),
    /// With the kind of the request and, where it has one, its resource and token.
    Reply(RequestKind, Reply, Option<(u8, TokenId)>),
    Push(Invalidation),
    /// The server has forgotten the script of this kind of request.
    NoScript(RequestKind),
    /// MOVED: the request was not executed, and another server has the keys.
    Moved,
    /// The server has closed its end, or a middlebox pretends so.
    End,
}

/// One connection.
#[derive(Debug)]
pub struct Conn {
    pub client: usize,
    /// The node in the client's list.
    pub node: usize,
    /// The server behind its address, numbered like the nodes.
    pub server: usize,
    pub is_client_open: bool,
    /// Since when requests are answered in time: it is open at both ends, and what the last fault delayed has arrived.
    /// `u64::MAX`: they are not.
    pub steady_ns: u64,
    pub is_server_open: bool,
    /// The connection leads to the master that the server has replaced.
    pub is_to_former: bool,
    /// It was made after that replacement.
    pub is_misled: bool,
    pub announced_move: Move,
    /// The slot has left the server to which the connection leads.
    pub is_redirected: bool,
    /// The server to which the connection leads has become a replica of the node's master.
    pub is_to_replica: bool,
    /// The client has learned that the master may be elsewhere, and must send nothing new.
    pub is_being_left: bool,
    /// The server is blocked in `WAIT` until this time at the latest, and executes nothing else of this connection.
    pub blocked_until_ns: Option<u64>,
    /// When the server last began a `WAIT` for it.
    pub waited_ns: u64,
    /// What the server has said of its replication in the handshake.
    pub lineage: Lineage,
    /// The number of requests whose answers the client has not read.
    pub unanswered: usize,
    /// How many of them are requests to leave a queue.
    pub unanswered_leaves: usize,
    /// The client has read that a database was flushed.
    pub was_flushed: bool,
    /// It has changed data that no replica has confirmed to it yet.
    pub has_written: bool,
    pub proof: Proof,
    /// Messages in flight, with their time of arrival.
    pub to_server: VecDeque<(u64, Item)>,
    pub to_client: VecDeque<(u64, Message)>,
    pub last_to_server: u64,
    pub last_to_client: u64,
    /// Arrived at a stopped or blocked server, which will execute them when it continues.
    pub server_buffer: VecDeque<Item>,
    /// Arrived at a client that is not reading.
    pub client_buffer: VecDeque<Message>,
    /// `CLIENT CACHING YES` was the last command.
    pub tracks_next: bool,
    pub tracked_read: TrackedRead,
    pub renewals: Renewals,
    /// When the client last read a message.
    pub heard_ns: u64,
    /// Until then the server knows the script for releases, which it had to be sent again.
    pub remembers_until_ns: u64,
    /// Keys whose next change is pushed.
    pub watched: BTreeSet<Bytes>,
}

impl Conn {
    pub fn new(client: usize, node: usize, server: usize) -> Conn {
        Conn {
            client,
            node,
            server,
            is_client_open: true,
            steady_ns: u64::MAX,
            is_server_open: false,
            is_to_former: false,
            is_misled: false,
            announced_move: Move::default(),
            is_redirected: false,
            is_to_replica: false,
            is_being_left: false,
            blocked_until_ns: None,
            waited_ns: 0,
            lineage: Lineage::default(),
            unanswered: 0,
            unanswered_leaves: 0,
            was_flushed: false,
            has_written: false,
            proof: Proof::default(),
            to_server: VecDeque::new(),
            to_client: VecDeque::new(),
            last_to_server: 0,
            last_to_client: 0,
            server_buffer: VecDeque::new(),
            client_buffer: VecDeque::new(),
            tracks_next: false,
            tracked_read: TrackedRead::Obsolete,
            renewals: Renewals::default(),
            heard_ns: 0,
            remembers_until_ns: 0,
            watched: BTreeSet::new(),
        }
    }

    /// The client learns that its last read with tracking was refused, and must repeat it by this time.
    pub fn refuse_read(&mut self, due_ns: u64) {
        if self.tracked_read == TrackedRead::Sent {
            self.tracked_read = TrackedRead::Refused { due_ns };
        }
    }

    /// The server drops the connection, with all requests that have not been executed yet.
    pub fn forget_at_server(&mut self) {
        self.is_server_open = false;
        self.steady_ns = u64::MAX;
        self.to_server.clear();
        self.server_buffer.clear();
        self.blocked_until_ns = None;
        self.watched.clear();
    }
}
