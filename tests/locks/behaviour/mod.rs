//! Tests of behaviour that need nothing but ordinary servers, proxies, threads and a clock.
//!
//! These files are compiled twice, and each imports `crate::test` for that. The program `behaviour` of `tests/engine` runs them in
//! virtual time, where their limits on time are exact. With `--ignored` they also run here, on real servers, which shows that the
//! model behaves like Redis. A test that needs more than the model offers belongs in the directory above.
//!
//! In virtual time, a test runs a second time on a Redis Cluster whose slots keep moving, if it starts one server or accepts any
//! number, and neither deletes keys nor counts commands or connections. `#[test(with_moves)]` adds a test that also holds for a single node.
//! `#[test(without_moves)]` leaves out one that does not hold on a cluster, for example because it locks names of several slots
//! together, expects an exact text or key name, or has no time for the first connection to a master.

mod busy;
pub mod closing;
mod dead_connections;
mod defaults;
pub mod event_loop;
mod extension;
pub mod fencing;
mod forced_unlock;
pub mod guard;
mod holders;
pub mod kinds;
mod large_semaphores;
pub mod loss;
pub mod node_faults;
mod once;
mod permits;
pub mod pushes;
mod queue;
mod quorum;
mod reports;
mod threads;
mod tokens;
mod wait_faults;
pub mod wait_reports;
