//! Servers that answer, but refuse writes for a while, after a start or in mid-life.

use std::ops::{Range, RangeInclusive};

use modelled::servers::refusals::{self, Refusal};
use modelled::servers::{self, forwarding};

use super::{PASSWORD, Stage};
use crate::clock::{at, silently_at};

/// A refusal ends in time for every lease that has the default TTL and is extended, so that no job needs to be lost.
pub const BRIEF_MS: RangeInclusive<i64> = 500..=4_000;

/// What keeps a running server from granting locks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    Refusal(Refusal),
    /// The clients' user does not exist, because an operator creates it on the running server.
    UnknownUser,
}

pub const IN_MID_LIFE: &[Obstacle] =
    &[Obstacle::NO_REPLICAS, Obstacle::CANNOT_SAVE, Obstacle::OUT_OF_MEMORY, Obstacle::UnknownUser];
pub const AFTER_EMPTY_START: &[Obstacle] = &[Obstacle::NO_REPLICAS, Obstacle::CANNOT_SAVE, Obstacle::OUT_OF_MEMORY];
pub const AFTER_ANY_START: &[Obstacle] =
    &[Obstacle::LOADING, Obstacle::NO_REPLICAS, Obstacle::CANNOT_SAVE, Obstacle::OUT_OF_MEMORY, Obstacle::UnknownUser];

impl Obstacle {
    pub const LOADING: Obstacle = Obstacle::Refusal(Refusal::Loading);
    pub const CLUSTER_DOWN: Obstacle = Obstacle::Refusal(Refusal::ClusterDown);
    pub const NO_REPLICAS: Obstacle = Obstacle::Refusal(Refusal::NoReplicas);
    const CANNOT_SAVE: Obstacle = Obstacle::Refusal(Refusal::CannotSave);
    const OUT_OF_MEMORY: Obstacle = Obstacle::Refusal(Refusal::OutOfMemory);

    /// The server has this obstacle between these two times.
    pub fn arise(self, ms: Range<i64>, server: usize) {
        at(ms.start, format!("server {server} refuses: {self:?}"), move || match self {
            Obstacle::Refusal(refusal) => refusals::set(server, Some(refusal)),
            Obstacle::UnknownUser => {
                servers::accept_passwords(server, &[]);
                // Redis closes the connections of a user that is deleted.
                forwarding::close_all(server);
            }
        });
        at(ms.end, format!("server {server} accepts writes"), move || {
            refusals::set(server, None);
            servers::accept_passwords(server, &[PASSWORD]);
        });
    }
}

impl Stage {
    pub(super) fn require_login(&mut self, servers: &[usize]) {
        self.has_login = true;
        servers.iter().for_each(|&server| servers::accept_passwords(server, &[PASSWORD]));
    }

    /// Restarts the server at `ms`. It then has this obstacle, and is empty unless it is loading. Returns when it opens.
    pub(super) fn restart_closed(&mut self, ms: i64, server: usize, obstacle: Obstacle) -> i64 {
        let started_ms = ms + self.dice.within(50..=1_000);
        self.restart(ms, server, started_ms - ms, obstacle == Obstacle::LOADING);
        silently_at(started_ms, move || servers::accept_passwords(server, &[PASSWORD]));

        let opened_ms = started_ms + self.dice.within(BRIEF_MS);
        obstacle.arise(started_ms..opened_ms, server);
        opened_ms
    }
}
