//! Small files, which the host reads.

pub use crate::net::sys::{is_file as is_regular, read_file as read};
