//! The state of one client: its router, its links, its calls, and what the checks know of it.

use std::sync::Arc;

use redlock::core::claim::Claim;
use redlock::core::machine::Machine;
use redlock::core::machine::closing::Closing;
use redlock::core::redial::Redial;
use redlock::core::router::{self, CallId, LinkId, MasterLink, Router, ServerAddress, SoughtMaster, Topology};
use redlock::core::slot::HashSlot;

use super::dialer::Route;
use super::knobs::{Knobs, ORDINARY_TTL_MAX_MS};
use super::members::{Member, address, member_at};
use crate::rng::{Chance, Rng, TokenId};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Phase {
    /// No connection is made until the router asks for one.
    #[default]
    Dormant,
    Resting {
        until_ns: u64,
    },
    Greeting {
        conn: usize,
        until_ns: u64,
    },
    Ready {
        conn: usize,
    },
}

#[derive(Debug, Default)]
pub struct Link {
    /// Where the cluster last said that the link's master is.
    pub last_address: Option<Member>,
    pub route: Route,
    pub sought: SoughtMaster,
    pub known: Arc<Topology>,
    pub phase: Phase,
    pub redial: Redial,
    /// The master to which its machine was last connected.
    pub met: Option<usize>,
    pub next_refresh_ns: u64,
}

impl Link {
    pub fn conn(&self) -> Option<usize> {
        match self.phase {
            Phase::Greeting { conn, .. } | Phase::Ready { conn } => Some(conn),
            Phase::Dormant | Phase::Resting { .. } => None,
        }
    }

    pub fn is_ready(&self) -> bool {
        matches!(self.phase, Phase::Ready { .. })
    }

    pub fn deadline_ns(&self) -> Option<u64> {
        match self.phase {
            Phase::Resting { until_ns } | Phase::Greeting { until_ns, .. } => Some(until_ns),
            Phase::Dormant | Phase::Ready { .. } => None,
        }
    }
}

impl MasterLink for Link {
    fn new_sibling(&self) -> Link {
        Link { known: Arc::clone(&self.known), route: self.route.sibling(), ..Link::default() }
    }

    fn is_dormant(&self) -> bool {
        self.phase == Phase::Dormant
    }

    fn sought_master(&self) -> &SoughtMaster {
        &self.sought
    }

    fn set_sought_slot(&mut self, slot: HashSlot) {
        self.sought.slot = Some(slot);
    }

    fn set_master(&mut self, master: &router::Member) {
        (self.last_address, self.sought.id) = (master.address.as_ref().and_then(member_at), master.id.clone());
    }

    fn master_address(&self) -> String {
        self.last_address.map(|member| format!("{}:6379", address(member).host)).unwrap_or_default()
    }

    fn has_address(&self, named: &ServerAddress) -> bool {
        self.last_address.is_some_and(|member| address(member).is_named_by(named))
    }

    fn known_topology(&self) -> &Topology {
        &self.known
    }

    fn set_known_topology(&mut self, topology: Arc<Topology>) {
        self.known = topology;
    }
}

/// What a call is for. The numbers are those of holders.
#[derive(Debug, Clone)]
pub enum Asked {
    Lock {
        claim: Claim,
        ttl_ms: u64,
        is_single_try: bool,
        is_chosen: bool,
        extends_itself: bool,
    },
    Unlock(usize),
    UnlockToken(usize),
    /// By its lease or by its token.
    Extend(usize),
    WaitLost(usize),
    Inspect,
    Ready,
}

/// A call in progress.
#[derive(Debug, Clone)]
pub struct Pending {
    pub call: CallId,
    /// Unlike its id, this is never used again.
    pub number: u64,
    pub asked: Asked,
    pub slot: usize,
    /// The client and the thread that go on when it ends.
    pub worker: Option<(usize, usize)>,
    pub since_ns: u64,
    /// When its own waiting time is over.
    pub waits_until_ns: u64,
    pub is_cancelled: bool,
    /// Its client has released a lock in its slot since it began, perhaps at the same moment.
    pub has_met_release: bool,
    /// Its client knew of only one master when that gave the slot's keys away, and so takes the announcement for its turn.
    pub may_mistake_turn: bool,
    /// Its ticket in the lock's queue, and since when the server has that.
    pub ticket: Option<(TokenId, Option<u64>)>,
}

/// A thread.
#[derive(Debug, Clone, Default)]
pub struct Worker {
    pub holder: Option<usize>,
    /// The slot and the token of its last lease, which it may use again.
    pub last: Option<(usize, TokenId)>,
}

/// What the checks know of one client and one slot.
#[derive(Debug, Clone, Default)]
pub struct ClientSlot {
    /// The link to which the router sends the slot's requests, and how often that has changed.
    pub link: Option<LinkId>,
    pub link_changes: u64,
    /// How often the slot has paused since its last reply.
    pub pauses: u32,
    /// The longest TTL that the client has used for the first name, if that is a long one.
    pub long_ttl_ms: u64,
    /// A process of the slot's master has ended at this time, and the client cannot fail to notice that. It must not
    /// count grants until the second time.
    pub guarded_ns: Option<(u64, u64)>,
    /// The client was refused the lock, so it assumes that somebody holds it until this time.
    pub sighted_until_ns: u64,
    /// Until when the client may have kept a lock from its own calls, and from those of other clients.
    pub busy_until_ns: u64,
    pub blocks_until_ns: u64,
    pub fence: u64,
    /// How many of its requests were redirected during a long circle.
    pub redirections: u64,
}

pub struct Client {
    pub router: Router,
    pub chance: Chance,
    pub links: Vec<Link>,
    pub workers: Vec<Worker>,
    pub pending: Vec<Pending>,
    pub slots: Vec<ClientSlot>,
    /// The longest TTL that it has used, except for long ones.
    pub ordinary_ttl_ms: u64,
    pub wake_ns: u64,
    /// While it closes its handle, with the time limit.
    pub close: Option<(Closing, u64)>,
    pub has_ended: bool,
}

impl Client {
    pub fn new(client: usize, knobs: &Knobs, rng: Rng) -> Client {
        let mut machine = Machine::new(knobs.config()).with_ordinary_ttl_max_ms(ORDINARY_TTL_MAX_MS);
        machine.set_patience(knobs.patience);
        Client {
            router: Router::new(machine),
            chance: Chance { rng, client, tokens: 0 },
            links: vec![Link::default()],
            workers: vec![Worker::default(); knobs.workers],
            pending: Vec::new(),
            slots: vec![ClientSlot { link: Some(0), ..ClientSlot::default() }; knobs.slots.len()],
            ordinary_ttl_ms: 0,
            wake_ns: u64::MAX,
            close: None,
            has_ended: false,
        }
    }

    /// Whether its threads may begin calls.
    pub fn is_open(&self) -> bool {
        self.close.is_none() && !self.has_ended
    }
}
