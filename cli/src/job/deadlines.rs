//! Stops the job before its lock expires, when the lock is lost, and after `--max-hold`.

use std::time::{Duration, Instant};

use redlock::engine::Error;

use crate::args::OnLost;
use crate::duration::Milliseconds;
use crate::exit::{self};
use crate::loss::{self};

use super::{Ending, Job, KILL_MARGIN, LATE, time_left};

/// How long this process may try to extend the lock after it has missed the start of the grace period. The attempt gets
/// at most half of the lock's remaining time.
const LAST_ATTEMPT: Duration = Duration::from_millis(500);
/// The time limit for asking the nodes why the lock was lost.
const EXPLANATION_TIMEOUT: Duration = Duration::from_secs(1);

impl Job<'_> {
    /// Ends the job after `--max-hold`, or if the lock cannot be extended. In the second case, SIGTERM is sent one
    /// grace period before the lock expires, and SIGKILL just before the expiry.
    pub(super) fn enforce_deadlines(&mut self) {
        let now = Instant::now();
        if self.lease.left_ms().is_none() {
            self.on_lost();
        }
        if self.ending == Ending::No && self.hold_until.is_some_and(|until| until <= now) {
            self.tell("the job has run for longer than --max-hold: stopping the job");
            self.end(now + self.terms.grace);
        }

        let left = time_left(&self.lease);
        if left > self.terms.grace {
            self.last_attempt_until = None;
        } else if self.ending == Ending::No && !self.is_lost && self.options.on_lost != OnLost::Ignore {
            self.plan_last_attempt(now, left);
            if !self.may_still_extend(now) {
                self.stop_before_expiry(now, left);
            }
        }

        if let Ending::Asked { kill_at } = &mut self.ending
            && self.is_unextended
        {
            // The deadline may have moved back since SIGTERM.
            *kill_at = (*kill_at).min(now + left.saturating_sub(KILL_MARGIN));
        }
        if let Ending::Asked { kill_at } = self.ending
            && kill_at <= now
        {
            self.child.kill();
            self.ending = Ending::Killed;
        }
        self.warn_if_beyond_reach();
    }

    /// Warns once if the job should end, but cannot be signalled.
    pub(super) fn warn_if_beyond_reach(&mut self) {
        if self.ending != Ending::No && self.child.processes.are_beyond_reach() && !self.is_beyond_reach {
            self.is_beyond_reach = true;
            self.tell(
                "the job continues without the lock, because it runs as another user and redlock cannot signal it. Run \
                 redlock itself as that user, for example with `sudo redlock run`",
            );
        }
    }

    /// Stops the job, because its lock expires in `left` and could not be extended.
    fn stop_before_expiry(&mut self, now: Instant, left: Duration) {
        let left_ms = Milliseconds(left.as_millis().try_into().unwrap_or(0));
        let why = self.explain_pause().map(|pause| format!(" ({pause})")).unwrap_or_default();
        self.tell(&format!("the lock expires in {left_ms} and could not be extended{why}: stopping the job"));

        self.is_unextended = true;
        self.end(now + left.saturating_sub(KILL_MARGIN));
    }

    /// Allows time for one more extension if this process has missed the start of the grace period. That happens if the
    /// process was stopped, the machine suspended or the clock set forward, so no extension has been tried yet. It also
    /// happens if the deadline has moved back, and a node that has restarted may be about to get its key again.
    fn plan_last_attempt(&mut self, now: Instant, left: Duration) {
        if left + LATE < self.terms.grace && self.last_attempt_until.is_none() {
            // If the lease has no time left, the library is asking the nodes whether the lock is still held.
            let most = if left.is_zero() { LAST_ATTEMPT } else { left / 2 };
            self.last_attempt_until = Some(now + LAST_ATTEMPT.min(most));
        }
    }

    /// Whether the last extension in the grace period may still succeed.
    fn may_still_extend(&self, now: Instant) -> bool {
        self.failing.is_none() && self.last_attempt_until.is_some_and(|until| now < until)
    }

    /// Records the result of an extension. Prints only the first of several failures, because the retries become frequent.
    pub(super) fn on_extended(&mut self, error: Option<Error>) {
        let was_failing = self.failing.is_some();
        self.failing = error.as_ref().map(ToString::to_string);
        if let Some(error) = error
            && !was_failing
        {
            self.tell_unless_quiet(&format!("could not extend the lock, and will try again: {error}"));
        }
    }

    /// The lock is lost: another client may already hold it.
    pub(super) fn on_lost(&mut self) {
        if self.is_lost {
            return;
        }
        self.is_lost = true;

        // The job is signalled before the nodes are asked for the reason, because it must not go on working meanwhile.
        match (self.options.on_lost, self.ending) {
            (OnLost::Ignore, _) => {}
            (OnLost::Term, Ending::No) => self.end(Instant::now() + self.terms.grace),
            (OnLost::Term | OnLost::Kill, _) => {
                self.child.kill();
                self.ending = Ending::Killed;
            }
        }

        let ignores = self.options.on_lost == OnLost::Ignore;
        let consequence = if ignores { "the job continues" } else { "stopping the job" };
        let name = exit::printable(&self.options.name);
        let why = match (self.failing.clone(), self.explain_pause()) {
            (Some(error), Some(pause)) => format!("{error}; {pause}"),
            (Some(why), None) | (None, Some(why)) => why,
            // The query for the reason must not delay SIGKILL.
            (None, None) => {
                let patience = EXPLANATION_TIMEOUT.min(self.terms.grace / 2);
                let token = self.terms.is_alone.then(|| self.lease.token());
                loss::find_reason(&mut self.session, &self.options.names(), token, &self.pauses, patience)
            }
        };
        exit::tell(format_args!("the lock {name} is lost ({why}): {consequence}"));
    }

    /// Describes the pause of this process during which the lock expired, including a pause that has only just ended.
    fn explain_pause(&mut self) -> Option<String> {
        self.pauses.record_wakeup(|| self.lease.left_ms());
        self.pauses.explanation()
    }

    fn end(&mut self, kill_at: Instant) {
        if self.options.on_lost == OnLost::Kill {
            self.child.kill();
            self.ending = Ending::Killed;
            return;
        }
        self.child.end();
        self.ending = Ending::Asked { kill_at };
    }
}
