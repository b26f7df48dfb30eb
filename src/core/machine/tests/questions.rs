//! Tests the machine's queries, such as whether a node is connected or a timer is due.

use super::scripted::{Scripted, one_attempt};
use crate::core::config::Config;
use crate::core::operation::{LockParams, Operation};
use crate::core::request::{Bytes, Reply};
use crate::core::time::Now;

#[test]
fn nodes_are_up_while_they_are_connected() {
    let mut script = Scripted::connected(Config::new(3));
    script.down(1);
    assert_eq!(script.machine.node_count(), 3);
    assert_eq!([0, 1, 2].map(|node| script.machine.is_connected(node)), [true, false, true]);
}

#[test]
fn timers_must_run_while_any_lease_extends_itself() {
    for order in [[0, 1, 2], [2, 1, 0], [1, 2, 0]] {
        let mut script = Scripted::connected(Config::new(1));
        let leases = ["a", "b", "c"].map(|key| {
            let key = Bytes::from(key.as_bytes());
            let op = script.submit(Operation::Lock(LockParams {
                claim: key.into(),
                auto_extend: true,
                ..one_attempt(60_000)
            }));
            while !script.asked[0].is_empty() {
                script.reply(0, Reply::Done);
            }
            script.lease(op)
        });

        for lease in order {
            assert!(script.machine.has_leases_that_extend());
            script.submit(Operation::Unlock { lease: leases[lease] });
        }
        assert!(!script.machine.has_leases_that_extend());
    }
}

#[test]
fn there_is_work_at_the_deadline_and_not_before() {
    let mut script = Scripted::connected(Config::new(3));
    script.lock(10_000);
    let due = script.machine.next_deadline().unwrap();
    let early_ns = due - 1 - script.now.mono_ns;
    let before = Now { mono_ns: due - 1, lease_ns: script.now.lease_ns + early_ns };
    assert!(!script.machine.is_due(before));
    assert!(script.machine.is_due(Now { mono_ns: due, lease_ns: before.lease_ns + 1 }));
}

#[test]
fn a_wait_for_a_loss_that_ends_leaves_the_others_waiting() {
    let mut script = Scripted::connected(Config::new(3));
    let op = script.lock(1_000);
    script.reply_each(0..3, &Reply::Done);
    let lease = script.lease(op);
    let [short, long] = [Some(10), None].map(|wait_ms| script.submit(Operation::WaitLost { lease, wait_ms }));
    script.pass_ms(10);
    assert!(script.result(short).unwrap().is_ok(), "it is still held");
    script.pass_ms(1_000);
    assert!(script.result(long).unwrap().is_err());
}
