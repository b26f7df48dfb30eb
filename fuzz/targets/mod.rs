//! The fuzzed code. `run` in each file accepts any bytes, and panics if the library violates a guarantee. The
//! target `configuration` lies apart, because it needs the command, on which the tests of the library cannot depend.

pub mod api;
pub mod choices;
pub mod connection;
pub mod machine;
pub mod memory;
pub mod options;
pub mod replies;
pub mod urls;
