//! Estimates how long a failover prevents lock extensions, and recommends a TTL that outlasts it (docs/failover.md).

use super::exam::Exam;
use super::finding::{Finding, Severity};
use super::replicas::replica_count;
use crate::duration::Milliseconds;
use crate::run::GRACE;

/// The time from the detection of a master's failure until a replica is promoted.
const PROMOTION_S: u64 = 2;
/// The time from the promotion until another replica follows the new master, excluding the delay before a full
/// synchronisation.
const FOLLOWING_S: u64 = 2;
/// The default of `repl-diskless-sync-delay`.
const SYNC_DELAY_S: u64 = 5;
/// With `min-replicas-to-write`, clients allow this long for the old master to stop.
const OLD_MASTER_S: u64 = 12;
/// The time that a client needs to find the new master. If the old master hangs, this takes up to about 3.2 s.
const RECONNECTING_S: u64 = 4;
/// The TTL that outlasts a fast failover with a spare replica.
const LEAST_USEFUL_TTL_S: u64 = 40;

/// Returns a note with the TTL that a job needs, if the node has replicas.
pub fn check_failover_ttl(node: usize, exam: &Exam, ttl: Milliseconds) -> Option<Finding> {
    if replica_count(exam) == 0 {
        return None;
    }
    let Some((setting, detection_ms)) = exam.failure_detection else {
        return check_ttl_for_unknown_outage(node, exam, ttl);
    };

    let mut recovery_s = FOLLOWING_S.saturating_add(exam.sync_delay_s.unwrap_or(SYNC_DELAY_S));
    if exam.info.contains_key("min_slaves_good_slaves") {
        recovery_s = recovery_s.max(OLD_MASTER_S);
    }
    let outage_s = detection_ms.div_ceil(1_000).saturating_add(PROMOTION_S).saturating_add(recovery_s);
    let job_s = ttl_for_outage_s(outage_s);
    let run_s = ttl_for_outage_s(outage_s.saturating_add(GRACE.0 / 1_000));

    let mut message = format!(
        "a failover takes about {outage_s} s ({setting} {detection_ms}), so a job needs a TTL of {job_s} s to keep its \
         lock, or {run_s} s under redlock run"
    );
    let mut cure = if ttl.0 / 1_000 < run_s {
        message += &format!("; the TTL here is {ttl}");
        format!("REDLOCK_TTL={run_s}s or more in the environment of every client")
    } else {
        format!("nothing to do if every client has the TTL of this one, which is {ttl}")
    };

    // Give the advice about a spare replica even if this client does not use `min_replicas` yet.
    if replica_count(exam) <= exam.min_replicas.max(1) {
        cure += ". With min_replicas and no spare replica, the outage lasts until the failed server is back as a \
                 replica: add 1.5 times that time, or add a replica";
    }
    Some(Finding::new(Severity::Note, "failover-ttl", vec![node], message).with_cure(cure))
}

/// Checks the TTL when the length of a failover is unknown, as with a hosted service. Clients without `min_replicas`
/// are skipped, because another finding recommends a TTL for them.
fn check_ttl_for_unknown_outage(node: usize, exam: &Exam, ttl: Milliseconds) -> Option<Finding> {
    if exam.min_replicas == 0 || ttl.0 / 1_000 >= LEAST_USEFUL_TTL_S {
        return None;
    }

    let message =
        format!("has replicas, and a TTL of {ttl} may not outlast a failover: running jobs would lose their locks");
    let cure = "two replicas, and REDLOCK_TTL=90s in the environment of every client";
    Some(Finding::new(Severity::Note, "failover-ttl", vec![node], message).with_cure(cure))
}

/// A lock is extended after a third of its TTL, so two thirds must cover the outage.
fn ttl_for_outage_s(outage_s: u64) -> u64 {
    outage_s.saturating_add(RECONNECTING_S).saturating_mul(3).div_ceil(2)
}
