//! The order in which the machine passes on what the nodes report. ARCHITECTURE.md lists these orders.

use super::scripted::{Scripted, one_attempt};
use crate::core::claim::ClaimSpec;
use crate::core::config::{Config, Patience};
use crate::core::event::MachineEvent;
use crate::core::operation::{LockParams, Operation};
use crate::core::permit_set::PermitSet;
use crate::core::report::Outcome;
use crate::core::request::{GrantMode, Push, Reply, Request, ServerInfo};

const TTL_MS: u64 = 60_000;

fn inspection() -> Operation {
    Operation::Inspect { key: b"other"[..].into() }
}

#[test]
fn a_repeated_request_precedes_the_attempt_that_a_failure_starts() {
    let mut script = Scripted::connected(Config::new(3));
    let op = script.lock(TTL_MS);
    script.reply_each(0..3, &Reply::Done);
    let lease = script.lease(op);

    // The last node decides this attempt. If it fails, the call tries the other permit at once.
    let semaphore = ClaimSpec { names: vec![b"api"[..].into()], limit: Some(2), ..ClaimSpec::default() };
    script.submit(Operation::Lock(LockParams { claim: semaphore.claim().unwrap(), ..one_attempt(TTL_MS) }));
    script.submit(Operation::Extend { lease, ttl_ms: TTL_MS });
    script.reply(0, Reply::Done);
    script.reply(1, Reply::Free(PermitSet::from_bits(0b10).into()));

    script.down(2);
    script.up(2, "process 2", 86_400, 0);
    let mode = |request: &Request| if let Request::Grant { how, .. } = request { Some(*how) } else { None };
    let modes: Vec<GrantMode> = script.asked[2].iter().filter_map(mode).collect();
    assert!(modes.len() == 2 && modes[0] == GrantMode::Extend, "{modes:?}");
}

#[test]
fn a_request_is_judged_only_after_the_timeout_before_it_has_had_its_effect() {
    let mut script = Scripted::new(Config::new(1));
    script.up_with(0, ServerInfo { can_track: true, ..ServerInfo::default() });
    let op = script.lock(TTL_MS);
    script.reply(0, Reply::Done);
    script.lease(op);

    // The timeout of the lease's check drops the connection, so the inspection fails for that reason.
    script.push(0, Push::Flush);
    let op = script.submit(inspection());
    script.pass_ms(script.machine.runtime.timeouts.reply_ms);

    let failure = script.failure(op);
    assert!(
        matches!(&failure.nodes[0].outcome, Outcome::Failed(fault) if fault.text.contains("flushed")),
        "{failure:?}"
    );
}

#[test]
fn a_call_at_its_cutoff_asks_a_doubted_master_instead_of_failing() {
    let mut script = Scripted::connected(Config::new(1));
    script.machine.set_patience(Patience::Full);

    // A slow close of the old connection counts toward the call's cutoff, but not toward the end of the doubt.
    script.submit(inspection());
    script.handle(MachineEvent::MasterReplaced { node: 0 });
    let op = script.submit(Operation::Lock(LockParams { wait_ms: Some(1), ..one_attempt(TTL_MS) }));
    script.pass_ms(300);
    script.down(0);
    script.handle(MachineEvent::Doubt { node: 0, is_in_doubt: true });
    script.up(0, "the new master", 86_400, 0);

    let has_asked = |script: &Scripted| script.asked[0].iter().any(|request| matches!(request, Request::Grant { .. }));
    assert!(!has_asked(&script));
    script.pass_until_due(TTL_MS);
    assert!(has_asked(&script) && script.result(op).is_none(), "{:?}", script.completed);
}
