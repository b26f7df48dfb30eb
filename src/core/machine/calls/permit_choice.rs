//! Chooses which permit of a semaphore an attempt asks for.

use crate::core::machine::Context;
use crate::core::state::ops::LockOp;

/// How many permits of a semaphore a lock operation tries in a row. If all of them are taken, it waits or gives up.
const PERMITS_TRIED_MAX: u32 = 8;

impl LockOp {
    /// Moves on to the next permit that is not among the `avoided` ones.
    pub(super) fn pass_over_permits(&mut self, avoided: u64) {
        let limit = self.params.claim.limit();
        let mut permits = (0..limit).map(|step| (self.permit + step) % limit);
        self.permit = permits.find(|permit| avoided >> permit & 1 == 0).unwrap_or(self.permit);
    }

    /// Chooses the semaphore permit to try next after a failed attempt: an untried permit that the fewest nodes have
    /// reported as taken. It is tried at once, even if the lock call does not wait. The client chooses because all
    /// nodes must grant the same permit. Otherwise more clients could reach a quorum than there are permits.
    ///
    /// Returns `None` if each untried permit is taken on more than `others_max` nodes, which rules out a quorum. Also
    /// returns `None` if no node has reported its free permits, if `PERMITS_TRIED_MAX` permits have been tried, or if
    /// the caller's token is already in use for a permit. It never chooses one of the `avoided` permits.
    pub(super) fn choose_next_permit(&mut self, cx: &mut Context<'_>, others_max: usize, avoided: u64) -> Option<u8> {
        if self.is_token_in_use
            || self.free_permits.values().next().is_none()
            || self.tried_permits.count_ones() >= PERMITS_TRIED_MAX
        {
            return None;
        }

        let taken_on = |permit: &u8| self.free_permits.values().filter(|free| *free >> permit & 1 == 0).count();
        let excluded = self.tried_permits | avoided;
        let untried = || (0..self.params.claim.limit()).filter(|permit| excluded >> permit & 1 == 0);
        let fewest = untried().map(|permit| taken_on(&permit)).min().filter(|&fewest| fewest <= others_max)?;
        let free: Vec<u8> = untried().filter(|permit| taken_on(permit) == fewest).collect();
        let choice = cx.entropy.up_to(free.len().checked_sub(1)? as u64);
        free.get(usize::try_from(choice).ok()?).copied()
    }
}
