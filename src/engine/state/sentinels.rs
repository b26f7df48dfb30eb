//! Passes the failovers that Sentinels announce to the state machine. A handle without subscriptions to Sentinels never
//! calls this code.

use super::State;
use crate::core::event::MachineEvent;
use crate::core::machine::Machine;
use crate::core::time::Now;
use crate::engine::connection::Link;

impl State {
    /// Reads the Sentinels' failover announcements, and disconnects from each master that has been replaced.
    #[inline(never)]
    pub(super) fn follow_sentinels(&mut self, now: Now) {
        for link in 0..self.links.len() {
            if self.links[link].poll_subscription(now) {
                self.handle_event(now, MachineEvent::MasterReplaced { node: link });
            }
        }
    }

    /// Before an acquisition, connects again through the Sentinels if a subscription has ended while the client was
    /// idle. A client with a lease or a call keeps its connection, and subscribes again in the background.
    #[inline(never)]
    pub(super) fn recheck_masters(&mut self, now: Now) {
        let is_busy = |machine: &Machine| machine.next_deadline().is_some() || machine.has_held_leases(now);
        if !self.links.iter().any(Link::may_have_missed_failover) || self.router.any_machine(is_busy) {
            return;
        }

        for link in 0..self.links.len() {
            if self.links[link].may_have_missed_failover() {
                self.links[link].begin_recheck();
                self.handle_event(now, MachineEvent::MasterInDoubt { node: link });
            }
        }
    }

    /// The state machine's next deadline, or the time to read the Sentinels' announcements if that is earlier. A state
    /// machine without a deadline has no lease and no call, so an idle client does not wake up for the Sentinels.
    #[inline(never)]
    pub(super) fn deadline_with_subscriptions(&self) -> Option<u64> {
        let of_machine = self.router.next_deadline()?;
        Some(self.links.iter().filter_map(Link::subscription_poll_due_mono_ns).fold(of_machine, u64::min))
    }
}
