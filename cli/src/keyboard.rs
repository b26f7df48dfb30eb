//! Reads single keys from the terminal, and leaves its modes as they were.

use std::fs::File;
use std::io::{self, Read as _};
use std::os::fd::{AsRawFd as _, RawFd};
use std::os::unix::fs::OpenOptionsExt as _;

use nix::fcntl::OFlag;
use nix::sys::signal::{SigSet, Signal};
use nix::sys::termios::{LocalFlags, SetArg, SpecialCharacterIndices, Termios, tcgetattr, tcsetattr};
use nix::unistd::{getpgrp, tcgetpgrp};

/// The controlling terminal. Dropping this value restores its modes.
pub struct Keyboard {
    terminal: File,
    /// Set while the modes are changed.
    modes: Option<Modes>,
}

struct Modes {
    original: Termios,
    changed: Termios,
}

impl Keyboard {
    /// Returns `None` unless standard input is the controlling terminal.
    pub fn open() -> Option<Keyboard> {
        tcgetpgrp(io::stdin()).ok()?;
        // Standard input cannot be made non-blocking, because other processes share it.
        let terminal = File::options().read(true).custom_flags(OFlag::O_NONBLOCK.bits()).open("/dev/tty").ok()?;
        Some(Keyboard { terminal, modes: None })
    }

    /// Makes the terminal pass on keys at once and without an echo, and returns the descriptor to wait for. Returns
    /// `None` in the background, where the keys are for another program.
    pub fn listen(&mut self) -> Option<RawFd> {
        if !self.is_in_front() {
            self.restore();
            return None;
        }

        // A shell sets its own modes while this process is stopped.
        if !self.has_changed_modes() {
            self.modes = self.change_modes().ok();
        }
        self.modes.as_ref().map(|_| self.terminal.as_raw_fd())
    }

    /// Reads the keys that were pressed since the last call, and returns whether `key` is among them.
    pub fn read_key(&mut self, key: u8) -> bool {
        let mut keys = [0; 256];
        let is_listening = self.modes.is_some() && self.is_in_front();
        is_listening && self.terminal.read(&mut keys).is_ok_and(|count| keys[..count].contains(&key))
    }

    /// Restores the modes, unless another program has set its own in the meantime.
    pub fn restore(&mut self) {
        let is_needed = self.has_changed_modes();
        let Some(modes) = self.modes.take().filter(|_| is_needed) else { return };

        // If a calling script has stopped or ended first, this process is already in the background. Unless SIGTTOU is
        // blocked, `tcsetattr` would then stop it.
        let blocked = SigSet::from(Signal::SIGTTOU);
        if blocked.thread_block().is_ok() {
            let _ = tcsetattr(&self.terminal, SetArg::TCSANOW, &modes.original);
            let _ = blocked.thread_unblock();
        }
    }

    fn change_modes(&self) -> nix::Result<Modes> {
        let original = tcgetattr(&self.terminal)?;
        let mut wanted = original.clone();
        // macOS clears PENDIN at the next read, which would look like a change by another program.
        wanted.local_flags.remove(LocalFlags::ICANON | LocalFlags::ECHO | LocalFlags::PENDIN);
        wanted.control_chars[SpecialCharacterIndices::VMIN as usize] = 1;
        wanted.control_chars[SpecialCharacterIndices::VTIME as usize] = 0;

        tcsetattr(&self.terminal, SetArg::TCSANOW, &wanted)?;
        Ok(Modes { original, changed: tcgetattr(&self.terminal)? })
    }

    fn has_changed_modes(&self) -> bool {
        self.modes.as_ref().is_some_and(|modes| tcgetattr(&self.terminal).is_ok_and(|now| now == modes.changed))
    }

    fn is_in_front(&self) -> bool {
        tcgetpgrp(&self.terminal) == Ok(getpgrp())
    }
}

impl Drop for Keyboard {
    fn drop(&mut self) {
        self.restore();
    }
}
