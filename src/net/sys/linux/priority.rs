//! Reads the scheduling priority of a thread. The library never changes it, because a seccomp filter such as systemd's
//! `SystemCallFilter=~@resources` kills the process for that.

/// Returns the nice value of the current thread, from -20 to 19, which new threads inherit. Returns 20 if the thread
/// runs only on idle processors (SCHED_IDLE), and -21 under a real-time policy.
#[must_use]
pub fn niceness() -> i32 {
    // SAFETY: 0 is the current thread.
    match unsafe { libc::sched_getscheduler(0) } {
        // SAFETY: 0 is the current thread. Linux has a nice value for each thread.
        libc::SCHED_OTHER | libc::SCHED_BATCH => unsafe { libc::getpriority(libc::PRIO_PROCESS, 0) },
        libc::SCHED_IDLE => 20,
        _ => -21,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_inherits_the_niceness_of_the_one_that_starts_it() {
        std::thread::spawn(|| {
            let before = niceness();
            // SAFETY: 0 is the current thread.
            unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, 19) };
            assert_eq!(niceness(), before.max(19));
            assert_eq!(std::thread::spawn(niceness).join().unwrap(), before.max(19));
        })
        .join()
        .unwrap();
    }
}
