//! Emulates signalfd(2) with a signal handler and a wake-up descriptor. Only the CLI uses this module, because the
//! library installs no signal handlers.

use std::os::fd::RawFd;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::{io, mem, ptr};

use once_cell::sync::OnceCell;

use super::super::{EventFd, check_errno};

/// The pending signals as a bit mask: bit n is set if signal n has arrived and has not been taken yet.
static ARRIVED: AtomicU32 = AtomicU32::new(0);
/// The descriptor that the signal handler makes readable. It is never closed, because the handler may run at any time.
static EVENT: OnceCell<EventFd> = OnceCell::new();

/// The descriptor that becomes readable when a caught signal arrives. Wait for it only after [`take`] has returned `None`.
pub fn fd() -> io::Result<RawFd> {
    EVENT.get_or_try_init(EventFd::new).map(EventFd::fd)
}

/// Installs the handler for `signal`, whose number must be below 32.
pub fn catch(signal: libc::c_int) -> io::Result<()> {
    if !(1..32).contains(&signal) {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    fd()?;
    set_action(signal, record_signal as *const () as libc::sighandler_t)
}

/// Gives a signal its default action again.
pub fn release(signal: libc::c_int) -> io::Result<()> {
    set_action(signal, libc::SIG_DFL)
}

/// Removes one of the signals that have arrived, the lowest first.
pub fn take() -> Option<libc::c_int> {
    EVENT.get()?.drain();
    let lowest = ARRIVED.load(SeqCst).trailing_zeros();
    // If no signal is pending, `lowest` is 32 and the shift returns `None`.
    let bit = 1_u32.checked_shl(lowest)?;
    let arrived = ARRIVED.fetch_and(!bit, SeqCst);
    if arrived & bit != 0 { Some(lowest.cast_signed()) } else { None }
}

extern "C" fn record_signal(signal: libc::c_int) {
    ARRIVED.fetch_or(1 << signal, SeqCst);
    if let Some(event) = EVENT.get() {
        event.signal();
    }
}

fn set_action(signal: libc::c_int, handler: libc::sighandler_t) -> io::Result<()> {
    // SAFETY: a zeroed `sigaction` is valid, with no flags and an empty mask. The only handler, `record_signal`, uses atomics
    // and write(2).
    unsafe {
        let mut action: libc::sigaction = mem::zeroed();
        action.sa_sigaction = handler;
        check_errno(libc::sigaction(signal, &action, ptr::null_mut())).map(drop)
    }
}
