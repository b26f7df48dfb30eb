//! Delays the end of the process.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use super::boottime_ns;

static UNTIL_NS: AtomicU64 = AtomicU64::new(0);
static IS_REGISTERED: AtomicBool = AtomicBool::new(false);

/// Keeps `exit` from ending the process within the next `time_ns`. An exit handler may call this too.
pub fn delay_exit(time_ns: u64) {
    UNTIL_NS.fetch_max(boottime_ns().saturating_add(time_ns), Ordering::SeqCst);
    if !IS_REGISTERED.swap(true, Ordering::SeqCst) {
        // SAFETY: the handler does not unwind, and belongs to this library, which is never unloaded.
        unsafe { libc::atexit(sleep_until_allowed) };
    }
}

extern "C" fn sleep_until_allowed() {
    // A later exit handler may need another delay.
    IS_REGISTERED.store(false, Ordering::SeqCst);
    std::thread::sleep(Duration::from_nanos(UNTIL_NS.load(Ordering::SeqCst).saturating_sub(boottime_ns())));
}
