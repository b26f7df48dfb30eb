//! Where waiters queue while one of three nodes refuses writes.

use super::scripted::{Scripted, one_attempt};
use crate::core::claim::ClaimSpec;
use crate::core::config::Config;
use crate::core::operation::{LockParams, Operation};
use crate::core::report::Status;
use crate::core::request::{Cause, Fault, FaultKind, NodeId, Remaining, Reply, Request, ServerInfo};
use crate::core::waiting::RENEWAL_MS;

/// The node that keeps the queue of "r", and the one that takes over. The queue of "a" is on the third.
const REFUSING: NodeId = 2;
const NEXT: NodeId = 0;

/// What happens at the node `REFUSING`.
#[derive(Clone, Copy, PartialEq)]
enum Queue {
    Refuses,
    IsEmpty,
    HasWaiters,
}

/// The nodes that were asked to keep and to remove a place.
#[derive(Default)]
struct Asked {
    to_keep: Vec<NodeId>,
    to_remove: Vec<NodeId>,
}

/// Answers for this time as nodes on which another client holds every name, and the waiter is first in each queue.
fn serve(script: &mut Scripted, queue: Queue, time_ms: u64) -> Asked {
    let mut asked = Asked::default();
    script.run_for_ms(time_ms, |script| {
        while let Some(node) = (0..3).find(|&node| !script.asked[node].is_empty()) {
            let request = &script.asked[node][0];
            asked.to_keep.extend(matches!(request, Request::Enqueue { .. }).then_some(node));
            asked.to_remove.extend(matches!(request, Request::Leave { .. }).then_some(node));
            let reply = match request {
                Request::Enqueue { .. } if node == REFUSING && queue == Queue::Refuses => {
                    Reply::Refused(Fault::new(FaultKind::Refused, "OOM").because(Cause::Busy))
                }
                Request::Enqueue { .. } | Request::Leave { .. } => Reply::Count(0),
                Request::QueueTtl { .. } if queue != Queue::HasWaiters => Reply::Remaining(Remaining::Absent),
                Request::QueueTtl { .. } | Request::Remaining { .. } => Reply::Remaining(Remaining::Ms(60_000)),
                Request::Track | Request::Turn { .. } => Reply::Done,
                _ => Reply::Not,
            };
            script.reply(node, reply);
        }
    });
    asked
}

fn connect(script: &mut Scripted, node: NodeId) {
    let run_id = format!("process {node}");
    script.up_with(node, ServerInfo { run_id, uptime_s: 86_400, can_track: true, ..ServerInfo::default() });
}

/// A waiter that is first in the queues of these names.
fn waiter(names: &[&str]) -> Scripted {
    let mut script = Scripted::new(Config::new(3));
    (0..3).for_each(|node| connect(&mut script, node));
    let spec = ClaimSpec { names: names.iter().map(|name| name.as_bytes().into()).collect(), ..ClaimSpec::default() };
    let claim = spec.claim().expect("a valid claim");
    script.submit(Operation::Lock(LockParams { claim, wait_ms: Some(60_000), ..one_attempt(10_000) }));
    assert!(serve(&mut script, Queue::IsEmpty, 100).to_keep.contains(&REFUSING));
    script
}

#[test]
fn the_first_waiter_moves_to_the_next_node_as_soon_as_its_place_is_refused() {
    let mut script = waiter(&["r"]);
    assert_eq!(serve(&mut script, Queue::Refuses, RENEWAL_MS).to_keep, [REFUSING, NEXT]);
}

#[test]
fn a_waiter_returns_to_a_node_that_has_refused_only_when_others_wait_there() {
    let mut script = waiter(&["r"]);
    assert_eq!(serve(&mut script, Queue::Refuses, 10_000).to_remove, [REFUSING]);
    assert_eq!(serve(&mut script, Queue::IsEmpty, 10_000).to_remove, []);
    let asked = serve(&mut script, Queue::HasWaiters, 2 * RENEWAL_MS);
    assert_eq!((asked.to_remove, asked.to_keep.last()), (vec![NEXT], Some(&REFUSING)));
}

#[test]
fn a_multi_lock_keeps_its_earlier_place_when_a_later_queue_moves() {
    let mut script = waiter(&["a", "r"]);
    assert_eq!(serve(&mut script, Queue::Refuses, 10_000).to_remove, [REFUSING]);
    assert_eq!(serve(&mut script, Queue::HasWaiters, 2 * RENEWAL_MS).to_remove, [NEXT]);
}

#[test]
fn a_place_behind_others_shows_a_busy_lock_after_the_other_nodes_have_reconnected() {
    let mut script = waiter(&["r"]);
    let keep_behind = |script: &mut Scripted| {
        while let Some(request) = script.asked[REFUSING].front() {
            let reply = if matches!(request, Request::Enqueue { .. }) { Reply::Count(2) } else { Reply::Not };
            script.reply(REFUSING, reply);
        }
    };
    script.run_for_ms(RENEWAL_MS, keep_behind);
    for node in 0..REFUSING {
        script.down(node);
        connect(&mut script, node);
    }
    script.run_for_ms(RENEWAL_MS, keep_behind);

    let behind = script.submit(Operation::Lock(LockParams { wait_ms: Some(50), ..one_attempt(10_000) }));
    script.run_for_ms(2_000, |_| {});
    assert_eq!(script.failure(behind).status, Status::NotAcquired);
}
