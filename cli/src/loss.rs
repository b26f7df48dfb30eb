//! Explains why a lock was lost, from the nodes' replies, pauses of this process, and steps of the wall clock.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use redlock::core::claim::RESTING;
use redlock::core::label::label_of;
use redlock::core::report::Outcome;
use redlock::engine::{InspectedNode, Inspection, Redlock};
use redlock::net::sys::boottime_ns;

use crate::duration::Milliseconds;
use crate::exit;
use crate::session::Session;

/// A wake-up that is later than this counts as a pause of the process. Shorter delays are normal on a busy machine.
const PAUSE_NS: u64 = 250_000_000;

/// Steps of the wall clock up to this size are ordinary corrections, and are not reported.
const STEP_NS: u64 = 1_000_000_000;
/// For how long a step of the wall clock can explain a lost lock. Such a loss is noticed by the next extension at the
/// latest.
const STEP_RECENT_NS: u64 = 60_000_000_000;

/// Notices that this process was stopped, the machine suspended, or its clock set forward.
pub struct Pauses {
    /// When this process is due to wake up.
    due_ns: u64,
    /// The last known deadline of the lock.
    deadline_ns: u64,
    /// The length of the pause during which the lock's deadline passed. Other pauses cannot explain a loss.
    pause: Option<Milliseconds>,
    /// When the machine started, by the wall clock.
    started_ns: u64,
    /// The size of the wall clock's last forward step, and when the step was noticed.
    step_ns: u64,
    stepped_ns: u64,
}

/// When the machine started, by the wall clock. Setting that clock forward increases the result.
fn boot_wall_time_ns() -> u64 {
    let wall = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(wall.as_nanos()).unwrap_or(u64::MAX).saturating_sub(boottime_ns())
}

fn after_ms(time_ns: u64, ms: u64) -> u64 {
    time_ns.saturating_add(ms.saturating_mul(1_000_000))
}

impl Pauses {
    /// Starts to look for pauses. `left_ms` is the remaining time of the lock.
    pub fn new(left_ms: Option<u64>) -> Pauses {
        let due_ns = boottime_ns();
        let started_ns = boot_wall_time_ns();
        let deadline_ns = after_ms(due_ns, left_ms.unwrap_or(0));
        Pauses { due_ns, deadline_ns, pause: None, started_ns, step_ns: 0, stepped_ns: 0 }
    }

    /// Records that this process will sleep until `due` at most. The sleep is added to the time of the last wake-up, so that
    /// a pause since then is noticed too.
    pub fn record_sleep(&mut self, due: Instant) {
        let left = due.saturating_duration_since(Instant::now());
        self.due_ns = self.due_ns.saturating_add(u64::try_from(left.as_nanos()).unwrap_or(u64::MAX));
    }

    /// Records a wake-up. Call this also after anything that may have stopped the process, such as Ctrl-Z. `left_ms`
    /// returns the lock's remaining time. It is called after the clock is read, because the process can be stopped
    /// between the two readings.
    pub fn record_wakeup(&mut self, left_ms: impl FnOnce() -> Option<u64>) {
        let now_ns = boottime_ns();
        let late_ns = now_ns.saturating_sub(self.due_ns);
        if let Some(left_ms @ 1..) = left_ms() {
            self.deadline_ns = after_ms(now_ns, left_ms);
            self.pause = None;
        } else if late_ns > PAUSE_NS && now_ns >= self.deadline_ns {
            self.pause.get_or_insert(Milliseconds(late_ns / 1_000_000));
        }
        self.due_ns = now_ns;

        let started_ns = boot_wall_time_ns();
        let step_ns = started_ns.saturating_sub(self.started_ns);
        if step_ns > STEP_NS {
            self.step_ns = step_ns;
            self.stepped_ns = now_ns;
        }
        self.started_ns = started_ns;
    }

    /// How far the clock was set forward a moment ago.
    fn recent_step(&self) -> Option<Milliseconds> {
        let is_recent = self.step_ns > 0 && boottime_ns().saturating_sub(self.stepped_ns) < STEP_RECENT_NS;
        is_recent.then_some(Milliseconds(self.step_ns / 1_000_000))
    }

    /// Describes the pause in which the lock has run out, if there was one.
    pub fn explanation(&self) -> Option<String> {
        self.pause.map(|pause| format!("this process was stopped or the machine suspended for {pause} or more"))
    }
}

/// Returns why the lock on these names was lost, such as `node 1: restarted 20 ms ago; nodes 2,3: the key was deleted`.
/// Takes as long as the nodes need for an answer, but at most `patience`. `token` is the keys' value, unless others
/// can hold the lock, too.
pub fn find_reason(
    session: &mut Session,
    names: &[&str],
    token: Option<&[u8]>,
    pauses: &Pauses,
    patience: Duration,
) -> String {
    let until = Instant::now() + patience;
    let step = pauses.recent_step().map(|step| format!("the clock of this machine was set forward by {step}"));
    let mut told: Vec<String> = step.into_iter().collect();

    for name in names {
        match session.inspect(name, until) {
            Ok(Some(Ok(seen))) => {
                let reason = reasons_of_nodes(&session.redlock, token, &seen);
                let about = if names.len() > 1 { format!("{}: ", exit::printable(name)) } else { String::new() };
                if let Some(reason) = reason {
                    told.push(about + &reason);
                }
            }
            Ok(Some(Err(error))) => return error.to_string(),
            Ok(None) | Err(_) => return "the nodes did not answer in time to say why".to_owned(),
        }
    }

    if told.is_empty() { "it was not extended in time".to_owned() } else { told.join("; ") }
}

fn reasons_of_nodes(redlock: &Redlock, token: Option<&[u8]>, seen: &Inspection) -> Option<String> {
    let notes = redlock.node_notes().unwrap_or_default();
    let mut reasons: Vec<(String, Vec<String>)> = Vec::new();
    for (number, node) in seen.nodes.iter().enumerate() {
        let note = notes.get(number).map(|note| note.to_string()).filter(|note| !note.is_empty());
        let Some(reason) = reason_of_node(token, node, note) else { continue };
        match reasons.iter_mut().find(|(other, _)| *other == reason) {
            Some((_, nodes)) => nodes.push((number + 1).to_string()),
            None => reasons.push((reason, vec![(number + 1).to_string()])),
        }
    }
    if reasons.is_empty() {
        return None;
    }

    let told = reasons
        .iter()
        .map(|(reason, nodes)| format!("node{} {}: {reason}", if nodes.len() > 1 { "s" } else { "" }, nodes.join(",")));
    Some(told.collect::<Vec<_>>().join("; "))
}

/// Says why this node no longer counts for the lock. Returns `None` if it still has the key.
fn reason_of_node(token: Option<&[u8]>, node: &InspectedNode, note: Option<String>) -> Option<String> {
    if let Outcome::Failed(fault) = &node.outcome {
        return Some(fault.text.to_string());
    }
    match &node.token {
        // The node has no key. `note` may give the cause: a restart, or an eviction policy.
        None => note.or_else(|| Some("the key was deleted".to_owned())),
        // A key with the value `RESTING` was released by this process after the loss.
        Some(found) if token.is_none_or(|token| **found == *token) || **found == *RESTING => note,
        Some(found) => {
            Some(label_of(found).map_or("held by another client".to_owned(), |label| format!("held by {label}")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Pauses before the first sleep, and then finds that the lock has ended.
    fn paused_while_awake(left_ms: u64) -> Pauses {
        let mut pauses = Pauses::new(Some(left_ms));
        std::thread::sleep(Duration::from_nanos(PAUSE_NS + 1));
        pauses.record_sleep(Instant::now());
        pauses.record_wakeup(|| None);
        pauses
    }

    #[test]
    fn a_pause_beyond_the_deadline_explains_a_loss_until_the_lock_is_extended() {
        let mut pauses = paused_while_awake(100);
        pauses.record_wakeup(|| Some(0));
        assert!(pauses.explanation().is_some());
        pauses.record_wakeup(|| Some(100));
        assert_eq!(pauses.explanation(), None);
    }

    #[test]
    fn a_pause_that_ends_before_the_deadline_explains_nothing() {
        assert_eq!(paused_while_awake(600_000).explanation(), None);
    }
}
