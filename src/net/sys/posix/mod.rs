//! Emulates Linux-only system calls with POSIX and the standard library. The tests also run this emulation on Linux.

pub mod caught;
mod futex;
mod ppoll;
mod priority;
mod watcher;

pub use futex::Futex;
pub(super) use ppoll::ppoll;
pub use priority::niceness;
pub use watcher::Epoll;
