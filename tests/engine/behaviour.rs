//! The tests of `tests/locks/behaviour`, unchanged, in virtual time, and those that run only there.
//!
//! The names `redlock` and `support` and the attribute `#[test]` lead to the model here.

extern crate modelled as redlock;
extern crate self as support;

#[path = "../locks/behaviour/mod.rs"]
mod behaviour;
mod blocks;
mod digests;
mod fairness;
#[path = "../locks/locking.rs"]
mod locking;
mod reconnects;
mod signals;
mod sleeps;
mod terms;

use attribute::in_virtual_time as test;
pub use modelled::fixture::*;
