//! What a node can do, as earlier connections have shown: its protocol, and which commands not to send.

use crate::core::request::Fault;
use crate::core::time::NS_PER_MS;
use crate::redis::dialect::Dialect;
use crate::redis::handshake::{Greeting, Steps};

/// How long a command is not sent to a server that refused it, or that closed the connection on receiving it.
const LEFT_OUT_NS: u64 = 3_600_000 * NS_PER_MS;

/// After this many failed connections in a row, the next ones test again whether the peer closes the connection on
/// receiving an optional command.
const FAILURES_BETWEEN_TRIALS: u32 = 8;

/// The capabilities of one node.
#[derive(Default)]
pub(super) struct Capabilities {
    /// The server's `run_id` at the last handshake; empty if the server does not permit INFO.
    run_id: String,
    /// The handshake commands that the node has ever answered.
    answered: Steps,
    left_out: Steps,
    /// The server refused `DELEX` or `DELIFEQ`, so releases need a Lua script.
    needs_scripts: bool,
    /// When the node's refusals were first recorded, on the wait clock. They are forgotten after [`LEFT_OUT_NS`].
    since_mono_ns: u64,
    /// Commands that are left out as a test, because the peer closed connections on receiving them.
    trial: Steps,
    /// The peer sent something on a connection that it then closed. So it is running, and a command caused the close.
    is_proven: bool,
    /// Handshake commands that are suspected of making the peer close connections. The next handshake sends them once
    /// more; if the peer closes that connection too, they are left out.
    guess: Option<Steps>,
    /// The command that was unanswered when the peer closed the last connection.
    closed_over: Option<&'static str>,
    /// A required command on which the peer closes connections.
    culprit: Option<&'static str>,
    /// The result of looking for another protocol on the port; `None` if this has not been done since the last
    /// successful connection.
    pub(super) other_protocol: Option<Option<Fault>>,
}

impl Capabilities {
    /// Returns the commands that the next handshake leaves out.
    pub(super) fn leave_out(&mut self, now_mono_ns: u64) -> Steps {
        if now_mono_ns >= self.since_mono_ns.saturating_add(LEFT_OUT_NS) {
            self.start_over(now_mono_ns);
        }
        self.left_out.or(self.trial)
    }

    pub(super) fn answered(&self) -> Steps {
        self.answered
    }

    /// Decides what follows when the peer closed the connection on receiving `command`. `family`: the optional commands
    /// to which it belongs. `has_heard`: the peer had sent something.
    ///
    /// `None`: connect again at once. The first attempt repeats the same handshake, because a server that was just
    /// restarted also closes connections; the next one leaves the command out. `Some`: no connection is possible,
    /// because of the returned command.
    pub(super) fn closed_over(
        &mut self,
        command: &'static str,
        family: Option<Steps>,
        has_heard: bool,
        failures: u32,
    ) -> Option<&'static str> {
        self.is_proven |= has_heard;
        if let Some(guess) = self.guess.take() {
            (self.trial, self.is_proven) = (guess, true);
            return None;
        }
        if family.is_none() {
            self.culprit = Some(command);
        }
        let Some(family) = family.filter(|_| failures.is_multiple_of(FAILURES_BETWEEN_TRIALS)) else {
            self.trial = Steps::default();
            self.closed_over = None;
            return Some(self.culprit.unwrap_or(command));
        };
        if self.closed_over.replace(command) == Some(command) {
            self.trial = self.trial.or(family);
            self.closed_over = None;
        }
        None
    }

    /// After a handshake has succeeded without some commands, returns whether to reconnect and send those commands once
    /// more. They may not be the reason why the peer closed earlier connections: proxies also close connections without
    /// a byte while their server is not running yet.
    pub(super) fn must_try_all(&mut self) -> bool {
        let is_guess = !self.trial.is_empty() && !self.is_proven;
        if is_guess {
            self.guess = Some(std::mem::take(&mut self.trial));
        }
        is_guess
    }

    /// Records what a successful handshake has shown, and applies earlier findings to its `greeting`. `begun_mono_ns`:
    /// when the handshake started.
    pub(super) fn greeted(&mut self, begun_mono_ns: u64, greeting: &mut Greeting) {
        let run_id = &greeting.info.run_id;
        if *run_id != self.run_id && !self.run_id.is_empty() {
            self.start_over(begun_mono_ns);
        }
        if self.left_out.is_empty() && !self.needs_scripts {
            self.since_mono_ns = begun_mono_ns;
        }
        self.run_id.clone_from(run_id);
        self.left_out = self.left_out.or(self.trial).or(greeting.refused);
        self.answered = self.answered.or(greeting.answered);
        self.trial = Steps::default();
        self.is_proven = false;
        self.guess = None;
        self.closed_over = None;
        self.culprit = None;
        self.other_protocol = None;
        if self.needs_scripts {
            greeting.dialect = Dialect::Lua;
        }
    }

    /// Records that the server refused `DELEX` or `DELIFEQ`, so that later connections release with a Lua script.
    pub(super) fn needs_scripts(&mut self) {
        self.needs_scripts = true;
    }

    fn start_over(&mut self, now_mono_ns: u64) {
        self.left_out = Steps::default();
        self.needs_scripts = false;
        self.since_mono_ns = now_mono_ns;
    }
}
