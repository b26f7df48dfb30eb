//! The state of the restart guard.

pub mod inherited;
pub mod sightings;
pub mod ttls;
