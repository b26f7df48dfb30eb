//! A server that restarts at another node's address must not count twice.

use super::guard::{TTL_MS, config};
use super::scripted::Scripted;
use crate::core::config::RestartGuard;
use crate::core::operation::{LeaseId, Operation};
use crate::core::request::Reply;
use crate::core::time::NS_PER_MS;

/// A lease that all three nodes have granted half a TTL ago.
fn script_with_lease() -> (Scripted, LeaseId) {
    let mut script = Scripted::connected(config(RestartGuard::Off));
    let op = script.lock(TTL_MS);
    script.reply_each(0..3, &Reply::Done);
    let lease = script.lease(op);
    script.pass_ms(TTL_MS / 2);
    (script, lease)
}

fn confirm_all(script: &mut Scripted, node: usize) {
    while !script.asked[node].is_empty() {
        script.reply(node, Reply::Done);
    }
}

#[test]
fn extensions_that_only_one_server_confirms_do_not_move_the_deadline() {
    for (run_id, is_end_noticed) in [("process 0", true), ("restarted", true), ("restarted", false)] {
        let (mut script, lease) = script_with_lease();
        let deadline_ns = script.machine.leases[lease].valid_until_ns();
        script.down(1);
        script.down(2);
        let op = script.submit(Operation::Extend { lease, ttl_ms: TTL_MS });
        script.reply(0, Reply::Done);
        script.down(1);
        script.down(2);
        script.failure(op);

        if is_end_noticed {
            script.down(0);
        }
        script.up(2, run_id, 86_400, 0);
        script.submit(Operation::Extend { lease, ttl_ms: TTL_MS });
        confirm_all(&mut script, 2);
        assert_eq!(script.machine.leases[lease].valid_until_ns(), deadline_ns, "{run_id}, {is_end_noticed}");
    }
}

#[test]
fn a_vote_outlasts_its_connection_until_a_new_process_appears() {
    for is_extension in [false, true] {
        for run_id in ["process 2", "restarted"] {
            let (mut script, lease) = script_with_lease();
            let op = if is_extension {
                script.submit(Operation::Extend { lease, ttl_ms: TTL_MS })
            } else {
                script.submit(Operation::Unlock { lease });
                script.reply_each(0..3, &Reply::Done);
                script.lock(TTL_MS)
            };

            script.reply(0, Reply::Done);
            script.down(0);
            script.down(2);
            script.up(2, run_id, 86_400, 0);
            confirm_all(&mut script, 1);
            assert_eq!(matches!(script.result(op), Some(Ok(_))), run_id == "process 2", "{is_extension}");
        }
    }
}

#[test]
fn a_restart_spares_the_vote_of_a_connected_node() {
    let (mut script, lease) = script_with_lease();
    let deadline_ns = script.machine.leases[lease].valid_until_ns();
    let op = script.submit(Operation::Extend { lease, ttl_ms: TTL_MS });
    script.reply(0, Reply::Done);

    script.down(2);
    script.up(2, "restarted", 86_400, 0);
    script.reply(1, Reply::Done);
    assert!(matches!(script.result(op), Some(Ok(_))));
    assert!(script.machine.leases[lease].valid_until_ns() >= deadline_ns + TTL_MS / 2 * NS_PER_MS);
}

#[test]
fn a_restarted_voter_moves_the_deadline_only_after_its_key_is_restored() {
    let (mut script, lease) = script_with_lease();
    let deadline_ns = script.machine.leases[lease].valid_until_ns();
    let op = script.submit(Operation::Extend { lease, ttl_ms: TTL_MS });
    script.reply(0, Reply::Done);

    script.down(0);
    script.up(0, "restarted", 86_400, 0);
    script.reply(1, Reply::Done);
    assert_eq!(script.machine.leases[lease].valid_until_ns(), deadline_ns);

    script.reply(0, Reply::Done);
    assert!(matches!(script.result(op), Some(Ok(_))));
    assert!(script.machine.leases[lease].valid_until_ns() >= deadline_ns + TTL_MS / 2 * NS_PER_MS);
}
