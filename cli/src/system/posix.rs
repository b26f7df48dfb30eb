//! The POSIX implementation of the functions in `linux.rs`, for macOS and for `make test-posix`.

use std::io;
use std::os::fd::RawFd;

use nix::sys::signal::{SigSet, Signal};
use redlock::net::sys::{Interest, PollFd, caught, is_ignored, poll};

use crate::sender::Sender;

/// Whether [`die_with_parent`] has an effect.
pub const CAN_DIE_WITH_PARENT: bool = false;
/// Whether [`Signals::take`] returns senders.
pub const KNOWS_SENDERS: bool = false;

/// Signals that this thread reads, instead of their default actions. They are blocked outside of these methods, so that they
/// interrupt no other call.
pub struct Signals(SigSet);

impl Signals {
    /// Receives these signals, except those that the process was started to ignore: with a handler here, the job of `nohup` would
    /// not inherit that.
    pub fn new(set: SigSet) -> io::Result<Signals> {
        set.thread_block()?;
        for signal in set.iter().filter(|&signal| signal == Signal::SIGCHLD || !is_ignored(signal as i32)) {
            caught::catch(signal as i32)?;
        }
        Ok(Signals(set))
    }

    /// Returns a signal that has arrived. Its sender is unknown.
    pub fn take(&self) -> io::Result<Option<(Signal, Option<Sender>)>> {
        let Some(number) = unblocked(self.0, caught::take)? else { return Ok(None) };
        Ok(Some((Signal::try_from(number)?, None)))
    }

    /// Waits until a signal arrives or `other` is readable.
    pub fn wait(&self, other: RawFd, timeout_ns: Option<u64>) -> io::Result<()> {
        let mut fds = [other, caught::fd()?].map(|fd| PollFd::new(fd, Interest::READ));
        unblocked(self.0, || poll(&mut fds, timeout_ns))?.map(drop)
    }
}

fn unblocked<T>(set: SigSet, work: impl FnOnce() -> T) -> io::Result<T> {
    set.thread_unblock()?;
    let result = work();
    set.thread_block()?;
    Ok(result)
}

/// Stops or ends this process by a signal that it otherwise reads, unless it was started to ignore it. `send` must
/// send the signal to this process or to its group.
pub fn take_default_action(signal: Signal, send: fn(Signal) -> nix::Result<()>) {
    if !is_ignored(signal as i32) && caught::release(signal as i32).is_ok() {
        let _ = unblocked(signal.into(), || send(signal));
        let _ = caught::catch(signal as i32);
    }
}

/// POSIX has no such call. The guard of the job kills it.
pub fn die_with_parent() -> nix::Result<()> {
    Ok(())
}

/// On macOS, launchd reaps all orphans.
pub fn adopt_orphans() {}

/// A process has the name of its file.
pub fn name_process() {}
