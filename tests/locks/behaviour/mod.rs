//! Tests of behaviour that need nothing but ordinary servers, proxies, threads and a clock.
//!
//! These files are compiled twice, and each imports `crate::test` for that. The program `behaviour` of `tests/engine` runs them in
//! virtual time, where their limits on time are exact. With `--ignored` they also run here, on real servers, which shows that the
//! model behaves like Redis. A test that needs more than the model offers belongs in the directory above.

mod busy;
pub mod closing;
mod defaults;
pub mod event_loop;
mod extension;
pub mod fencing;
pub mod guard;
mod holders;
pub mod kinds;
pub mod loss;
pub mod node_faults;
pub mod pushes;
mod queue;
mod quorum;
mod reports;
mod threads;
mod tokens;
mod wait_faults;
pub mod wait_reports;
