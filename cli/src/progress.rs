//! What is printed while a command waits for a lock.

use std::env;
use std::io::{self, IsTerminal as _, Write as _};
use std::time::{Duration, Instant};

use nix::unistd::{getpgrp, tcgetpgrp};
use redlock::engine::Inspection;

use crate::args::Connection;
use crate::layout::{USUAL_WIDTH, cut_end, terminal_width};
use crate::{exit, nesting};

/// With `--quiet`, a failure of the nodes is reported only after this time, so that a brief outage does not make cron
/// send mail.
const QUIET: Duration = Duration::from_secs(10);

/// Shows a status line on a terminal. Without a terminal, prints only the first warning.
pub struct Progress {
    is_quiet: bool,
    is_terminal: bool,
    has_line: bool,
    /// Since when the wait has been caused by a problem, rather than by another client holding the lock.
    failing_since: Option<Instant>,
    has_told: bool,
    /// This process runs under another `redlock run`, so it may be waiting for that command's lock. The flag is cleared
    /// after the warning about this deadlock.
    may_wait_for_itself: bool,
}

impl Progress {
    pub fn new(connection: &Connection) -> Progress {
        let is_terminal = io::stderr().is_terminal() && env::var_os("TERM").is_none_or(|terminal| terminal != "dumb");
        Progress {
            is_quiet: connection.quiet,
            is_terminal,
            has_line: false,
            failing_since: None,
            has_told: false,
            may_wait_for_itself: !nesting::tokens().is_empty(),
        }
    }

    /// Shows a line that starts with "waiting for". `is_trouble` is false if another client simply holds the lock.
    pub fn show(&mut self, line: &str, is_trouble: bool) {
        // In the background, a message would disturb the shell.
        if self.is_terminal && tcgetpgrp(io::stderr()) != Ok(getpgrp()) {
            return;
        }

        let line = exit::printable(line);
        if self.is_terminal && !self.is_quiet {
            // Truncate the status line, because the next update could not overwrite a line that has wrapped.
            let width = terminal_width(io::stderr()).unwrap_or(USUAL_WIDTH) - 1;
            let _ = write!(io::stderr(), "\r\x1b[K{}", cut_end(&format!("redlock: {line}"), width));
            self.has_line = true;
            return;
        }

        if !is_trouble {
            self.failing_since = None;
            return;
        }
        let patience = if self.is_quiet { QUIET } else { Duration::ZERO };
        let failing_since = self.failing_since.get_or_insert_with(Instant::now);
        let has_lasted = failing_since.elapsed() >= patience;
        if has_lasted && !self.has_told {
            self.has_told = true;
            exit::tell(format_args!("still {line}"));
        }
    }

    /// Whether the caller should look up the lock's holders for [`Progress::warn_of_self_deadlock`].
    pub fn wants_holders(&self) -> bool {
        self.may_wait_for_itself
    }

    /// Warns once if the job that started this process holds the lock, even with `--quiet`. The wait goes on, because
    /// the job may have started this process in the background.
    pub fn warn_of_self_deadlock(&mut self, seen: &Inspection, name: &str, limit: u64) {
        if self.may_wait_for_itself && nesting::holds_all(seen, limit) {
            self.may_wait_for_itself = false;
            self.clear();
            exit::tell(format_args!(
                "waiting for the lock {}, which is held by the `redlock run` that started this command. Locks are not \
                 re-entrant, so if that job is waiting for this command, neither will ever end",
                exit::printable(name)
            ));
        }
    }

    fn clear(&mut self) {
        if self.has_line {
            self.has_line = false;
            let _ = write!(io::stderr(), "\r\x1b[K");
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.clear();
    }
}
