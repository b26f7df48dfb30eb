//! Keeps one link for each master of a cluster, and tells the router which master has which slots.
//!
//! The handle learns the slots from `CLUSTER NODES`. Every handshake with a cluster asks for that anyway, and a master that
//! has answered MOVED is asked again. An answer is applied only to the slots of the link on which it came, and to those of
//! dormant links, because no other link's requests are known to be answered.
//!
//! After MOVED to a known master, only that slot moves, and the connection stays. MOVED to any other server may be a
//! failover or a new master. So the connection is closed gracefully, and the next handshake shows which it was.

use std::collections::BTreeMap;

use crate::core::machine::Context;
use crate::core::request::{Reply, ServerInfo};
use crate::core::router::{LinkId, Redirection};
use crate::core::slot::{HASH_SLOTS, HashSlot};
use crate::core::time::Now;
use crate::redis::cluster::layout::{Disowned, Layout, Shard};

use super::State;

/// A link without a connection is told of this many masters that have one.
const INFORMANTS_MAX: usize = 2;

impl State {
    /// Handles what a handshake has found, before the link's machine learns how the attempt ends. The server that `info`
    /// describes may be the link's master, or another member of the cluster that has sent the client on.
    #[cold]
    pub(super) fn follow_layout(&mut self, now: Now, link: LinkId, layout: Layout, info: &ServerInfo) {
        if !self.router.is_cluster() && layout.shards.len() <= 1 {
            return self.links[link].note_lone_master(layout);
        }
        let Some(own) = self.links[link].sought_in(&layout) else { return };
        self.begin_cluster(now);
        let is_intact = self.router.is_intact(link, Some(info).filter(|_| own.id == layout.own_id));
        let heir = self.link_to(own).unwrap_or(link);
        self.lead(heir, own);
        self.share_out(now, link, &layout, is_intact, true);
        if heir != link {
            // The slots that no master has must not keep a second link to that master alive.
            let rest: Vec<HashSlot> = (0..HASH_SLOTS).filter(|&slot| self.router.owner(slot) == Some(link)).collect();
            self.move_slots(now, link, heir, &rest, is_intact);
        }
        if !self.aim(link) {
            self.retire(now, link);
        }
    }

    /// Handles a connected master's answer to the question for its slots.
    #[cold]
    pub(super) fn follow_survey(&mut self, now: Now, link: LinkId, layout: &Layout) {
        if self.router.is_survey_current(link) {
            // If it has no slots left, an unknown master may have replaced it. Only a handshake can show that.
            self.share_out(now, link, layout, true, layout.with_id(&layout.own_id).is_some());
        }
        if self.router.is_unused(link) {
            self.retire(now, link);
        } else if self.router.at(link).0.awaited(0).is_some() && self.router.last_slot(link).is_none() {
            // Nothing else would make the link retire once its last requests are answered.
            self.survey(now, link, true);
        }
    }

    /// Passes on a reply which says that the master does not have the request's slot.
    #[cold]
    pub(super) fn follow_redirection(&mut self, now: Now, link: LinkId, disowned: Disowned, reply: Reply) {
        let awaited = self.router.at(link).0.awaited_slot();
        let slot = disowned.to.as_ref().map(|&(slot, _)| slot).or(awaited);
        let (Some(slot), Reply::Refused(_) | Reply::Unclear(_)) = (slot, &reply) else {
            // Nothing depends on the answer, or the first command of the request has already decided it.
            return self.replied(now, link, reply);
        };
        self.begin_cluster(now);
        let to = disowned.to.and_then(|(_, mut place)| {
            self.links[link].complete(&mut place);
            self.links.iter().position(|other| other.is_at(&place))
        });
        self.links[link].answered(&reply);
        let redirection = Redirection { slot, to, is_partial: matches!(reply, Reply::Unclear(_)), text: disowned.text };
        self.router.redirected(&mut Context { now, entropy: self.entropy.at(now) }, link, redirection);
        self.settle(now);
        if to.is_some() {
            self.survey(now, link, false);
        }
    }

    fn survey(&mut self, now: Now, link: LinkId, is_urgent: bool) {
        if self.links[link].survey(now, is_urgent) {
            self.router.begin_survey(link);
        }
    }

    /// Prepares the next attempt of a link without a connection. If its master has no slots left, it makes none.
    #[cold]
    pub(super) fn aim_or_retire(&mut self, now: Now, link: LinkId) {
        if self.links[link].is_dormant() {
            return;
        }
        if !self.aim(link) {
            return self.retire(now, link);
        }
        // The link knows the members as of its last handshake, or of its creation.
        let connected = self.links.iter().filter(|other| other.is_ready()).filter_map(|other| other.home().cloned());
        for master in connected.take(INFORMANTS_MAX).collect::<Vec<_>>() {
            self.links[link].hear_of(master);
        }
    }

    fn begin_cluster(&mut self, now: Now) {
        if !self.router.is_cluster() {
            self.router.begin_cluster(&mut Context { now, entropy: self.entropy.at(now) });
            self.router.name_master(0, &self.links[0].master_address());
            self.aim(0);
            self.settle(now);
        }
    }

    /// Moves the slots of `link` and of the dormant links to the masters that `layout` names. With `may_add`, a master
    /// without a link gets one, and otherwise its slots stay where they are.
    fn share_out(&mut self, now: Now, link: LinkId, layout: &Layout, is_intact: bool, may_add: bool) {
        let mut moves: BTreeMap<(LinkId, usize), Vec<HashSlot>> = BTreeMap::new();
        let is_open = |from: LinkId| from == link || self.links[from].is_dormant();
        let open: Vec<_> = (0..self.links.len()).map(is_open).collect();
        let known: Vec<_> = layout.shards.iter().map(|shard| self.link_to(shard)).collect();
        for slot in 0..HASH_SLOTS {
            if let (Some(from), Some(shard)) = (self.router.owner(slot), layout.owner(slot))
                && open[from]
                && known[shard] != Some(from)
            {
                moves.entry((from, shard)).or_default().push(slot);
            }
        }
        for (shard, known) in layout.shards.iter().zip(known) {
            if let Some(dormant) = known.filter(|&known| self.links[known].is_dormant()) {
                self.lead(dormant, shard);
            }
        }
        for ((from, shard), slots) in moves {
            let shard = &layout.shards[shard];
            let to = self.link_to(shard).or_else(|| may_add.then(|| self.add_link(link, layout, shard)).flatten());
            if let Some(to) = to.filter(|&to| to != from) {
                self.move_slots(now, from, to, &slots, is_intact || from != link);
            }
        }
    }

    fn link_to(&self, shard: &Shard) -> Option<LinkId> {
        self.links.iter().position(|link| link.master_id() == shard.id)
    }

    fn lead(&mut self, link: LinkId, shard: &Shard) {
        let address = self.links[link].lead_to(shard);
        self.router.name_master(link, &address);
    }

    /// Gives `shard` a link: a dormant one whose master is gone, or a new one with the settings of the link `like`.
    fn add_link(&mut self, like: LinkId, layout: &Layout, shard: &Shard) -> Option<LinkId> {
        let spare = self.links.iter().position(|link| link.is_dormant() && layout.with_id(link.master_id()).is_none());
        let link =
            spare.or_else(|| self.router.add_master().inspect(|_| self.links.push(self.links[like].sibling())))?;
        self.lead(link, shard);
        Some(link)
    }

    fn move_slots(&mut self, now: Now, from: LinkId, to: LinkId, slots: &[HashSlot], is_intact: bool) {
        self.router.move_slots(&mut Context { now, entropy: self.entropy.at(now) }, from, to, slots, is_intact);
        self.settle(now);
    }

    /// Tells a link by which slot it finds its master after a failover. Returns false if it has none.
    fn aim(&mut self, link: LinkId) -> bool {
        self.router.last_slot(link).map(|slot| self.links[link].seek_slot(slot)).is_some()
    }

    fn retire(&mut self, now: Now, link: LinkId) {
        self.router.retire(&mut Context { now, entropy: self.entropy.at(now) }, link);
        self.settle(now);
        self.links[link].retire(now);
        self.queue.nodes.link_changed(0);
    }
}
