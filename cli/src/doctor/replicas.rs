//! Whether locks survive a failover to a node's replicas.

use super::commands::is_permission_error;
use super::exam::Exam;
use super::finding::{Finding, Severity};

/// For how long after a failover clients assume that the old master may still grant leases.
const REPLICA_LAG_MAX_S: u64 = 10;

const SET_MIN_REPLICAS: &str = "two replicas, with REDLOCK_MIN_REPLICAS=1 and a REDLOCK_TTL that outlasts a failover in the \
     environment of every client, or the options --min-replicas 1 and --ttl; their user needs +wait";

const STOPS_WRITES: &str = "min-replicas-to-write also stops the application's own writes while no replica is there";

/// Returns the findings about a master's replicas. Another check reports a node that is itself a replica.
pub fn check_replication(node: usize, exam: &Exam) -> Vec<Finding> {
    if !matches!(exam.info_field("role"), "master" | "") {
        return Vec::new();
    }

    // This field exists only with min-replicas-to-write, which makes a master refuse writes without its replicas.
    let stops_alone = exam.info.contains_key("min_slaves_good_slaves");
    let mut found = Vec::new();
    match &exam.confirmations {
        Some(confirmations) => found.extend(check_confirmations(node, exam, confirmations)),
        None => found.extend(check_unawaited_replicas(node, exam, stops_alone)),
    }
    found.extend(check_single_replica(node, exam));

    if stops_alone
        && let Some(lag_s) = exam.replica_lag_s
        && lag_s > REPLICA_LAG_MAX_S
    {
        let message = format!(
            "would still grant locks for up to {lag_s} s after a failover, but clients assume at most {REPLICA_LAG_MAX_S} s"
        );
        found.push(
            Finding::new(Severity::Warning, "replica-lag", vec![node], message)
                .with_cure(format!("CONFIG SET min-replicas-max-lag {REPLICA_LAG_MAX_S}, CONFIG REWRITE")),
        );
    }
    found
}

/// The number of replicas that follow the node.
pub fn replica_count(exam: &Exam) -> u64 {
    exam.info_field("connected_slaves").parse().unwrap_or(0)
}

/// Adds "also on every replica" to each cure with `ACL SETUSER`, because users are not replicated.
pub fn extend_acl_cures(exam: &Exam, found: &mut [Finding]) {
    for cure in found.iter_mut().filter_map(|finding| finding.cure.as_mut()) {
        if cure.starts_with("ACL SETUSER") && (replica_count(exam) > 0 || exam.min_replicas > 0) {
            cure.insert_str(cure.find(';').unwrap_or(cure.len()), "; also on every replica");
        }
    }
}

/// Reports a master with only one replica, because no setting makes such a pair both safe and available.
fn check_single_replica(node: usize, exam: &Exam) -> Option<Finding> {
    if replica_count(exam) != 1 {
        return None;
    }

    let message = "has only one replica, so you have to choose. With min_replicas, nobody can lock or extend while either \
                   server is away, which can take minutes in every maintenance. Without it, a failover can give a lock a \
                   second holder";
    let cure = format!("add a second replica, and use REDLOCK_MIN_REPLICAS=1. Note that {STOPS_WRITES}");
    Some(Finding::new(Severity::Note, "one-replica", vec![node], message).with_cure(cure))
}

/// The finding about replicas for a client without `min_replicas`.
fn check_unawaited_replicas(node: usize, exam: &Exam, stops_alone: bool) -> Option<Finding> {
    if replica_count(exam) == 0 {
        return None;
    }

    let message =
        "has replicas: after a failover to one of them, locks that were not replicated yet can be granted twice";
    let (severity, cure) = if stops_alone {
        (Severity::Note, format!("{SET_MIN_REPLICAS}. Keep min-replicas-to-write until all clients have it"))
    } else {
        let meanwhile = "CONFIG SET min-replicas-to-write 1, CONFIG SET min-replicas-max-lag 10, CONFIG REWRITE";
        (
            Severity::Warning,
            format!(
                "{SET_MIN_REPLICAS}. Until all have it, stop a replaced master with {meanwhile}, but {STOPS_WRITES}"
            ),
        )
    };
    Some(Finding::new(severity, "has-replicas", vec![node], message).with_cure(cure))
}

/// The finding about replicas for a client with `min_replicas`. `confirmations` is the node's answer to `WAIT`.
fn check_confirmations(node: usize, exam: &Exam, confirmations: &Result<u64, String>) -> Option<Finding> {
    let needed = exam.min_replicas;
    let error = |message: String| Finding::new(Severity::Error, "min-replicas", vec![node], message);

    match confirmations {
        Err(message) if is_permission_error(message) => {
            let user = exam.acl_user();
            let message = format!("does not permit {user} the command WAIT, which min_replicas needs (NOPERM)");
            Some(error(message).with_cure(format!("ACL SETUSER {user} +wait")))
        }
        Err(message) => {
            Some(error(format!("refuses WAIT, which min_replicas needs: {message}")).with_cure(
                "use a server that has the command, or --min-replicas 0 if the service confirms writes itself",
            ))
        }
        Ok(count) if *count < needed => {
            let cure = if replica_count(exam) < needed {
                "start its replicas, or lower REDLOCK_MIN_REPLICAS or --min-replicas"
            } else {
                "check its replicas with INFO replication; distant ones need a --node-timeout of twice their delay"
            };
            Some(error(format!("grants no locks: {count} of {needed} replicas confirmed a write")).with_cure(cure))
        }
        Ok(_) if replica_count(exam) > needed => {
            let message = format!(
                "has {} replicas, of which {needed} must confirm: promoting one that lags behind can grant a lock twice",
                replica_count(exam)
            );
            let cure = "keep this recommended setup, and pause the master's writes before a planned Sentinel failover: \
                        see docs/sentinel.md";
            Some(Finding::new(Severity::Note, "min-replicas", vec![node], message).with_cure(cure))
        }
        Ok(_) if needed > 1 => {
            let message = format!("needs all of its {needed} replicas: nobody can lock or extend while one is away");
            Some(Finding::new(Severity::Note, "min-replicas", vec![node], message).with_cure(
                "REDLOCK_MIN_REPLICAS=1, unless you prefer that outage to the gaps that docs/failover.md lists",
            ))
        }
        Ok(_) => None,
    }
}
