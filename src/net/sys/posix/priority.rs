//! Reads the scheduling priority of a thread.

/// Always 0. POSIX has one nice value for the whole process, so no thread has a lower priority than another.
#[must_use]
pub fn niceness() -> i32 {
    0
}
