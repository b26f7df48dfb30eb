//! Reads the scheduling priority of a thread.

/// The priority of the current thread. POSIX knows only that of the process, so that no thread is slower than another.
#[must_use]
pub fn niceness() -> i32 {
    0
}
