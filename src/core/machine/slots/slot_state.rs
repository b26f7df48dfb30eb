//! The state that moves from the machine of one master to that of another, when a cluster has moved hash slots between
//! them. `take.rs` removes it from the first, and `adopt.rs` adds it to the second.

use std::sync::Arc;

use crate::core::operation::{LeaseId, OpId};
use crate::core::request::Reply;
use crate::core::restart_guard::MovedGuard;
use crate::core::slot::HashSlot;
use crate::core::state::answered_releases::AnsweredReleases;
use crate::core::state::lease::Lease;
use crate::core::state::ops::Op;
use crate::core::state::others::Others;
use crate::core::state::releases::PendingRelease;
use crate::core::state::token_releases::TokenReleases;

/// Describes a move of hash slots away from one master.
pub(crate) struct SlotMove<'a> {
    /// The hash slots that move, in ascending order.
    pub(crate) slots: &'a [HashSlot],
    /// The operations on locks in these slots. Unlocks may be left out, because they move with their release requests.
    pub(crate) ops: Vec<OpId>,
    pub(crate) leases: Vec<LeaseId>,
    /// The old master is known to have lost no key. Otherwise, the restart guard applies to the slots.
    pub(crate) has_all_keys: bool,
    /// Only leftover releases are being forwarded, for slots that already belong to another master. The slots therefore
    /// do not inherit this master's restart guard.
    pub(crate) is_forwarding: bool,
    /// The MOVED reply that has caused the move, if any. The old master's machine processes this reply after the move.
    pub(crate) redirection: Option<&'a Reply>,
}

/// The leases, releases and calls of moving hash slots, taken from the old master's machine. All ids are still those of
/// that machine.
pub(crate) struct SlotState {
    pub(super) has_all_keys: bool,
    pub(super) leases: Vec<(LeaseId, Lease)>,
    /// The releases that the old master has not executed, oldest first. Each comes with the unlock call that waits for
    /// it, if any. Such a call cannot be restarted, because it has already ended its lease.
    pub(super) releases: Vec<(Arc<PendingRelease>, Option<WaitingCall>)>,
    pub(super) answered_releases: AnsweredReleases,
    /// The calls that are restarted on the new master. Calls that wait for the same lock keep the order of the handle's
    /// local queue.
    pub(super) calls: Vec<MovedCall>,
    pub(super) token_releases: TokenReleases,
    pub(super) others: Others,
    pub(super) restart_guard: MovedGuard,
    pub(super) highest_fence: u64,
}

impl SlotState {
    /// Whether anything in this state needs a request to the slots' new master.
    pub(crate) fn has_work(&self) -> bool {
        let SlotState { leases, releases, answered_releases, calls, others, .. } = self;
        leases.len() + releases.len() + answered_releases.unreplicated_count() + calls.len() + others.left_places.len()
            > 0
    }
}

/// A call that waits for the answer to a release.
pub(super) type WaitingCall = (OpId, Op);

pub(super) struct MovedCall {
    pub(super) id: OpId,
    pub(super) op: Op,
    /// When the call's timer was due, on the wait clock.
    pub(super) due_mono_ns: Option<u64>,
}

/// The old and the new id of each operation and lease that has moved to another master's machine.
#[derive(Default)]
pub(crate) struct Renamed {
    pub(crate) ops: Vec<(OpId, OpId)>,
    pub(crate) leases: Vec<(LeaseId, LeaseId)>,
}
