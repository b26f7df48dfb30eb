//! The system calls that only Linux has.

mod epoll;
mod futex;
mod priority;

pub use epoll::Epoll;
pub use futex::Futex;
pub(super) use libc::ppoll;
pub use priority::niceness;
