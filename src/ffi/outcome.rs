//! Node outcomes
//!
//! The result of a failed operation or of an inspection on one node. New numbers may be added.

use std::ffi::{CStr, c_char};

use super::failure::catch_panic_or;
use crate::core::report::Outcome;
use crate::core::request::FaultKind;

/// There is no such node.
pub const REDLOCK_NODE_NONE: i32 = -1;
/// The node did what was requested.
pub const REDLOCK_NODE_DONE: i32 = 0;
/// The key on this node has another owner token.
pub const REDLOCK_NODE_HELD: i32 = 1;
/// The key does not exist on this node, or has another owner token.
pub const REDLOCK_NODE_NOT_MINE: i32 = 2;
/// The operation was decided before this node answered.
pub const REDLOCK_NODE_NOT_AWAITED: i32 = 3;
/// The node answered, but restarted so recently that it does not count toward the quorum yet.
pub const REDLOCK_NODE_GUARDED: i32 = 4;
/// The node returned an error that may be temporary (LOADING, READONLY, OOM, ...).
pub const REDLOCK_NODE_REFUSED: i32 = 5;
/// The node returned an error that requires operator intervention (WRONGPASS, NOPERM, WRONGTYPE,
/// ...).
pub const REDLOCK_NODE_PERMANENT: i32 = 6;
/// The node did not answer within the node timeout.
pub const REDLOCK_NODE_TIMEOUT: i32 = 7;
/// There is no connection to the node.
pub const REDLOCK_NODE_UNREACHABLE: i32 = 8;
/// The server does not speak the Redis protocol.
pub const REDLOCK_NODE_PROTOCOL: i32 = 9;

/// Returns a short English phrase for one of the REDLOCK_NODE_ values, and "unknown outcome" for
/// other numbers. The string is static and never NULL.
#[unsafe(no_mangle)]
pub extern "C" fn redlock_node_outcome_text(outcome: i32) -> *const c_char {
    catch_panic_or(c"".as_ptr(), || outcome_phrase(outcome).as_ptr())
}

/// The C constant for this outcome.
pub(super) fn to_c_code(outcome: &Outcome) -> i32 {
    match outcome {
        Outcome::Done => REDLOCK_NODE_DONE,
        Outcome::Held(_) => REDLOCK_NODE_HELD,
        Outcome::NotMine => REDLOCK_NODE_NOT_MINE,
        Outcome::NotAwaited => REDLOCK_NODE_NOT_AWAITED,
        Outcome::Guarded(_) => REDLOCK_NODE_GUARDED,
        Outcome::Failed(fault) => match fault.kind {
            FaultKind::Refused => REDLOCK_NODE_REFUSED,
            FaultKind::Permanent => REDLOCK_NODE_PERMANENT,
            FaultKind::Timeout => REDLOCK_NODE_TIMEOUT,
            FaultKind::Unreachable => REDLOCK_NODE_UNREACHABLE,
            FaultKind::Protocol => REDLOCK_NODE_PROTOCOL,
        },
    }
}

/// The node's message if it sent one, otherwise the phrase for its outcome.
pub(super) fn text(outcome: &Outcome) -> &[u8] {
    match outcome {
        Outcome::Guarded(why) => why.as_bytes(),
        Outcome::Failed(fault) => fault.text.as_bytes(),
        _ => outcome_phrase(to_c_code(outcome)).to_bytes(),
    }
}

fn outcome_phrase(outcome: i32) -> &'static CStr {
    match outcome {
        REDLOCK_NODE_NONE => c"no such node",
        REDLOCK_NODE_DONE => c"done",
        REDLOCK_NODE_HELD => c"held by another token",
        REDLOCK_NODE_NOT_MINE => c"not ours",
        REDLOCK_NODE_NOT_AWAITED => c"not awaited",
        REDLOCK_NODE_GUARDED => c"restarted, not counted yet",
        REDLOCK_NODE_REFUSED => c"refused",
        REDLOCK_NODE_PERMANENT => c"refused permanently",
        REDLOCK_NODE_TIMEOUT => c"timeout",
        REDLOCK_NODE_UNREACHABLE => c"unreachable",
        REDLOCK_NODE_PROTOCOL => c"not the Redis protocol",
        _ => c"unknown outcome",
    }
}
