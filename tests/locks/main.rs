//! Locks on real servers, with and without faults, from the perspective of a caller of the Rust API.

mod adversary;
mod behaviour;
mod budget;
mod causes;
mod clock_jumps;
mod cluster_mode;
mod connections;
mod credentials;
mod descriptors;
mod epoll;
mod errors;
mod forced_unlock;
mod foreign_data;
mod forks;
#[cfg(feature = "tls")]
mod handshakes;
mod hostile_peers;
mod in_memory;
mod leaks;
mod locking;
mod masters;
mod memory;
mod model;
mod permissions;
mod persistence;
mod processes;
mod replicas;
mod scale;
mod scheduling;
mod secrets;
mod sentinels;
mod servers;
mod signals;
mod transport;
mod wiped;
mod wire;
mod wrong_ports;

// For `behaviour`.
use attribute::in_real_time as test;
