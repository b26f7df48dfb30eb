//! The origin of a signal.

use nix::unistd::Pid;

/// Who has sent a signal, on systems that say so.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sender {
    /// For SIGINT, this means the terminal.
    Kernel,
    Process(Pid),
}
