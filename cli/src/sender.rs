//! The origin of a signal.

/// The sender of a signal, on systems that report it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sender {
    /// The kernel has sent the signal. A SIGINT from the kernel comes from the terminal.
    Kernel,
    #[cfg_attr(any(posix_only, target_os = "macos"), expect(dead_code, reason = "only Linux reports the sender"))]
    Process,
}
