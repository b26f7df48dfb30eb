//! The result of asking the nodes who holds a lock.

use std::fmt;
use std::time::{Duration, SystemTime};

use crate::core::claim::RESTING;
use crate::core::label::label_of;
use crate::core::report::Quoted;
use crate::engine;
use crate::error::NodeReport;

/// The state of a lock when the nodes were asked: see [`Client::inspect`](crate::Client::inspect). The state may have
/// changed since, so use it only for display. To act on the protected resource, take the lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inspection {
    holder: Option<Holder>,
    holders: Vec<Holder>,
    nodes: Vec<NodeReport>,
    last_run: Option<LastRun>,
}

/// The last run of a [scheduled job](crate::Lock::once). Its times are on the servers' clocks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LastRun(engine::LastRun);

/// What has become of a scheduled job's run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum RunState {
    /// The job is running.
    Running,
    /// The job has succeeded.
    Done,
    /// The job has failed.
    Failed,
    /// The job's machine was stopped, and nobody has taken over.
    Stopped,
    /// The job's holder has vanished, and nobody has taken over.
    Lost,
}

/// A holder of a lock, as reported by at least one node.
#[derive(Clone, PartialEq, Eq)]
pub struct Holder(engine::Holder);

impl Inspection {
    pub(crate) fn new(found: engine::Inspection) -> Inspection {
        Inspection {
            holder: found.holder.filter(|holder| holder.is_quorum).map(Holder),
            holders: found.holders.into_iter().map(Holder).collect(),
            nodes: found.nodes.into_iter().map(|node| NodeReport { url: node.url, outcome: node.outcome }).collect(),
            last_run: found.last_run.map(LastRun),
        }
    }

    /// Whether the lock is held, which means that a quorum of nodes reports the same holder.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.holder.is_some()
    }

    /// The holder, if the lock is held. For a read lock, the returned holder stands for all readers.
    #[must_use]
    pub fn holder(&self) -> Option<&Holder> {
        self.holder.as_ref()
    }

    /// Every holder that any node reports, including each reader and each holder of a permit. Holders that more nodes
    /// report come first.
    #[must_use]
    pub fn holders(&self) -> &[Holder] {
        &self.holders
    }

    /// Whether each node answered, in the order of the URLs.
    #[must_use]
    pub fn nodes(&self) -> &[NodeReport] {
        &self.nodes
    }

    /// How long the lock has been held, if it is held and its owner token tells.
    #[must_use]
    pub fn age(&self) -> Option<Duration> {
        self.holder.as_ref()?.age()
    }

    /// The last run, if the lock is that of a [scheduled job](crate::Lock::once).
    #[must_use]
    pub fn last_run(&self) -> Option<&LastRun> {
        self.last_run.as_ref()
    }
}

impl LastRun {
    /// What has become of the run.
    #[must_use]
    pub fn state(&self) -> RunState {
        match self.0.state {
            engine::RunState::Running => RunState::Running,
            engine::RunState::Done => RunState::Done,
            engine::RunState::Failed => RunState::Failed,
            engine::RunState::Stopped => RunState::Stopped,
            engine::RunState::Lost => RunState::Lost,
        }
    }

    /// The [label](crate::ClientBuilder::label) of the client that has started the job last.
    #[must_use]
    pub fn holder(&self) -> Option<&str> {
        self.0.holder.as_deref()
    }

    /// When the job was last started.
    #[must_use]
    pub fn began(&self) -> Option<SystemTime> {
        self.0.began_ms.and_then(time_since_1970)
    }

    /// When the run has ended. `None` while it is running or lost.
    #[must_use]
    pub fn ended(&self) -> Option<SystemTime> {
        self.0.ended_ms.and_then(time_since_1970)
    }

    /// When the job has last succeeded, in this run or an earlier one.
    #[must_use]
    pub fn last_success(&self) -> Option<SystemTime> {
        self.0.last_success_ms.and_then(time_since_1970)
    }
}

fn time_since_1970(ms: u64) -> Option<SystemTime> {
    SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(ms))
}

impl Holder {
    /// The owner token, with which [`Client::unlock_token`](crate::Client::unlock_token) releases the lock.
    #[must_use]
    pub fn token(&self) -> &[u8] {
        &self.0.token
    }

    /// The owner token as text, or `None` if it is not UTF-8.
    #[must_use]
    pub fn token_str(&self) -> Option<&str> {
        str::from_utf8(self.token()).ok()
    }

    /// The [label](crate::ClientBuilder::label) of the holder's client, if it has one.
    #[must_use]
    pub fn label(&self) -> Option<&str> {
        label_of(&self.0.token)
    }

    /// How long the holder keeps the lock without another extension. `None` means that the key never expires.
    #[must_use]
    pub fn remaining(&self) -> Option<Duration> {
        self.0.remaining_ms.map(Duration::from_millis)
    }

    /// How long the holder has had the lock. `None` if its owner token does not tell, as with one that its caller chose.
    #[must_use]
    pub fn age(&self) -> Option<Duration> {
        self.0.age_ms.map(Duration::from_millis)
    }

    /// The number of nodes that report this holder.
    #[must_use]
    pub fn node_count(&self) -> usize {
        self.0.node_count
    }

    /// Whether the holder is a guard of the client that made the inspection.
    #[must_use]
    pub fn is_own(&self) -> bool {
        self.0.is_own
    }

    /// Whether the lock was released, and this entry only stands for the remainder of its
    /// [minimum hold time](crate::Lock::min_hold).
    #[must_use]
    pub fn is_min_hold(&self) -> bool {
        *self.0.token == *RESTING
    }
}

impl fmt::Debug for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Holder")
            .field("token", &format_args!("{}", Quoted(self.token())))
            .field("remaining", &self.remaining())
            .field("node_count", &self.node_count())
            .field("is_own", &self.is_own())
            .finish()
    }
}
