//! Everything that the state machine puts out. [`Output`] and [`Completion`] are released and cannot grow, so newer
//! results have a variant here. Not a stable interface.

use super::causes::FailureWithCauses;
use super::operation::{Completion, LeaseId, OpId, Output};
use super::request::Bytes;

/// An output of the state machine.
#[derive(Debug, Clone, Hash)]
pub enum Effect {
    /// An output that the released API can express.
    Output(Output),
    /// A forced unlock has succeeded. This takes the place of its [`Output::Completed`].
    Removed {
        /// The forced unlock.
        op: OpId,
        /// Its result.
        removal: Removal,
    },
    /// An operation has failed. This takes the place of its [`Output::Completed`].
    Failed {
        /// The operation.
        op: OpId,
        /// Why it has failed.
        failure: FailureWithCauses,
    },
    /// An automatic extension has failed. This takes the place of its [`Output::Extended`].
    NotExtended {
        /// The lease that was to be extended.
        lease: LeaseId,
        /// Why the extension has failed.
        failure: FailureWithCauses,
    },
}

/// The result of a forced unlock.
#[derive(Debug, Clone, Hash)]
pub struct Removal {
    /// The token of each holder that was removed, and `RESTING` for each minimum hold time that was ended.
    pub tokens: Vec<Bytes>,
}

impl Effect {
    /// Converts to the released type, which has neither causes nor the holders that a forced unlock has removed.
    #[must_use]
    pub fn into_output(self) -> Output {
        match self {
            Effect::Output(output) => output,
            Effect::Removed { op, .. } => Output::Completed { op, result: Ok(Completion::Done) },
            Effect::Failed { op, failure } => Output::Completed { op, result: Err(failure.failure) },
            Effect::NotExtended { lease, failure } => Output::Extended { lease, result: Err(failure.failure) },
        }
    }
}
