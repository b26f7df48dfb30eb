//! Reads the state for `engine/examination.rs`.

use super::shared::Shared;
use crate::core::report::Status;
use crate::core::slot::HASH_SLOTS;
use crate::engine::connection::{ClusterView, Contacts, Link, ListedMaster};
use crate::engine::error::Error;
use crate::redis::cluster::layout::{Layout, Shard};

impl Shared {
    pub(crate) fn contacts(&self) -> Result<Vec<Contacts>, Error> {
        let state = self.enter_quietly()?;
        let mut contacts: Vec<Contacts> = state.links.iter().map(Link::contacts).collect();
        if state.router.is_cluster() {
            let with_slots = state.links.iter().enumerate().filter(|(link, _)| state.router.last_slot(*link).is_some());
            let masters = with_slots.filter_map(|(_, link)| link.master_contact()).collect();
            let connected = state.links.iter().position(Link::is_ready).unwrap_or(0);
            contacts = vec![Contacts { masters, ..contacts.swap_remove(connected) }];
        } else {
            contacts[0].is_lone_master = !state.links[0].master_id().is_empty();
        }
        self.leave(state);
        Ok(contacts)
    }

    pub(crate) fn cluster_view(&self, answer: &str) -> Result<ClusterView, Error> {
        let layout = Layout::parse(answer).map_err(|fault| Error::plain(Status::Config, &*fault.text))?;
        let state = self.enter_quietly()?;
        // This link never connects. It chooses between a member's host name and IP address as the handle's links do.
        let mut link = state.links[0].sibling();
        self.leave(state);
        let mut contact = |shard: &Shard| {
            link.lead_to(shard);
            link.master_contact()
        };
        let listed = |shard: &Shard| ListedMaster { id: shard.id.clone(), contact: contact(shard), slots: Vec::new() };
        let mut masters: Vec<ListedMaster> = layout.shards.iter().map(listed).collect();
        for slot in 0..HASH_SLOTS {
            if let Some(owner) = layout.owner(slot) {
                masters[owner].slots.push(slot);
            }
        }
        let mut replicas = Vec::new();
        if let Some(mut shard) = layout.with_id(&layout.own_id).cloned() {
            for place in layout.replicas {
                shard.place = Some(place);
                replicas.extend(contact(&shard));
            }
        }
        Ok(ClusterView { own_id: layout.own_id, masters, replicas })
    }

    pub(crate) fn has_unfinished_work(&self) -> Result<bool, Error> {
        let state = self.enter_quietly()?;
        let has_work = state.router.has_unfinished_work();
        self.leave(state);
        Ok(has_work)
    }
}
