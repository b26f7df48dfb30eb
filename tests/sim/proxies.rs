//! What proxies do between a client and its servers.

use redlock::core::request::{How, Request};
use redlock::redis::dialect::Dialect;

use crate::kinds::Kinds;
use crate::knobs::{Fault, Knobs};
use crate::rng::Rng;
use crate::world::World;

/// What is between the clients and the servers of a schedule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Proxy {
    Absent,
    /// Every second client comes through a proxy that calls itself a cluster, and so has other additional keys.
    Renaming,
    /// The script for a fencing token sometimes overtakes the command that sets the key.
    Reordering,
}

/// How one request reaches its server.
#[derive(Debug, Clone, Copy)]
pub struct Delivery {
    pub dialect: Dialect,
    /// Its commands are executed in reverse order.
    pub is_reversed: bool,
}

impl Knobs {
    /// Puts a proxy into some of the schedules that it can affect.
    pub fn choose_proxy(&mut self, rng: &mut Rng) {
        if self.is_peaceful || self.confirms || self.closes || self.has_long_ttls {
            return;
        }
        // No server loses keys, which would excuse the violations.
        let harmless = [Fault::Partition, Fault::ServerPause, Fault::ConnectionReset, Fault::Mood];

        if self.kinds == Kinds::Shared && rng.one_in(4) {
            self.proxy = Proxy::Renaming;
            self.faults = vec![rng.pick(&harmless)];
        } else if self.fence_one_in == 1 && self.own_token_one_in == 0 && rng.one_in(8) {
            self.proxy = Proxy::Reordering;
        }
    }
}

impl World {
    pub fn choose_delivery(&mut self, client: usize, request: &Request) -> Delivery {
        let is_renamed = self.knobs.proxy == Proxy::Renaming && client % 2 == 1;
        let is_fenced_lock = matches!(request, Request::Grant { how: How::Lock, fence: Some(_), .. });
        let may_be_reversed = self.knobs.proxy == Proxy::Reordering && is_fenced_lock && !self.is_calm;
        Delivery {
            dialect: if is_renamed { Dialect::LuaInCluster } else { Dialect::Lua },
            is_reversed: may_be_reversed && self.rng.one_in(4),
        }
    }
}
