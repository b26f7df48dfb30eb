//! Decides when the driver takes over from the program's event loop, with the option `extend_while_busy`.
//!
//! While the loop has leases, the driver sleeps, and only checks after each due extension that the loop has made it. It
//! also wakes when a server hangs up, because a key that a restart has lost must be restored within the head start.
//! Once it has taken over, it does all the loop's work until the loop runs again.

use std::sync::MutexGuard;

use crate::core::machine::Machine;
use crate::core::time::{NS_PER_MS, Now};
use crate::net::sys::{self, EventFd, Interest, PollFd};

use super::shared::{LATE_NS, Shared};
use crate::engine::connection::Link;
use crate::engine::error::Error;
use crate::engine::state::State;
use crate::engine::state::handover::PollSleep;

/// The driver sleeps until the next extension is due, but no longer than about this time. It then checks whether the
/// loop still has leases.
const WATCH_NS: u64 = 10_000 * NS_PER_MS;

/// This long after a new lease, and this often while a node is disconnected, the driver checks whether the loop is
/// blocked. Such a loop would not reconnect, nor track the lease's key, so that a lock which somebody has freed on
/// purpose would be restored.
const REVIEW_NS: u64 = 1_000 * NS_PER_MS;

/// A loop that has missed any of its timers by this time is blocked.
const BLOCKED_NS: u64 = 500 * NS_PER_MS;

impl Shared {
    /// Lets the driver sleep for `time_ns`, or until it is kicked or the sockets change. If a server hangs up meanwhile,
    /// the driver takes over.
    pub(super) fn watch_for_hangup(
        &self,
        mut state: MutexGuard<'_, State>,
        kick: &EventFd,
        time_ns: u64,
    ) -> Result<(), Error> {
        let sockets = state.links.iter().filter(|link| link.is_ready()).filter_map(Link::interest);
        let mut fds = vec![PollFd::new(kick.fd(), Interest::READ)];
        fds.extend(sockets.map(|(fd, _)| PollFd::new(fd, Interest::HANGUP)));

        // The timers are the loop's, so no deadline is early enough to end this sleep.
        let poll_set = state.poll_set_generation();
        state.handover.record_driver_sleep(PollSleep { until_mono_ns: 0, poll_set });
        self.unlock_without_flush(state);

        let _ = sys::poll(&mut fds, Some(time_ns));
        kick.drain();

        if fds[1..].iter().any(PollFd::is_readable) {
            let mut state = self.lock_state_unannounced()?;
            state.handover.record_driver_wakeup();
            // If the sockets have changed, the loop was faster.
            if state.poll_set_generation() == poll_set {
                state.take_over_from_loop();
            }
            self.unlock_without_flush(state);
        }
        Ok(())
    }
}

impl State {
    /// Returns the time on the wait clock until which the driver can sleep because the program's event loop looks after
    /// the leases.
    ///
    /// Returns `None` if the loop has no leases, or if the driver cannot leave the work to the loop. It cannot if
    /// blocking calls are being made, if earlier calls have left work unfinished, if it must extend a lease for which
    /// no loop need run, if keys must be restored, or if the loop is late.
    pub(super) fn plan_event_loop_check(&mut self, now: Now) -> Option<u64> {
        let of_new_leases = self.take_new_leases(now).unwrap_or(u64::MAX);
        let watched_mono_ns = std::mem::take(&mut self.queue.watched_mono_ns).min(of_new_leases);
        let has_calls = self.handover.has_poller() || !self.queue.calls_for_driver.is_empty();
        let has_others =
            has_calls || self.router.has_unfinished_work() || self.router.has_leases_that_extend_without_loop();
        if self.queue.calls_at_turn != Some(self.handover.call_count()) || has_others {
            return None;
        }
        if self.router.any_machine(|machine| machine.is_recovering(now)) {
            return None;
        }

        let is_late = |due: u64| due.saturating_add(LATE_NS) <= now.mono_ns;
        // Every plan covers all leases, so that a new one cannot postpone the check of an older one. A lease that has
        // been released already counts too, because the leases that follow it then need not start the driver again.
        let expected = Some(watched_mono_ns).filter(|&due| !is_late(due));
        let of_fixed = self.router.any_machine(|machine| machine.has_fixed_leases_of_loop(now)).then_some(u64::MAX);
        let due = [self.router.earliest_of_machines(Machine::next_extension), expected, of_fixed];
        let due = due.into_iter().flatten().min()?;

        let is_blocked = self.next_deadline().is_some_and(|timer| timer.saturating_add(BLOCKED_NS) <= now.mono_ns);
        if is_late(due) || is_blocked {
            self.take_over_from_loop();
            return None;
        }

        self.queue.watched_mono_ns = due.min(now.mono_ns.saturating_add(WATCH_NS));
        Some(self.queue.watched_mono_ns.saturating_add(LATE_NS).min(self.next_review_mono_ns(now)))
    }

    /// Schedules the driver's checks of new leases, and returns whether the driver must be woken for them. It must be
    /// woken unless it already plans to wake before they are due.
    pub(super) fn try_reschedule_driver_check(&mut self, now: Now) -> bool {
        let has_planned_review = now.mono_ns < self.queue.review_mono_ns;
        let Some(due) = self.take_new_leases(now) else { return false };
        let planned = self.queue.watched_mono_ns;
        let is_unwatched = planned == 0 || !(now.mono_ns.saturating_sub(LATE_NS)..=due).contains(&planned);
        if is_unwatched {
            self.queue.watched_mono_ns = due;
        }
        is_unwatched || !has_planned_review
    }

    /// If leases have been granted since the last call, plans their review, and returns when the first is due.
    fn take_new_leases(&mut self, now: Now) -> Option<u64> {
        let due = self.router.take_first_extension()?;
        self.queue.review_mono_ns = now.mono_ns.saturating_add(REVIEW_NS);
        Some(due)
    }

    fn next_review_mono_ns(&self, now: Now) -> u64 {
        if now.mono_ns < self.queue.review_mono_ns {
            self.queue.review_mono_ns
        } else if self.links.iter().any(|link| !link.is_ready() && link.deadline_mono_ns().is_some()) {
            now.mono_ns.saturating_add(REVIEW_NS)
        } else {
            u64::MAX
        }
    }

    fn take_over_from_loop(&mut self) {
        self.queue.calls_at_turn = None;
        self.router.for_each_machine(Machine::loop_stands_still);
    }
}
