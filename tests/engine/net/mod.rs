//! The sources of the library, except for the system calls and TLS.

#[path = "../../../src/net/addresses.rs"]
mod addresses;
#[path = "../../../src/net/clock.rs"]
pub mod clock;
#[path = "../../../src/net/endpoint.rs"]
mod endpoint;
#[path = "../../../src/net/faults.rs"]
mod faults;
#[path = "../../../src/net/file.rs"]
pub mod file;
#[path = "../../../src/net/resolve.rs"]
mod library_resolve;
#[path = "../../../src/net/read.rs"]
pub mod read;
mod resolve;
#[path = "../../../src/net/stream.rs"]
pub mod stream;
pub mod sys;
pub mod tls;
#[path = "../../../src/net/tls_options.rs"]
pub mod tls_options;

use faults::{os_error_causes, os_error_text, os_fault, unreachable_fault};

pub type Fd = i32;
