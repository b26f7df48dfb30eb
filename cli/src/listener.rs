//! Notices a Ctrl-C that only the job has received.
//!
//! A terminal signals only its foreground process group. While the job is in the foreground, neither `redlock` nor the
//! calling script gets SIGINT, and if the job handles the signal, they cannot tell that it was sent. So a second
//! process of this program, the listener, joins the job's group until the job's first process ends.

use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::process::CommandExt as _;
use std::process::{ChildStdin, Command, ExitCode, Stdio};

use nix::sys::signal::{SigSet, SigmaskHow, Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use redlock::net::sys::{Interest, PollFd, poll};

use crate::exit::{self, Failure, Outcome};
use crate::sender::Sender;
use crate::system::{self, Signals};

/// The signal by which a nested `redlock run` reports Ctrl-C to the enclosing command's listener. The other processes in
/// that group ignore it by default. If a job sends this signal to its own group, the listener mistakes it for Ctrl-C.
pub const NESTED_CTRL_C: Signal = Signal::SIGURG;

/// A running `redlock __ctrl-c`.
pub struct CtrlCListener {
    pid: Pid,
    /// Closing this pipe ends the listener.
    pipe: Option<ChildStdin>,
}

impl CtrlCListener {
    /// Starts a listener in the job's process group. `program` is the command that runs `redlock` itself.
    pub fn start(mut program: Command, group: Pid) -> io::Result<CtrlCListener> {
        program.arg("__ctrl-c").process_group(group.as_raw());
        program.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());

        // The listener inherits the mask, so the job's signals cannot stop or end it.
        let mask = SigSet::all().thread_swap_mask(SigmaskHow::SIG_BLOCK)?;
        let spawned = program.spawn();
        mask.thread_set_mask()?;

        let mut process = spawned?;
        Ok(CtrlCListener { pid: Pid::from_raw(process.id().cast_signed()), pipe: process.stdin.take() })
    }

    pub fn pid(&self) -> Pid {
        self.pid
    }

    /// Ends and reaps the listener. Returns whether it has seen Ctrl-C.
    pub fn stop_and_report_ctrl_c(self) -> bool {
        drop(self.pipe);
        loop {
            // SIGSTOP for the job's group also stops the listener.
            let _ = kill(self.pid, Signal::SIGCONT);
            match waitpid(self.pid, Some(WaitPidFlag::WUNTRACED)) {
                Ok(WaitStatus::Stopped(..)) => {}
                end => return end == Ok(WaitStatus::Exited(self.pid, exit::INTERRUPTED.into())),
            }
        }
    }
}

/// `redlock __ctrl-c`: waits for the end of its standard input. Its exit status says whether it has seen Ctrl-C.
pub fn listen() -> Outcome {
    system::name_process();
    let was_interrupted = await_end_of_input().map_err(|error| Failure::system("cannot read signals", error))?;
    Ok(if was_interrupted { ExitCode::from(exit::INTERRUPTED) } else { ExitCode::SUCCESS })
}

/// Returns whether the user has pressed Ctrl-C. A SIGINT from a process does not count, because it is meant for the job
/// alone.
fn await_end_of_input() -> io::Result<bool> {
    let signals = Signals::new(Signal::SIGINT | NESTED_CTRL_C)?;
    let input = io::stdin().as_raw_fd();

    let mut was_interrupted = false;
    loop {
        signals.wait(input, None)?;
        let mut fds = [PollFd::new(input, Interest::READ)];
        poll(&mut fds, Some(0))?;

        while let Some((signal, sender)) = signals.take()? {
            was_interrupted |= signal == NESTED_CTRL_C || sender == Some(Sender::Kernel);
        }
        if fds[0].is_readable() {
            return Ok(was_interrupted);
        }
    }
}
