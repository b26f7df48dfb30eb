//! Scheduled jobs
//!
//! Several machines call for a job on the same schedule, and one of them runs it. The others stand
//! by until it has ended. If its machine is stopped or dies, a standby starts the job again from the
//! beginning:
//!
//! ```c
//! request = redlock_request_for(rl, "report");
//! redlock_request_set_once(request, 3600000 /* every_ms */, 0);
//! if (redlock_lock_request(rl, request, &lease, &error) == REDLOCK_OK) {
//!     redlock_lease_finish(lease, write_report()); /* leave this out if the work was stopped */
//!     redlock_unlock(lease, &error);
//! }
//! ```
//!
//! A call that comes 90 % of an interval after the last run's call always gets a new run. To repeat
//! a finished run, take an ordinary lock with the same name.

use std::ffi::c_char;
use std::ptr;

use super::arguments::checked_bool;
use super::failure::{catch_panic_or, invalid_argument};
use super::inspect::redlock_inspection_t;
use super::lease::{redlock_lease_t, with_lease};
use super::pointer::{NulTerminated, borrow_optional};
use super::request::{apply_setter, redlock_request_t};
use super::status::redlock_status_t;
use crate::engine::{LastRun, Once, RunState};

/// redlock_request_set_once(): take over an unfinished run, but begin no new one. Make such a call
/// when a machine starts, because a deployment replaces the standbys too.
pub const REDLOCK_ONCE_RESUME: u32 = 1;
/// redlock_request_set_once(): never start the job twice in a run, even if its machine is stopped or
/// dies. It cannot be combined with another flag.
pub const REDLOCK_ONCE_NO_TAKEOVER: u32 = 2;
/// redlock_request_set_once(): repeat a run that has failed. A run is given up after three starts
/// that have failed or crashed.
pub const REDLOCK_ONCE_RETRY_FAILED: u32 = 4;

/// redlock_inspection_run_state(): no run is recorded.
pub const REDLOCK_RUN_NONE: i32 = 0;
/// redlock_inspection_run_state(): the job is running.
pub const REDLOCK_RUN_RUNNING: i32 = 1;
/// redlock_inspection_run_state(): the job has succeeded.
pub const REDLOCK_RUN_DONE: i32 = 2;
/// redlock_inspection_run_state(): the job has failed.
pub const REDLOCK_RUN_FAILED: i32 = 3;
/// redlock_inspection_run_state(): the job was stopped, and no other machine has taken over.
pub const REDLOCK_RUN_STOPPED: i32 = 4;
/// redlock_inspection_run_state(): the job's holder has vanished, and no other machine has taken
/// over.
pub const REDLOCK_RUN_LOST: i32 = 5;

/// Makes the request one call for a scheduled job. The call begins now: its run and the end of its
/// wait depend on this moment. So a lock call can be repeated after a signal, but each tick of the
/// schedule needs this setter again. Unless their own setters say otherwise, the wait is 90 % of the
/// interval, and the lock is extended automatically.
///
/// every_ms: the shortest time between two runs in the schedule, from 1000 to 31622400000 (366
/// days).
/// flags: 0, or a sum of REDLOCK_ONCE_ values.
///
/// The lock call returns REDLOCK_OK if the run is its own, and REDLOCK_E_NOT_ACQUIRED if another call
/// has run the job or is still running it, or if there is nothing to resume. It returns
/// REDLOCK_E_RUN_FAILED if the job has failed in another call, and REDLOCK_E_MISSED if nobody has run
/// it. It refuses a read lock, a semaphore, several names, a minimum hold time and an owner token.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn redlock_request_set_once(
    request: *mut redlock_request_t,
    every_ms: u64,
    flags: u32,
) -> redlock_status_t {
    let change = |request: &mut redlock_request_t| {
        if flags & !(REDLOCK_ONCE_RESUME | REDLOCK_ONCE_NO_TAKEOVER | REDLOCK_ONCE_RETRY_FAILED) != 0 {
            return Err(invalid_argument(format!("flags is {flags}, which is no sum of REDLOCK_ONCE_ values")));
        }

        let mut once = Once::new(every_ms);
        once.resume = flags & REDLOCK_ONCE_RESUME != 0;
        once.no_takeover = flags & REDLOCK_ONCE_NO_TAKEOVER != 0;
        once.retry_failed = flags & REDLOCK_ONCE_RETRY_FAILED != 0;
        once.check()?;
        request.set_once(once);
        Ok(())
    };
    // SAFETY: `request` is NULL, or a live request that no other thread uses.
    unsafe { apply_setter(request, "once", change) }
}

/// Says that a scheduled job has reached its end. Call it before the release, which then ends the
/// run for all machines. Without this call, the job counts as stopped, and a standby takes over.
/// Nothing is sent, and other locks are not affected.
///
/// has_succeeded: 1 or 0. A success counts even if the lock was lost, so release a lost lease too. A
/// failure after a loss or after redlock_close() counts as a stop.
///
/// Another machine would run the job again if the release did not arrive. Therefore the release waits
/// through restarts and failovers, for up to one interval, and then returns REDLOCK_E_UNKNOWN. To end
/// that wait sooner, use redlock_unlock_within(), redlock_unlock_cancellable(), redlock_cancel() or
/// redlock_close(). A signal does not end it, but its handler may use the canceller.
///
/// Returns REDLOCK_E_FORKED in a forked child.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn redlock_lease_finish(lease: *const redlock_lease_t, has_succeeded: i32) -> redlock_status_t {
    // SAFETY: `lease` is NULL or a live lease.
    unsafe { with_lease(lease, ptr::null_mut(), |lease| lease.finish(checked_bool(has_succeeded, "has_succeeded")?)) }
}

/// Returns the state of a scheduled job's last run: one of the REDLOCK_RUN_ values. Returns
/// REDLOCK_RUN_NONE if inspect is NULL. The nodes keep a run for two intervals and a week.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn redlock_inspection_run_state(inspect: *const redlock_inspection_t) -> i32 {
    catch_panic_or(REDLOCK_RUN_NONE, || {
        // SAFETY: `inspect` is NULL or a live inspection.
        unsafe { last_run_of(inspect) }.map_or(REDLOCK_RUN_NONE, |run| match run.state {
            RunState::Running => REDLOCK_RUN_RUNNING,
            RunState::Done => REDLOCK_RUN_DONE,
            RunState::Failed => REDLOCK_RUN_FAILED,
            RunState::Stopped => REDLOCK_RUN_STOPPED,
            RunState::Lost => REDLOCK_RUN_LOST,
        })
    })
}

/// Returns the label of the client that has started the job last; see redlock_options_set_label().
/// The string is borrowed from inspect. Returns NULL if there is none, or if inspect is NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn redlock_inspection_run_holder(inspect: *const redlock_inspection_t) -> *const c_char {
    catch_panic_or(ptr::null(), || {
        // SAFETY: `inspect` is NULL or a live inspection.
        let label = unsafe { borrow_optional(inspect) }.and_then(|inspect| inspect.run_holder.as_ref());
        label.map_or(ptr::null(), NulTerminated::as_ptr)
    })
}

/// Returns when the job was last started, in milliseconds since 1970 on the servers' clocks. Returns
/// 0 if that is unknown or inspect is NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn redlock_inspection_run_began_ms(inspect: *const redlock_inspection_t) -> u64 {
    // SAFETY: `inspect` is NULL or a live inspection.
    catch_panic_or(0, || unsafe { last_run_of(inspect) }.and_then(|run| run.began_ms).unwrap_or(0))
}

/// Returns when the last run has ended, in milliseconds since 1970 on the servers' clocks. Returns 0
/// if it is running or lost, if no run is recorded, or if inspect is NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn redlock_inspection_run_ended_ms(inspect: *const redlock_inspection_t) -> u64 {
    // SAFETY: `inspect` is NULL or a live inspection.
    catch_panic_or(0, || unsafe { last_run_of(inspect) }.and_then(|run| run.ended_ms).unwrap_or(0))
}

/// Returns when the job has last succeeded, in milliseconds since 1970 on the servers' clocks. Later
/// runs that are in progress or have failed do not change it. Returns 0 if no success is recorded or
/// inspect is NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn redlock_inspection_last_success_ms(inspect: *const redlock_inspection_t) -> u64 {
    // SAFETY: `inspect` is NULL or a live inspection.
    catch_panic_or(0, || unsafe { last_run_of(inspect) }.and_then(|run| run.last_success_ms).unwrap_or(0))
}

/// # Safety
/// `inspect` is NULL, or an inspection that stays live during `'a`.
unsafe fn last_run_of<'a>(inspect: *const redlock_inspection_t) -> Option<&'a LastRun> {
    // SAFETY: `inspect` is NULL or a live inspection.
    unsafe { borrow_optional(inspect) }?.last_run.as_ref()
}
