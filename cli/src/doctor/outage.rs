//! Estimates how long a failover prevents lock extensions, and recommends a TTL that outlasts it (docs/failover.md).

use redlock::engine::environment;

use super::cure::Cure;
use super::exam::{Exam, replica_count};
use super::finding::{Finding, Severity};
use crate::duration::Milliseconds;
use crate::exit::Failure;
use crate::run::GRACE;
use crate::settings::Settings;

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
/// The TTL that docs/production.md recommends for a failover of unknown length.
const RECOMMENDED_TTL_S: u64 = 90;
/// The TTL of the packages and of `redlock_hold()` without `REDLOCK_TTL`.
const PACKAGES_TTL: Milliseconds = Milliseconds(10_000);

/// The TTLs that the doctor judges.
#[derive(Debug, Clone, Copy)]
pub struct Ttls {
    /// The TTL of the CLI.
    pub own: Milliseconds,
    /// The TTL of the CLI or of the packages, whichever is shorter. This one must outlast a failover.
    pub shortest: Milliseconds,
    /// The limit above which clients refuse a TTL.
    pub max: Option<Milliseconds>,
}

impl Ttls {
    /// `given` and `REDLOCK_TTL` stand for all clients, but the packages do not read the CLI's configuration file.
    pub fn gather(settings: &Settings, given: Option<Milliseconds>) -> Result<Ttls, Failure> {
        let own = settings.ttl(given)?;
        let is_shared = given.is_some() || environment::ttl()?.ttl_ms.is_some();

        let shortest = if is_shared { own } else { own.min(PACKAGES_TTL) };
        Ok(Ttls { own, shortest, max: settings.options.max_ttl_ms.map(Milliseconds) })
    }

    /// The value to recommend for `REDLOCK_TTL`. That variable overrides the CLI's TTL, and must not shorten it, because
    /// scripts rely on the time that `redlock extend` gives them.
    fn recommend_s(self, needed_s: u64) -> u64 {
        needed_s.max(self.own.0.div_ceil(1_000))
    }

    /// Returns the cure that sets these variables and a TTL.
    pub fn export_with(self, mut variables: Vec<(&'static str, String)>, ttl_s: u64) -> Cure {
        variables.push(("REDLOCK_TTL", format!("{ttl_s}s")));
        let cure = Cure::export(variables);
        if self.max.is_some_and(|max| max.0 / 1_000 < ttl_s) {
            return cure
                .with_preface(format!("first raise the option max_ttl (--max-ttl) to {ttl_s} s in every client"));
        }
        cure
    }
}

/// Returns a note with the TTL that a job needs, if the node has replicas.
pub fn check_failover_ttl(node: usize, exam: &Exam, ttls: Ttls) -> Option<Finding> {
    if replica_count(exam) == 0 {
        return None;
    }
    let Some((setting, detection_ms)) = exam.failure_detection else {
        return check_ttl_for_unknown_outage(node, exam, ttls);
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
    let ttl = ttls.shortest;
    let mut cure = if ttl.0 / 1_000 < run_s {
        let whose = if ttl == ttls.own { "the TTL here" } else { "the packages' default TTL" };
        message += &format!("; {whose} is {ttl}");
        ttls.export_with(Vec::new(), ttls.recommend_s(run_s))
    } else {
        Cure::from(format!("nothing to do if every client has the TTL of this one, which is {ttl}"))
    };

    // Give the advice about a spare replica even if this client does not use `min_replicas` yet.
    if replica_count(exam) <= exam.required_replicas().max(1) {
        cure = cure.with_remark(
            "with min_replicas and no spare replica, the outage lasts until the failed server is back as a replica: add \
             1.5 times that time, or add a replica",
        );
    }
    Some(Finding::new(Severity::Note, "failover-ttl", vec![node], message).with_cure(cure))
}

/// Checks the TTL when the length of a failover is unknown, as with a hosted service. Clients without `min_replicas`
/// are skipped, because another finding recommends a TTL for them.
fn check_ttl_for_unknown_outage(node: usize, exam: &Exam, ttls: Ttls) -> Option<Finding> {
    if exam.required_replicas() == 0 {
        return None;
    }

    let cure = ttls.export_with(Vec::new(), ttl_for_unknown_outage_s(exam, ttls)?);
    let message = format!(
        "has replicas, and a TTL of {} may not outlast a failover: running jobs would lose their locks",
        ttls.shortest
    );
    Some(Finding::new(Severity::Note, "failover-ttl", vec![node], message).with_cure(cure))
}

/// The TTL to recommend if the length of a failover is unknown and the clients' TTL is too short for most.
pub fn ttl_for_unknown_outage_s(exam: &Exam, ttls: Ttls) -> Option<u64> {
    let is_too_short = ttls.shortest.0 / 1_000 < LEAST_USEFUL_TTL_S;
    (exam.failure_detection.is_none() && is_too_short).then(|| ttls.recommend_s(RECOMMENDED_TTL_S))
}

/// A lock is extended after a third of its TTL, so two thirds must cover the outage.
fn ttl_for_outage_s(outage_s: u64) -> u64 {
    outage_s.saturating_add(RECONNECTING_S).saturating_mul(3).div_ceil(2)
}
