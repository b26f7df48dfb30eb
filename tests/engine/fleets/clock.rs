//! The true time of a run, which counts from its event, and the trace.

use std::cell::Cell;
use std::fmt;
use std::time::Duration;
use std::{thread, virtual_time};

/// Nanoseconds after the event, or before it if negative.
pub type Time = i64;

pub const MS: Time = 1_000_000;

/// The virtual time of the event. It is round, so that the times which `TRACE=1` prints are easy to relate to it.
const EVENT_NS: u64 = 10_000_000_000_000;

std::thread_local! {
    /// All threads of a run share one thread of the system.
    pub static IS_TRACED: Cell<bool> = const { Cell::new(false) };
}

pub fn now() -> Time {
    since_event(virtual_time::now_ns())
}

pub fn since_event(virtual_ns: u64) -> Time {
    virtual_ns as Time - EVENT_NS as Time
}

/// The virtual time this many milliseconds after the event.
pub fn virtual_ns(ms: i64) -> u64 {
    EVENT_NS.saturating_add_signed(ms * MS)
}

pub fn sleep_until(time: Time) {
    thread::sleep(Duration::from_nanos((time - now()).max(0).unsigned_abs()));
}

/// Calls a function this many milliseconds after the event, unless the run is over by then. `what` is for the trace.
pub fn at(ms: i64, what: impl fmt::Display + 'static, action: impl FnOnce() + 'static) {
    silently_at(ms, move || {
        trace(format_args!("-- {what}"));
        action();
    });
}

pub fn silently_at(ms: i64, action: impl FnOnce() + 'static) {
    virtual_time::at(virtual_ns(ms), action);
}

pub fn trace(line: fmt::Arguments<'_>) {
    if IS_TRACED.get() {
        println!("{:>8} {line}", seconds(now()));
    }
}

pub fn seconds(time: Time) -> String {
    format!("{:.3}", time as f64 / 1e9)
}
