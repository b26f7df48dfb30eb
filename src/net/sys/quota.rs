//! Limits how many threads of the process sleep on a descriptor of their own, because the program needs descriptors too.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::fork_generation;
use super::os::is_main_thread;

/// The maximum number of threads that sleep on a descriptor of their own. `redlock.h` documents this number.
const SLEEPERS_MAX: u32 = 64;

/// The lower 32 bits count the threads that sleep on a descriptor, and the upper 32 bits hold their fork generation. A
/// forked child has none of its parent's threads, so it counts from zero.
static SLEEPERS: AtomicU64 = AtomicU64::new(0);

/// One thread's permission to sleep on a descriptor. Dropping it makes room for another thread.
pub(super) struct Quota {
    generation: u32,
}

impl Quota {
    /// Whether [`Quota::take`] would succeed now.
    pub(super) fn has_room() -> bool {
        has_room_for_caller(sleeper_count(SLEEPERS.load(Relaxed), fork_generation()))
    }

    /// Returns `None` if too many threads have a descriptor.
    pub(super) fn take() -> Option<Quota> {
        let generation = fork_generation();
        let add = |sleepers| {
            let count = sleeper_count(sleepers, generation);
            if has_room_for_caller(count) { Some(u64::from(generation) << 32 | u64::from(count + 1)) } else { None }
        };
        SLEEPERS.fetch_update(Relaxed, Relaxed, add).ok()?;
        Some(Quota { generation })
    }
}

impl Drop for Quota {
    fn drop(&mut self) {
        // A signal handler may have forked during the sleep, and the child's count does not include this thread.
        if self.generation == fork_generation() {
            SLEEPERS.fetch_sub(1, Relaxed);
        }
    }
}

fn sleeper_count(sleepers: u64, generation: u32) -> u32 {
    if sleepers >> 32 == u64::from(generation) { sleepers as u32 } else { 0 }
}

/// Whether the calling thread may have a descriptor while `count` others have one. The main thread always may. Without
/// a descriptor it would sleep with signals blocked, so the kernel would give a signal for the process, such as Ctrl-C,
/// to another thread, and the main thread would go on waiting.
fn has_room_for_caller(count: u32) -> bool {
    count < SLEEPERS_MAX || is_main_thread()
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn a_forked_child_counts_only_its_own_sleepers_and_admits_its_main_thread() {
        let sleepers = || sleeper_count(SLEEPERS.load(Relaxed), fork_generation());
        let mut inherited: Vec<Quota> = (0..SLEEPERS_MAX).filter_map(|_| Quota::take()).collect();
        assert!(!inherited.is_empty());

        // SAFETY: the child only uses atomics and calls _exit.
        let child = unsafe { libc::fork() };
        if child == 0 {
            let at_first = sleepers();
            let own = Quota::take();
            inherited.clear();
            let with_own = sleepers();
            drop(own);
            // The thread that has forked is the child's main thread.
            let is_right = [at_first, with_own, sleepers()] == [0, 1, 0] && has_room_for_caller(SLEEPERS_MAX);
            // SAFETY: ends the child at once, without running any code of the test harness.
            unsafe { libc::_exit(i32::from(!is_right)) };
        }

        let mut status = -1;
        // SAFETY: waits for the child created above.
        assert_eq!(unsafe { libc::waitpid(child, &mut status, 0) }, child);
        assert_eq!(status, 0);
    }
}
