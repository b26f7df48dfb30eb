//! Writes messages to stderr, without keeping `redlock run` from guarding its job.
//!
//! The job shares stderr, and fills it if nobody reads. Polling for room would not help, because the job can take that
//! room before the write. Nor can the descriptor be made non-blocking, because that would affect the job too.

use std::collections::VecDeque;
use std::io::{self, Write as _};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use nix::sys::signal::SigSet;

/// How many lines may wait for room in stderr. Beyond that the oldest is dropped, because the last say why a job ended.
const BACKLOG_MAX: usize = 1_000;
/// How long a caller waits for its line, so that it normally appears before whatever the job prints in response.
const HEAD_START: Duration = Duration::from_millis(10);

struct Backlog {
    lines: VecDeque<String>,
    may_block: bool,
    has_writer: bool,
}

static BACKLOG: Mutex<Backlog> = Mutex::new(Backlog { lines: VecDeque::new(), may_block: true, has_writer: false });
static WRITER_ENDED: Condvar = Condvar::new();

/// While this value exists, [`write`] does not wait for room in stderr. Dropping it waits until all lines are written.
pub struct NonBlocking(());

impl NonBlocking {
    pub fn begin() -> NonBlocking {
        lock_backlog().may_block = false;
        NonBlocking(())
    }
}

impl Drop for NonBlocking {
    fn drop(&mut self) {
        let waited = WRITER_ENDED.wait_while(lock_backlog(), |backlog| backlog.has_writer);
        waited.unwrap_or_else(PoisonError::into_inner).may_block = true;
    }
}

/// Writes a line that ends with a line break. If the system allows no more threads, this may block in any case.
pub fn write(line: String) {
    let mut backlog = lock_backlog();
    if backlog.lines.len() == BACKLOG_MAX {
        backlog.lines.pop_front();
    }
    backlog.lines.push_back(line);
    if backlog.has_writer {
        return;
    }

    backlog.has_writer = true;
    if !backlog.may_block && spawn_writer().is_ok() {
        drop(WRITER_ENDED.wait_timeout_while(backlog, HEAD_START, |backlog| backlog.has_writer));
    } else {
        drop(backlog);
        write_backlog();
    }
}

fn spawn_writer() -> io::Result<()> {
    let writer = thread::Builder::new().spawn(|| {
        // Signals are for the main thread. With SIGTTOU blocked, `stty tostop` cannot stop this process either.
        let _ = SigSet::all().thread_block();
        write_backlog();
    });
    writer.map(drop)
}

fn write_backlog() {
    let mut backlog = lock_backlog();
    while let Some(line) = backlog.lines.pop_front() {
        drop(backlog);
        let _ = io::stderr().write_all(line.as_bytes());
        backlog = lock_backlog();
    }
    backlog.has_writer = false;
    WRITER_ENDED.notify_all();
}

fn lock_backlog() -> MutexGuard<'static, Backlog> {
    BACKLOG.lock().unwrap_or_else(PoisonError::into_inner)
}
