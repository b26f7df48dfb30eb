//! The result of an operation, as the core reports it.

use std::sync::Arc;

use crate::core::operation::{LeaseId, NodeView};
use crate::core::report::Failure;
use crate::core::request::Bytes;

use super::cell::LeaseCell;

/// The result of an operation, with the data from the state that its caller needs.
pub(crate) type Finished = Result<Success, Failure>;

/// The result that a blocking call receives when its operation ends.
#[derive(Debug)]
pub(crate) struct Returned {
    pub(crate) finished: Finished,
    /// The handle has unfinished work and no other thread waits, so the caller must wake the driver.
    pub(crate) leaves_work: bool,
}

/// A successful result.
#[derive(Debug)]
pub(crate) enum Success {
    /// A lock was acquired.
    Locked { lease: LeaseId, key: Bytes, token: Bytes, fence: Option<u64>, cell: Arc<LeaseCell> },
    /// The operation succeeded.
    Done,
    /// The reply of each node to an inspection.
    Inspected(Vec<NodeView>),
}
