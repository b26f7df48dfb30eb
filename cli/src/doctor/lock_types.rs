//! Reports the lock types whose test locks have failed.

use redlock::engine::Options;

use super::commands::is_permission_error;
use super::cure::Cure;
use super::exam::Exam;
use super::finding::{Finding, Severity};
use super::refusals::{is_about_keys, key_permission_cure};
use super::trial::{Failure, Feature};

/// Groups the failed features by the cause of their failure, and returns one finding for each group.
pub fn check_lock_types(node: usize, exam: &Exam, options: &Options) -> Vec<Finding> {
    let mut groups: Vec<(&Failure, Vec<Feature>)> = Vec::new();
    for (feature, failure) in &exam.failed_trials {
        match groups.iter_mut().find(|(other, _)| *other == failure) {
            Some((_, features)) => features.push(*feature),
            None => groups.push((failure, vec![*feature])),
        }
    }

    groups.iter().map(|(failure, features)| describe_failure(node, exam, options, failure, features)).collect()
}

fn describe_failure(node: usize, exam: &Exam, options: &Options, failure: &Failure, features: &[Feature]) -> Finding {
    // Many applications take only plain locks, so no other feature changes the exit status.
    let breaks_plain_locks = failure.is_proven && features.contains(&Feature::Plain);
    let severity = if breaks_plain_locks { Severity::Error } else { Severity::Note };

    let names: Vec<&str> = features.iter().copied().map(plural_name).collect();
    let verdict = if failure.is_proven { "do not work" } else { "may not work" };
    let message = format!("{} {verdict}: {}", join_with_and(&names), failure.reason);

    if is_permission_error(&failure.reason) {
        let cure = if is_about_keys(&failure.reason) {
            key_permission_cure(exam, options)
        } else {
            command_permission_cure(exam, features)
        };
        return Finding::new(severity, "permission", vec![node], message).with_cure(cure);
    }

    let cure = if !failure.is_proven {
        "run redlock doctor again; if this stays, see the log of the server or its proxy, or raise the option \
         node_timeout (--node-timeout)"
    } else if breaks_plain_locks {
        "use another server, or connect to it without its proxy"
    } else {
        "do not use them on this node; if it is a proxy, enable hash tags there, or connect to the server itself"
    };
    Finding::new(severity, "lock-type", vec![node], message).with_cure(cure)
}

/// Returns the cure that grants all permissions for these features, because up to Redis 7.0 a script's error
/// does not name the refused command.
fn command_permission_cure(exam: &Exam, features: &[Feature]) -> Cure {
    let mut rules = Vec::new();
    for rule in features.iter().flat_map(|&feature| acl_rules(feature).split(' ')) {
        if !rules.contains(&rule) {
            rules.push(rule);
        }
    }
    Cure::permit(exam, &rules.join(" "))
}

/// The ACL rules that a feature's scripts need. Every feature also needs the rules for plain locks.
fn acl_rules(feature: Feature) -> &'static str {
    match feature {
        Feature::Plain | Feature::Multi | Feature::Waiting => "+eval +get +pttl +pexpire +del",
        Feature::Fenced | Feature::MinHold | Feature::Scheduled => "+time",
        Feature::Read => "+time +exists +pexpireat +zadd +zrange +zrem +zremrangebyscore +zrevrange +zscore",
        Feature::Semaphore => "+exists",
    }
}

fn plural_name(feature: Feature) -> &'static str {
    match feature {
        Feature::Plain => "plain locks",
        Feature::Fenced => "locks with a fencing token",
        Feature::MinHold => "locks with a minimum hold time",
        Feature::Multi => "multi-locks",
        Feature::Read => "read locks",
        Feature::Semaphore => "semaphores",
        Feature::Scheduled => "scheduled jobs",
        Feature::Waiting => "calls that wait",
    }
}

/// Joins names as in `a, b and c`.
fn join_with_and(names: &[&str]) -> String {
    match names {
        [others @ .., last] if !others.is_empty() => format!("{} and {last}", others.join(", ")),
        _ => names.concat(),
    }
}
