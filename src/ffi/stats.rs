//! Counters
//!
//! A snapshot of what a handle has done since it was created. Counters only grow, unless their
//! comment says otherwise.

use std::ffi::c_char;
use std::ptr;

use super::error::{ErrorOut, redlock_error_t};
use super::failure::catch_panic_or;
use super::handle::redlock_t;
use super::panic_guard::run_guarded;
use super::pointer::{NulTerminated, Object, Out, borrow_optional, clone_shared, give_to_c, take_from_c};
use super::status::redlock_status_t;
use crate::core::stats::{NodeStats, Stats};

/// A snapshot of the counters of a handle.
///
/// Lifetime: independent of the handle and of all other objects.
/// Threads: any number of threads may read it at once.
/// Freed by: redlock_stats_free().
pub struct redlock_stats_t {
    stats: Stats,
    urls: Vec<NulTerminated>,
    notes: Vec<NulTerminated>,
}

impl Object for redlock_stats_t {
    type Owner = Box<Self>;
}

/// Copies the counters of a handle. It first reads what has arrived from the nodes, so that the
/// copy is current even if the handle is idle. If a connection is being made, it waits up to 20 ms
/// for it, unless the application uses redlock_fd().
///
/// out: receives the copy. Free it with redlock_stats_free().
#[unsafe(no_mangle)]
pub unsafe extern "C" fn redlock_stats(
    rl: *const redlock_t,
    out: *mut *mut redlock_stats_t,
    error: *mut *mut redlock_error_t,
) -> redlock_status_t {
    // SAFETY: `error` is NULL or writable.
    let error = unsafe { ErrorOut::new(error) };
    run_guarded(error, || {
        // SAFETY: `rl` is NULL or a live handle.
        let handle = unsafe { clone_shared(rl, "rl") }?;
        // SAFETY: `out` is NULL or writable.
        let out = unsafe { Out::new(out, "out") }?;

        let _poison_guard = handle.poison_on_panic()?;
        let stats = handle.engine.stats()?;
        let urls = (0..handle.engine.node_count()).filter_map(|node| handle.engine.node_url(node));
        let notes = handle.engine.node_notes()?;
        out.put(give_to_c(redlock_stats_t {
            stats,
            urls: urls.map(NulTerminated::new).collect(),
            notes: notes.iter().map(|note| NulTerminated::new(&**note)).collect(),
        }));
        Ok(())
    })
}

/// Frees a copy of the counters. Does nothing if stats is NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn redlock_stats_free(stats: *mut redlock_stats_t) {
    // SAFETY: `stats` is NULL, or a snapshot that the caller owns and does not use again.
    catch_panic_or((), || drop(unsafe { take_from_c(stats) }));
}

/// Rounds of SET sent to the nodes, including retries. 0 if stats is NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn redlock_stats_attempts(stats: *const redlock_stats_t) -> u64 {
    // SAFETY: `stats` is NULL or a live snapshot.
    unsafe { handle_counter(stats, |stats| stats.attempts) }
}

/// Locks acquired. 0 if stats is NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn redlock_stats_acquired(stats: *const redlock_stats_t) -> u64 {
    // SAFETY: `stats` is NULL or a live snapshot.
    unsafe { handle_counter(stats, |stats| stats.acquired) }
}

/// Attempts that failed because another client held the lock. 0 if stats is NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn redlock_stats_contended(stats: *const redlock_stats_t) -> u64 {
    // SAFETY: `stats` is NULL or a live snapshot.
    unsafe { handle_counter(stats, |stats| stats.contended) }
}

/// Operations that failed because too few nodes answered. 0 if stats is NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn redlock_stats_no_quorum(stats: *const redlock_stats_t) -> u64 {
    // SAFETY: `stats` is NULL or a live snapshot.
    unsafe { handle_counter(stats, |stats| stats.no_quorum) }
}

/// Leases whose keys a quorum of nodes deleted on release. 0 if stats is NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn redlock_stats_released(stats: *const redlock_stats_t) -> u64 {
    // SAFETY: `stats` is NULL or a live snapshot.
    unsafe { handle_counter(stats, |stats| stats.released) }
}

/// Successful extensions. 0 if stats is NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn redlock_stats_extended(stats: *const redlock_stats_t) -> u64 {
    // SAFETY: `stats` is NULL or a live snapshot.
    unsafe { handle_counter(stats, |stats| stats.extended) }
}

/// Leases that ended before they were released. An expiry is counted when the library notices it, at
/// the latest when the lease is freed. 0 if stats is NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn redlock_stats_lost(stats: *const redlock_stats_t) -> u64 {
    // SAFETY: `stats` is NULL or a live snapshot.
    unsafe { handle_counter(stats, |stats| stats.lost) }
}

/// Total time from call to acquired lock, in nanoseconds, over all acquired locks. 0 if stats is
/// NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn redlock_stats_acquire_ns_sum(stats: *const redlock_stats_t) -> u64 {
    // SAFETY: `stats` is NULL or a live snapshot.
    unsafe { handle_counter(stats, |stats| stats.acquire_ns_sum) }
}

/// Returns the number of nodes of the handle, or 0 if stats is NULL.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn redlock_stats_node_count(stats: *const redlock_stats_t) -> usize {
    // SAFETY: `stats` is NULL or a live snapshot.
    catch_panic_or(0, || unsafe { borrow_optional(stats) }.map_or(0, |stats| stats.urls.len()))
}

/// Returns the URL of a node without user name and password. The string is borrowed from stats.
/// Returns NULL if stats is NULL or has no such node.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn redlock_stats_node_url(stats: *const redlock_stats_t, node: usize) -> *const c_char {
    catch_panic_or(ptr::null(), || {
        // SAFETY: `stats` is NULL or a live snapshot.
        let stats = unsafe { borrow_optional(stats) };
        stats.and_then(|stats| stats.urls.get(node)).map_or(ptr::null(), NulTerminated::as_ptr)
    })
}

/// Returns 1 if a node is connected and answers in time. Returns 0 if not, or if stats is NULL or
/// has no such node. A Redis Cluster is down while any master that the handle has used is; the
/// node's note names that master.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn redlock_stats_node_is_up(stats: *const redlock_stats_t, node: usize) -> i32 {
    // SAFETY: `stats` is NULL or a live snapshot.
    i32::from(unsafe { node_counter(stats, node, |node| node.is_up) } != 0)
}

/// Returns a note in English for the operator about a node or "" if there is no problem. It says
/// why the node does not count toward the quorum ("restarted 3.2 s ago", "no answer for 1200 ms",
/// a connection error) or what is wrong with its configuration (it may evict locks when its memory
/// is full; it does not permit INFO, so that its restarts cannot be detected). The string is
/// borrowed from stats. Returns NULL if stats is NULL or has no such node.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn redlock_stats_node_note(stats: *const redlock_stats_t, node: usize) -> *const c_char {
    catch_panic_or(ptr::null(), || {
        // SAFETY: `stats` is NULL or a live snapshot.
        let stats = unsafe { borrow_optional(stats) };
        stats.and_then(|stats| stats.notes.get(node)).map_or(ptr::null(), NulTerminated::as_ptr)
    })
}

/// Requests sent to a node. 0 if stats is NULL or has no such node.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn redlock_stats_node_requests(stats: *const redlock_stats_t, node: usize) -> u64 {
    // SAFETY: `stats` is NULL or a live snapshot.
    unsafe { node_counter(stats, node, |node| node.requests) }
}

/// Replies received from a node. 0 if stats is NULL or has no such node.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn redlock_stats_node_replies(stats: *const redlock_stats_t, node: usize) -> u64 {
    // SAFETY: `stats` is NULL or a live snapshot.
    unsafe { node_counter(stats, node, |node| node.replies) }
}

/// Requests that a node did not answer within the node timeout. 0 if stats is NULL or has no such
/// node.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn redlock_stats_node_timeouts(stats: *const redlock_stats_t, node: usize) -> u64 {
    // SAFETY: `stats` is NULL or a live snapshot.
    unsafe { node_counter(stats, node, |node| node.timeouts) }
}

/// Error replies from a node. 0 if stats is NULL or has no such node.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn redlock_stats_node_errors(stats: *const redlock_stats_t, node: usize) -> u64 {
    // SAFETY: `stats` is NULL or a live snapshot.
    unsafe { node_counter(stats, node, |node| node.errors) }
}

/// Connections made to a node after the first one. 0 if stats is NULL or has no such node.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn redlock_stats_node_reconnects(stats: *const redlock_stats_t, node: usize) -> u64 {
    // SAFETY: `stats` is NULL or a live snapshot.
    unsafe { node_counter(stats, node, |node| node.reconnects) }
}

/// Total time from request to reply, in nanoseconds, over all replies of a node. A reply that arrives
/// while no call is in progress is read, and timed, by the next call. 0 if stats is NULL or has no
/// such node.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn redlock_stats_node_latency_ns_sum(stats: *const redlock_stats_t, node: usize) -> u64 {
    // SAFETY: `stats` is NULL or a live snapshot.
    unsafe { node_counter(stats, node, |node| node.latency_ns_sum) }
}

/// Releases that a node has not confirmed yet; decreases as it confirms them. 0 if stats is NULL or
/// has no such node.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn redlock_stats_node_pending_releases(stats: *const redlock_stats_t, node: usize) -> u64 {
    // SAFETY: `stats` is NULL or a live snapshot.
    unsafe { node_counter(stats, node, |node| node.pending_releases) }
}

/// # Safety
/// `stats` is NULL or a live snapshot.
unsafe fn handle_counter(stats: *const redlock_stats_t, counter: impl FnOnce(&Stats) -> u64) -> u64 {
    // SAFETY: `stats` is NULL or a live snapshot.
    catch_panic_or(0, || unsafe { borrow_optional(stats) }.map_or(0, |stats| counter(&stats.stats)))
}

/// # Safety
/// `stats` is NULL or a live snapshot.
unsafe fn node_counter(stats: *const redlock_stats_t, node: usize, counter: impl FnOnce(&NodeStats) -> u64) -> u64 {
    catch_panic_or(0, || {
        // SAFETY: `stats` is NULL or a live snapshot.
        let stats = unsafe { borrow_optional(stats) }.filter(|stats| node < stats.urls.len());
        stats.and_then(|stats| stats.stats.nodes.get(node)).map_or(0, counter)
    })
}
