//! Reads the state for `engine/examination.rs`.

use super::shared::Shared;
use crate::engine::connection::{Contacts, Link};
use crate::engine::error::Error;

impl Shared {
    pub(crate) fn contacts(&self) -> Result<Vec<Contacts>, Error> {
        let state = self.enter_quietly()?;
        let contacts = state.links.iter().map(Link::contacts).collect();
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
