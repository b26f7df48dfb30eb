//! POSIX and the standard library in place of what only Linux has. The tests run with this on Linux, too.

pub mod caught;
mod futex;
mod ppoll;
mod priority;
mod watcher;

pub use futex::Futex;
pub(super) use ppoll::ppoll;
pub use priority::niceness;
pub use watcher::Epoll;
