//! A machine as one master of a Redis Cluster. `core/router/` decides when a hash slot moves, and this folder decides
//! what moves with it. A mistake here can lose a lease, a release or a call in a migration.
//!
//! - `take.rs`: removes the leases, releases and calls of hash slots from their old master's machine.
//! - `slot_state.rs`: the types that carry them.
//! - `adopt.rs`: continues them on the new master's machine.
//! - `shard.rs`: everything else that the router asks of one master's machine, and the effects of `ASK` and `MOVED`.

mod adopt;
mod shard;
pub(crate) mod slot_state;
mod take;
