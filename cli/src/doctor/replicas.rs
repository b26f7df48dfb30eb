//! Whether locks survive a failover to a node's replicas.

use super::exam::{Exam, is_permission};
use super::finding::{Finding, Severity};

/// For so long after a failover, clients allow for leases of the master that was replaced.
const REPLICA_LAG_MAX_S: u64 = 10;

const SET_MIN_REPLICAS: &str = "REDLOCK_MIN_REPLICAS=1 and a REDLOCK_TTL that outlasts a failover in the environment of every client, or the options \
     --min-replicas 1 and --ttl; their user needs +wait";

/// Returns the findings about the replicas of a node. A node that is a replica itself has another finding.
pub fn replicas(node: usize, exam: &Exam) -> Vec<Finding> {
    if !matches!(exam.field("role"), "master" | "") {
        return Vec::new();
    }
    // This field exists only if the master stops taking writes without its replicas.
    let stops_alone = exam.info.contains_key("min_slaves_good_slaves");
    let mut found: Vec<Finding> = match &exam.confirmations {
        Some(confirmations) => confirmed(node, exam, confirmations),
        None => unconfirmed(node, exam, stops_alone),
    }
    .into_iter()
    .collect();
    if let Some(lag_s) = exam.replica_lag_s.filter(|&lag_s| stops_alone && lag_s > REPLICA_LAG_MAX_S) {
        let message = format!(
            "would still grant locks for up to {lag_s} s after a failover, but clients assume at most {REPLICA_LAG_MAX_S} s"
        );
        found.push(
            Finding::new(Severity::Warning, "replica-lag", vec![node], message)
                .cure(format!("CONFIG SET min-replicas-max-lag {REPLICA_LAG_MAX_S}, CONFIG REWRITE")),
        );
    }
    found
}

/// The number of replicas that follow the node.
pub fn connected(exam: &Exam) -> u64 {
    exam.field("connected_slaves").parse().unwrap_or(0)
}

/// This client does not wait for replicas.
fn unconfirmed(node: usize, exam: &Exam, stops_alone: bool) -> Option<Finding> {
    let message =
        "has replicas: after a failover to one of them, locks that were not replicated yet can be granted twice";
    let (severity, cure) = if stops_alone {
        (Severity::Note, format!("{SET_MIN_REPLICAS}. Keep min-replicas-to-write until all clients have it"))
    } else {
        let meanwhile = "CONFIG SET min-replicas-to-write 1, CONFIG SET min-replicas-max-lag 10, CONFIG REWRITE";
        (Severity::Warning, format!("{SET_MIN_REPLICAS}. Until all have it, stop a replaced master with {meanwhile}"))
    };
    (connected(exam) > 0).then(|| Finding::new(severity, "has-replicas", vec![node], message).cure(cure))
}

/// This client has `min_replicas`, and the node has answered `WAIT` like this.
fn confirmed(node: usize, exam: &Exam, confirmations: &Result<u64, String>) -> Option<Finding> {
    let needed = exam.min_replicas;
    let error = |message: String| Finding::new(Severity::Error, "min-replicas", vec![node], message);
    match confirmations {
        Err(message) if is_permission(message) => {
            let user = exam.user.as_deref().unwrap_or("default");
            let message = format!("does not permit {user} the command WAIT, which min_replicas needs (NOPERM)");
            Some(error(message).cure(format!("ACL SETUSER {user} +wait")))
        }
        Err(message) => Some(
            error(format!("refuses WAIT, which min_replicas needs: {message}"))
                .cure("use a server that has the command, or --min-replicas 0 if the service confirms writes itself"),
        ),
        Ok(count) if *count < needed => {
            let cure = if connected(exam) < needed {
                "start its replicas, or lower REDLOCK_MIN_REPLICAS or --min-replicas"
            } else {
                "check its replicas with INFO replication; it waits for half of --node-timeout, which distant ones exceed"
            };
            Some(error(format!("grants no locks: {count} of {needed} replicas confirmed a write")).cure(cure))
        }
        Ok(_) if connected(exam) > needed => {
            let message = format!(
                "has {} replicas, of which {needed} must confirm: a failover to another one can grant a lock twice",
                connected(exam)
            );
            let cure = "accept this, or keep only as many replicas as must confirm; docs/failover.md compares the two";
            Some(Finding::new(Severity::Note, "min-replicas", vec![node], message).cure(cure))
        }
        Ok(_) => None,
    }
}
