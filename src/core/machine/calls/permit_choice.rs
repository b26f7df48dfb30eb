//! Chooses which permit of a semaphore an attempt asks for.

use crate::core::machine::Context;
use crate::core::permit_set::PermitSet;
use crate::core::state::ops::LockOp;

/// How many permits of a semaphore a lock operation tries in a row. If all of them are taken, it waits or gives up.
const PERMITS_TRIED_MAX: usize = 8;

impl LockOp {
    /// Moves on to the next permit that is not among the `avoided` ones.
    pub(super) fn pass_over_permits(&mut self, avoided: PermitSet) {
        let allowed = self.params.claim.permits() & !avoided;
        self.permit = allowed.next_from(self.permit).unwrap_or(self.permit);
    }

    /// Chooses the semaphore permit to try next after a failed attempt: an untried permit that the fewest nodes have
    /// reported as taken. It is tried at once, even if the lock call does not wait. The client chooses because all
    /// nodes must grant the same permit. Otherwise more clients could reach a quorum than there are permits.
    ///
    /// Returns `None` if each untried permit is taken on more than `others_max` nodes, which rules out a quorum. Also
    /// returns `None` if no node has reported its free permits, if `PERMITS_TRIED_MAX` permits have been tried, or if
    /// the caller's token is already in use for a permit. It never chooses one of the `avoided` permits.
    pub(super) fn choose_next_permit(
        &mut self,
        cx: &mut Context<'_>,
        others_max: usize,
        avoided: PermitSet,
    ) -> Option<u8> {
        let search = self.permit_search.as_mut()?;
        // The record is kept only if the search goes on.
        let tried = std::mem::take(&mut search.tried) | PermitSet::of(self.permit);
        if self.is_token_in_use || search.free.values().next().is_none() || tried.len() >= PERMITS_TRIED_MAX {
            return None;
        }

        let taken_on = |permit: u8| search.free.values().filter(|free| !free.contains(permit)).count();
        let untried = self.params.claim.permits() & !(tried | avoided);
        let fewest = untried.iter().map(taken_on).min().filter(|&fewest| fewest <= others_max)?;
        let best: Vec<u8> = untried.iter().filter(|permit| taken_on(*permit) == fewest).collect();
        let choice = cx.entropy.up_to(best.len().checked_sub(1)? as u64);
        search.tried = tried;
        best.get(usize::try_from(choice).ok()?).copied()
    }
}
