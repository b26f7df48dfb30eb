//! Reads the state for `engine/examination.rs`.

use super::shared::Shared;
use crate::engine::connection::{Contacts, Link};
use crate::engine::error::Error;

impl Shared {
    pub(crate) fn contacts(&self) -> Result<Vec<Contacts>, Error> {
        let state = self.enter_quietly()?;
        let mut contacts: Vec<Contacts> = state.links.iter().map(Link::contacts).collect();
        if state.router.is_cluster() {
            let with_slots = state.links.iter().enumerate().filter(|(link, _)| state.router.last_slot(*link).is_some());
            let masters = with_slots.filter_map(|(_, link)| link.master_contact()).collect();
            let connected = state.links.iter().position(Link::is_ready).unwrap_or(0);
            contacts = vec![Contacts { masters, ..contacts.swap_remove(connected) }];
        }
        self.leave(state);
        Ok(contacts)
    }

    pub(crate) fn has_unfinished_work(&self) -> Result<bool, Error> {
        let state = self.enter_quietly()?;
        let has_work = state.router.has_unfinished_work();
        self.leave(state);
        Ok(has_work)
    }
}
