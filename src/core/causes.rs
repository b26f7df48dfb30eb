//! Why a node has failed, as values that travel from where the failure arises to the caller's error. [`Fault`],
//! [`Reply`] and [`Failure`] are released and cannot get a field, so each has a counterpart here that adds the causes.
//! Not a stable interface.
//!
//! The algorithm only passes causes on. They are for callers, who would otherwise have to search the messages.

use std::ops::{BitOr, Deref, DerefMut};

use super::report::{Failure, Outcome};
use super::request::{Cause, Fault, FaultKind, MAX_NODES, NodeId, Reply};

/// A set of reasons for a fault. There can be several, because a server with two hosts can fail at each in another way.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Causes(u8);

impl Causes {
    /// None of the reasons below applies.
    pub const NONE: Causes = Causes(0);
    /// The server is loading its data.
    pub const LOADING: Causes = Causes(1);
    /// The server's cluster is down, or the lock's hash slot is migrating.
    pub const CLUSTER: Causes = Causes(1 << 1);
    /// The connection, or the attempt to make one, has timed out.
    pub const CONNECTION_TIMEOUT: Causes = Causes(1 << 2);
    /// The server accepts no further connections.
    pub const CONNECTION_LIMIT: Causes = Causes(1 << 3);
    /// The server has answered that the password is wrong or missing.
    pub const PASSWORD_REFUSED: Causes = Causes(1 << 4);
    /// There is no valid login, and the credential provider's last answer was a failure.
    pub const PROVIDER_FAILED: Causes = Causes(1 << 5);

    /// Whether all of `other` are in this set.
    #[must_use]
    pub fn contains(self, other: Causes) -> bool {
        self.0 & other.0 == other.0
    }
}

impl BitOr for Causes {
    type Output = Causes;

    fn bitor(self, other: Causes) -> Causes {
        Causes(self.0 | other.0)
    }
}

/// A [`Fault`] and its causes.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct FaultWithCauses {
    /// The part that the released API can express.
    pub fault: Fault,
    /// Why it has happened.
    pub causes: Causes,
}

impl FaultWithCauses {
    /// Like [`Fault::new`]. The fault has no causes yet.
    pub fn new(kind: FaultKind, text: impl Into<Box<str>>) -> FaultWithCauses {
        Fault::new(kind, text).into()
    }

    /// Like [`Fault::because`].
    #[must_use]
    pub fn because(self, cause: Cause) -> FaultWithCauses {
        self.fault.because(cause).with_causes(self.causes)
    }

    /// Returns the fault with these causes in addition to its own.
    #[must_use]
    pub fn with_causes(self, causes: Causes) -> FaultWithCauses {
        self.fault.with_causes(self.causes | causes)
    }
}

impl Fault {
    /// Puts `causes` beside the fault. Not a stable interface.
    #[doc(hidden)]
    #[must_use]
    pub fn with_causes(self, causes: Causes) -> FaultWithCauses {
        FaultWithCauses { fault: self, causes }
    }
}

impl From<Fault> for FaultWithCauses {
    fn from(fault: Fault) -> FaultWithCauses {
        fault.with_causes(Causes::NONE)
    }
}

impl From<Fault> for Box<FaultWithCauses> {
    fn from(fault: Fault) -> Box<FaultWithCauses> {
        Box::new(fault.into())
    }
}

impl Deref for FaultWithCauses {
    type Target = Fault;

    fn deref(&self) -> &Fault {
        &self.fault
    }
}

impl DerefMut for FaultWithCauses {
    fn deref_mut(&mut self) -> &mut Fault {
        &mut self.fault
    }
}

/// A [`Reply`] and the causes of its error, if it is one.
#[derive(Debug, Clone, Hash)]
pub(crate) struct ReplyWithCauses {
    pub(crate) reply: Reply,
    pub(crate) causes: Causes,
}

impl ReplyWithCauses {
    /// An error after which the request has certainly had no effect.
    pub(crate) fn refused(FaultWithCauses { fault, causes }: FaultWithCauses) -> ReplyWithCauses {
        ReplyWithCauses { reply: Reply::Refused(fault), causes }
    }

    /// An error after which the request may or may not have been applied.
    pub(crate) fn unclear(FaultWithCauses { fault, causes }: FaultWithCauses) -> ReplyWithCauses {
        ReplyWithCauses { reply: Reply::Unclear(fault), causes }
    }

    /// The error, if the reply is one.
    pub(crate) fn fault(&self) -> Option<FaultWithCauses> {
        let (Reply::Refused(fault) | Reply::Unclear(fault)) = &self.reply else { return None };
        Some(fault.clone().with_causes(self.causes))
    }
}

impl From<Reply> for ReplyWithCauses {
    fn from(reply: Reply) -> ReplyWithCauses {
        ReplyWithCauses { reply, causes: Causes::NONE }
    }
}

/// The causes of each node's fault, indexed by node.
pub type NodeCauses = [Causes; MAX_NODES];

/// A [`Failure`] and the causes of its nodes' faults.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct FailureWithCauses {
    /// The part that the released API can express.
    pub failure: Failure,
    /// An entry counts only if the outcome of its node is [`Outcome::Failed`].
    pub causes: NodeCauses,
}

impl FailureWithCauses {
    /// Replaces the outcome of `node` with a fault.
    pub(crate) fn set_fault(&mut self, node: NodeId, FaultWithCauses { fault, causes }: FaultWithCauses) {
        self.failure.nodes[node].outcome = Outcome::Failed(fault);
        self.causes[node] = causes;
    }
}

impl Failure {
    pub(crate) fn with_causes(self, causes: NodeCauses) -> FailureWithCauses {
        FailureWithCauses { failure: self, causes }
    }
}

impl From<Failure> for FailureWithCauses {
    fn from(failure: Failure) -> FailureWithCauses {
        failure.with_causes(NodeCauses::default())
    }
}

impl Deref for FailureWithCauses {
    type Target = Failure;

    fn deref(&self) -> &Failure {
        &self.failure
    }
}

impl DerefMut for FailureWithCauses {
    fn deref_mut(&mut self) -> &mut Failure {
        &mut self.failure
    }
}
