//! Evaluates the replies of all nodes.

use std::collections::BTreeMap;

use redlock::core::timeouts::Timeouts;
use redlock::engine::{Options, RestartGuard};

use super::exam::{Exam, HiddenMasters, Persistence, has_hash_tag};
use super::finding::{Finding, Severity};
use super::lock_types::check_lock_types;
use super::outage::failover_ttl;
use super::proxy::{USE_HASH_TAG, proxy};
use super::refusals::{permissions, refusals, unreachable};
use super::replicas::{connected, extend_acl_cures, replicas};
use crate::duration::Milliseconds;

/// Under the strict guard, nodes whose clocks differ by more than this do not vote.
const CLOCK_OFFSET_US: i64 = 500_000;
/// Minimum error of a measured rate; smaller differences are not reported.
const RATE_NOISE_PPM: i64 = 2_000;
/// Minimum length of a TTL, in round trips.
const ROUND_TRIPS: u128 = 100;

/// Returns all findings, most severe first.
pub fn findings(
    exams: &[Result<Exam, String>],
    ttl: Milliseconds,
    options: &Options,
    timeouts: Timeouts,
) -> Vec<Finding> {
    let prompt = exams.iter().flatten().filter(|exam| !is_slow(exam, timeouts.node_ms)).count();
    let node_timeout_ms = if prompt > exams.len() / 2 { timeouts.node_ms } else { timeouts.query_ms() };
    let mut found = Vec::new();
    for (node, exam) in exams.iter().enumerate() {
        match exam {
            Err(error) => found.push(unreachable(node, error)),
            // It has other commands, and no keys.
            Ok(exam) if exam.mode() == "sentinel" => found.push(sentinel(node)),
            Ok(exam) => {
                found.extend(role(node, exam, options));
                found.extend(of_master(node, exam, ttl, options));
                found.extend(speed(node, exam, ttl, node_timeout_ms));
                found.extend(proxy(node, exam, options));
            }
        }
    }
    found.extend(twins(exams));
    found.extend(clocks(exams, options));
    found.extend(number_of_nodes(exams.len()));
    let mut found = together(found);
    found.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
    found
}

/// The findings about the settings of a server that grants locks.
pub fn of_master(node: usize, exam: &Exam, ttl: Milliseconds, options: &Options) -> Vec<Finding> {
    let mut found = replicas(node, exam);
    found.extend(failover_ttl(node, exam, ttl));
    found.extend(memory(node, exam));
    found.extend(data(node, exam, options));
    found.extend(unguarded(node, exam, options));
    found.extend(replay(node, exam));
    found.extend(permissions(node, exam, options));
    found.extend(refusals(node, exam, options));
    found.extend(check_lock_types(node, exam, options));
    found.extend(io_threads(node, exam).or_else(|| version(node, exam)));
    extend_acl_cures(exam, &mut found);
    found
}

/// The findings about the settings that a replica would keep as a master.
pub fn of_replica(node: usize, exam: &Exam, options: &Options) -> Vec<Finding> {
    let mut found = Vec::from_iter(memory(node, exam));
    found.extend(data(node, exam, options));
    found.extend(replay(node, exam));
    found.extend(permissions(node, exam, options));
    found.extend(io_threads(node, exam).or_else(|| version(node, exam)));
    found
}

/// Merges equal findings of several nodes.
fn together(found: Vec<Finding>) -> Vec<Finding> {
    let mut merged: Vec<Finding> = Vec::new();
    for finding in found {
        let same = merged.iter_mut().find(|other| {
            (other.check, &other.message, &other.cure) == (finding.check, &finding.message, &finding.cure)
        });
        match same {
            Some(other) => other.nodes.extend(finding.nodes),
            None => merged.push(finding),
        }
    }
    merged
}

fn role(node: usize, exam: &Exam, options: &Options) -> Vec<Finding> {
    let mut found = Vec::new();
    let role = exam.field("role");
    if role == "slave" || role == "replica" {
        let message = format!("is a replica of {}:{}", exam.field("master_host"), exam.field("master_port"));
        found.push(Finding::new(Severity::Error, "replica", vec![node], message).cure(
            "use the address of its master, such as the primary endpoint of a hosted service. Only if this server is \
                 meant to be an independent node: REPLICAOF NO ONE, CONFIG REWRITE",
        ));
    }
    if role == "active-replica" {
        let message = "is an active replica: it shares its keys with its peers, so it is not independent of them";
        found.push(
            Finding::new(Severity::Error, "replica", vec![node], message)
                .cure("active-replica no in its configuration file, then restart it; or use an independent master"),
        );
    }
    if let Some(hidden) = exam.hidden_masters.filter(|_| found.is_empty()) {
        let user = exam.acl_user();
        let (severity, masters) = match hidden {
            HiddenMasters::Proven => (Severity::Error, "the other masters"),
            HiddenMasters::Possible => (Severity::Warning, "any other masters of its cluster"),
        };
        let message = format!("does not permit {user} the command CLUSTER NODES, which finds {masters} (NOPERM)");
        let cure = format!("ACL SETUSER {user} +cluster|nodes +asking; also on every other member of the cluster");
        found.push(Finding::new(severity, "permission", vec![node], message).cure(cure));
    } else if exam.cluster_size > 1 && !exam.is_cluster_proxy() && !has_hash_tag(options) {
        let message = format!("is one of {} masters of a cluster, which keep different locks", exam.cluster_size);
        found.push(Finding::new(Severity::Error, "cluster", vec![node], message).cure(USE_HASH_TAG));
    }
    found
}

fn sentinel(node: usize) -> Finding {
    Finding::new(Severity::Error, "sentinel", vec![node], "is a Sentinel: it holds no keys")
        .cure("redis+sentinel://HOST:PORT/NAME as URL; redis-cli -p PORT SENTINEL MASTERS shows the names")
}

/// After a restart, servers replay changes that belong together as the default user, and drop what it may not do. A lock
/// that was taken before the server had removed an expired one belongs to this removal.
fn replay(node: usize, exam: &Exam) -> Option<Finding> {
    let appends = matches!(exam.persistence, Some(Persistence::Nearly | Persistence::AtLeastNearly | Persistence::All));
    let version = |name| {
        let mut parts = exam.field(name).split('.').map_while(|part| part.parse::<u32>().ok());
        Some((parts.next()?, parts.next()?, parts.next().unwrap_or(0)))
    };
    let is_concerned = match (version("valkey_version"), version("redis_version")) {
        (Some(valkey), _) => valkey < (9, 1, 2),
        (None, Some(redis)) => ((7, 0, 0)..(8, 5, 0)).contains(&redis),
        (None, None) => false,
    };
    if !appends || !is_concerned || exam.default_user_is_able != Some(false) {
        return None;
    }
    let message = "may lose locks when it restarts, because its default user lacks permissions";
    Some(Finding::new(Severity::Error, "default-user", vec![node], message).cure("ACL SETUSER default off ~* &* +@all"))
}

fn memory(node: usize, exam: &Exam) -> Option<Finding> {
    let policy = exam.field("maxmemory_policy");
    let has_limit = exam.field("maxmemory").parse::<u64>().unwrap_or(0) > 0;
    if policy.is_empty() || policy == "noeviction" {
        return None;
    }
    let (severity, message) = if has_limit {
        let message = "evicts keys when its memory is full: a lock may disappear while it is held";
        (Severity::Error, format!("{message} (maxmemory-policy {policy})"))
    } else {
        (Severity::Note, format!("would evict locks if it had a memory limit (maxmemory-policy {policy})"))
    };
    Some(
        Finding::new(severity, "eviction", vec![node], message)
            .cure(format!("CONFIG SET maxmemory-policy noeviction, CONFIG REWRITE{}", on_replicas_too(exam))),
    )
}

/// A node that restarts without its data grants its locks again, unless a guard ignores its votes.
fn data(node: usize, exam: &Exam, options: &Options) -> Option<Finding> {
    let loss = match exam.persistence? {
        Persistence::None => "keeps no data on disk",
        Persistence::AtMostSnapshots => "keeps no data on disk, or only snapshots",
        Persistence::AtLeastNearly => {
            "may write to disk only once a second (not checked, because CONFIG is not permitted): a crash then loses the \
             locks of the last second"
        }
        Persistence::Snapshots => "keeps only snapshots: a crash loses all locks since the last one",
        Persistence::Nearly => "writes to disk once a second (appendfsync): a crash loses the locks of the last second",
        Persistence::All => return None,
    };
    let (severity, consequence) = match (options.restart_guard, exam.persistence?) {
        (RestartGuard::Strict, _) => return None,
        (RestartGuard::Off, persistence) => (
            if persistence == Persistence::AtLeastNearly { Severity::Warning } else { Severity::Error },
            "; the restart guard is off, so after a restart the node grants locks that are still held",
        ),
        (RestartGuard::Auto | RestartGuard::Seen, Persistence::Nearly | Persistence::AtLeastNearly) => {
            (Severity::Note, "; after its restart, it can grant new clients locks that others still hold")
        }
        (RestartGuard::Auto | RestartGuard::Seen, _) => {
            (Severity::Warning, "; after its restart, it can grant new clients locks that others still hold")
        }
    };
    let files = match exam.persistence? {
        Persistence::AtLeastNearly => {
            let user = exam.acl_user();
            let cure = format!("ACL SETUSER {user} +config|get; then run redlock doctor again");
            return Some(Finding::new(severity, "persistence", vec![node], format!("{loss}{consequence}")).cure(cure));
        }
        Persistence::Nearly => "CONFIG SET appendfsync always",
        _ => "CONFIG SET appendonly yes, CONFIG SET appendfsync always",
    };
    // After a failover, the strict guard would make every new client wait for --max-ttl.
    let cure = if connected(exam) > 0 {
        format!(
            "let a replica take over instead of restarting a failed master, as hosted services usually do; or {files}, \
             CONFIG REWRITE{}",
            on_replicas_too(exam)
        )
    } else {
        format!("--restart-guard strict --max-ttl TIME in every client; or {files}, CONFIG REWRITE")
    };
    Some(Finding::new(severity, "persistence", vec![node], format!("{loss}{consequence}")).cure(cure))
}

/// Turning the restart guard off is safe only if the node never loses a write.
fn unguarded(node: usize, exam: &Exam, options: &Options) -> Option<Finding> {
    if options.restart_guard != RestartGuard::Off {
        return None;
    }
    let event = if connected(exam) > 0 {
        "a failover"
    } else if exam.persistence != Some(Persistence::All) || io_threads(node, exam).is_some() {
        "a crash"
    } else {
        return None;
    };
    let message =
        format!("may lose locks in {event}, and the restart guard is off: a waiter can then become a second holder");
    let cure = "unset REDLOCK_RESTART_GUARD, and remove --restart-guard off or restart-guard in the configuration file";
    Some(Finding::new(Severity::Warning, "restart-guard", vec![node], message).cure(cure))
}

/// A replica keeps its own settings when it is promoted.
fn on_replicas_too(exam: &Exam) -> &'static str {
    if connected(exam) > 0 { ", also on every replica" } else { "" }
}

/// With I/O threads, a reply can leave before the append-only file is written. Not every version was tried, so this is
/// usually a note, which leaves the exit status alone. Redis 8.6.3 gets a warning with any settings.
fn io_threads(node: usize, exam: &Exam) -> Option<Finding> {
    let valkey = exam.info.get("valkey_version");
    let version = valkey.or(exam.info.get("redis_version"))?;
    let major: u32 = version.split('.').next()?.parse().ok()?;
    if major < 8 || !exam.has_io_threads || exam.persistence != Some(Persistence::All) {
        return None;
    }
    let severity = if valkey.is_none() && version == "8.6.3" { Severity::Warning } else { Severity::Note };
    let message = "uses io-threads, so it may confirm a lock before it is on disk, and lose it in a crash (seen on Redis 8.6.3, \
                   Redis 8.8.0 and Valkey 9.1.0)";
    let cure = "io-threads 1 in its configuration file, then restart it; or --restart-guard strict --max-ttl TIME";
    Some(Finding::new(severity, "server-defect", vec![node], message).cure(cure))
}

fn version(node: usize, exam: &Exam) -> Option<Finding> {
    let version = exam.field("redis_version");
    let parts: Vec<u64> = version.split('.').map_while(|part| part.parse().ok()).collect();
    if exam.info.contains_key("valkey_version") || parts.is_empty() {
        return None;
    }
    if parts[..] == [8, 6, 3] {
        let message = "Redis 8.6.3 crashes when any client uses SET ... IFEQ ... PX on keys that expire";
        return Some(
            Finding::new(Severity::Warning, "server-defect", vec![node], message)
                .cure("upgrade the server; until then, no client may use SET ... IFEQ (libredlock does not)"),
        );
    }
    if parts[0] < 6 {
        let message = format!("Redis {version} is older than 6.0: not tested, and waiters have to poll");
        return Some(Finding::new(Severity::Warning, "server-version", vec![node], message).cure("upgrade the server"));
    }
    None
}

fn is_slow(exam: &Exam, node_timeout_ms: u64) -> bool {
    exam.round_trip.as_millis() * 2 > u128::from(node_timeout_ms)
}

pub fn speed(node: usize, exam: &Exam, ttl: Milliseconds, node_timeout_ms: u64) -> Vec<Finding> {
    let mut found = Vec::new();
    let round_trip = exam.round_trip;
    if is_slow(exam, node_timeout_ms) {
        let message = format!(
            "answers within {} ms, but the node timeout is {} ms: its replies will often time out",
            round_trip.as_millis(),
            node_timeout_ms
        );
        found.push(
            Finding::new(Severity::Warning, "node-timeout", vec![node], message)
                .cure(format!("--node-timeout {}ms", round_trip.as_millis() * 4)),
        );
    }
    if round_trip.as_micros() * ROUND_TRIPS > u128::from(ttl.0) * 1_000 {
        let message = format!("a TTL of {ttl} is too short for a round trip of {} ms", round_trip.as_millis());
        found.push(
            Finding::new(Severity::Warning, "ttl", vec![node], message)
                .cure(format!("use a TTL of {} s or more", round_trip.as_millis() * ROUND_TRIPS / 1_000 + 1)),
        );
    }
    found
}

fn twins(exams: &[Result<Exam, String>]) -> Vec<Finding> {
    let mut by_run_id: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (node, exam) in exams.iter().enumerate() {
        if let Ok(exam) = exam
            && let Some(run_id) = exam.info.get("run_id")
        {
            by_run_id.entry(run_id).or_default().push(node);
        }
    }
    let twins = by_run_id.into_values().filter(|nodes| nodes.len() > 1);
    twins
        .map(|nodes| {
            Finding::new(
                Severity::Error,
                "same-server",
                nodes,
                "are the same server, which would count more than once toward the quorum",
            )
            .cure("remove all but one of these URLs from the list of every client")
        })
        .collect()
}

pub fn clocks(exams: &[Result<Exam, String>], options: &Options) -> Vec<Finding> {
    let mut found = Vec::new();
    let clock =
        |(node, exam): (usize, &Result<Exam, String>)| Some((node, exam.as_ref().ok()?.clock.as_ref()?.offset_us));
    let mut offsets: Vec<(usize, i64)> = exams.iter().enumerate().filter_map(clock).collect();
    offsets.sort_by_key(|&(_, offset)| offset);
    let Some(&(_, median)) = offsets.get(offsets.len() / 2) else { return found };
    for (node, offset) in offsets {
        let Some(clock) = exams[node].as_ref().ok().and_then(|exam| exam.clock.as_ref()) else { continue };
        let apart = (offset - median).abs() - clock.uncertainty_us;
        if apart > CLOCK_OFFSET_US {
            let severity =
                if options.restart_guard == RestartGuard::Strict { Severity::Error } else { Severity::Warning };
            let message = format!(
                "its clock is {} ms {} the other nodes' clocks: fencing tokens and the strict restart guard require clocks that agree",
                (offset - median).abs() / 1_000,
                if offset > median { "ahead of" } else { "behind" }
            );
            found.push(
                Finding::new(severity, "clock-offset", vec![node], message)
                    .cure("synchronise it with NTP or PTP: chronyc tracking on the node"),
            );
        }
        let drift_ppm = i64::try_from(options.drift_ppm).unwrap_or(i64::MAX);
        if clock.rate_ppm.abs() > drift_ppm + RATE_NOISE_PPM + clock.uncertainty_us * 4 {
            let message = format!(
                "the rate of its clock differs from this machine's by {} ppm, but only {drift_ppm} ppm are allowed",
                clock.rate_ppm
            );
            found.push(
                Finding::new(Severity::Error, "clock-rate", vec![node], message)
                    .cure("let NTP discipline it: chronyc tracking on the node; or raise drift_ppm in every client"),
            );
        }
    }
    found
}

fn number_of_nodes(count: usize) -> Option<Finding> {
    match count {
        1 => Some(
            Finding::new(Severity::Note, "node-count", vec![], "with a single node, nobody can lock while it is down")
                .cure("three or five nodes keep working while a minority fails"),
        ),
        _ if count.is_multiple_of(2) => {
            let message = format!("{count} nodes tolerate no more failures than {}", count - 1);
            Some(Finding::new(Severity::Note, "node-count", vec![], message).cure("use an odd number of nodes"))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;
    use std::time::Duration;

    use redlock::core::config::{Config, Patience};

    use super::super::clock::Clock;
    use super::super::trial::{Failure, Feature};
    use super::*;

    const TTL: Milliseconds = Milliseconds(30_000);

    fn healthy(number: usize) -> Exam {
        let info = [("redis_version", "7.0.15"), ("role", "master"), ("maxmemory_policy", "noeviction")];
        let mut info: HashMap<_, _> = info.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        info.insert("run_id".to_owned(), number.to_string());
        Exam {
            info,
            round_trip: Duration::from_micros(100),
            clock: Some(Clock { offset_us: 0, rate_ppm: 0, uncertainty_us: 50 }),
            refused: Vec::new(),
            failed_trials: Vec::new(),
            tracks: true,
            persistence: Some(Persistence::All),
            cluster_size: 0,
            has_other_hosts: false,
            hidden_masters: None,
            default_user_is_able: Some(true),
            replica_lag_s: Some(10),
            failure_detection: None,
            sync_delay_s: Some(5),
            min_replicas: 0,
            confirmations: None,
            has_io_threads: false,
            user: None,
        }
    }

    /// Changes the second of three healthy nodes; returns severity and check of every finding.
    fn judged(options: &Options, change: impl FnOnce(&mut Exam)) -> Vec<(Severity, &'static str)> {
        let mut exams: Vec<_> = (0..3).map(healthy).collect();
        change(&mut exams[1]);
        let exams: Vec<_> = exams.into_iter().map(Ok).collect();
        let found = findings(&exams, TTL, options, Timeouts::new(&Config::new(1), Patience::Full));
        assert!(found.iter().all(|finding| finding.nodes == [1] && finding.cure.is_some()), "{found:?}");
        found.iter().map(|finding| (finding.severity, finding.check)).collect()
    }

    fn guarded(restart_guard: RestartGuard) -> Options {
        Options { restart_guard, ..Options::default() }
    }

    #[test]
    fn a_clock_that_is_off_matters_most_to_the_strict_guard() {
        let off = |exam: &mut Exam| exam.clock = Some(Clock { offset_us: -700_000, rate_ppm: 0, uncertainty_us: 50 });
        assert_eq!(judged(&guarded(RestartGuard::Seen), off), [(Severity::Warning, "clock-offset")]);
        assert_eq!(judged(&guarded(RestartGuard::Strict), off), [(Severity::Error, "clock-offset")]);
        let unclear =
            |exam: &mut Exam| exam.clock = Some(Clock { offset_us: -700_000, rate_ppm: 0, uncertainty_us: 300_000 });
        assert_eq!(judged(&guarded(RestartGuard::Seen), unclear), []);
    }

    #[test]
    fn a_clock_that_runs_too_fast_is_an_error_where_it_was_measured_well() {
        let fast = |exam: &mut Exam| exam.clock = Some(Clock { offset_us: 0, rate_ppm: 60_000, uncertainty_us: 50 });
        assert_eq!(judged(&Options::default(), fast), [(Severity::Error, "clock-rate")]);
        let noisy =
            |exam: &mut Exam| exam.clock = Some(Clock { offset_us: 0, rate_ppm: 60_000, uncertainty_us: 20_000 });
        assert_eq!(judged(&Options::default(), noisy), []);
    }

    #[test]
    fn a_master_that_outlives_a_failover_for_too_long_is_named() {
        let lasts = |lag_s: u64, needs_replicas: bool| {
            move |exam: &mut Exam| {
                exam.replica_lag_s = Some(lag_s);
                exam.info.extend(needs_replicas.then(|| ("min_slaves_good_slaves".to_owned(), "1".to_owned())));
            }
        };
        assert_eq!(judged(&Options::default(), lasts(60, true)), [(Severity::Warning, "replica-lag")]);
        assert_eq!(judged(&Options::default(), lasts(10, true)), []);
        assert_eq!(judged(&Options::default(), lasts(60, false)), [], "it has no replicas");
    }

    #[test]
    fn the_ttl_for_a_failover_covers_each_part_of_the_outage() {
        let advice = |replicas: &str, stops_alone: bool| {
            let mut exam = Exam { failure_detection: Some(("down-after-milliseconds", 5_000)), ..healthy(0) };
            exam.info.insert("connected_slaves".to_owned(), replicas.to_owned());
            exam.info.extend(stops_alone.then(|| ("min_slaves_good_slaves".to_owned(), "1".to_owned())));
            failover_ttl(0, &exam, TTL).map(|finding| format!("{}\n{}", finding.message, finding.cure.unwrap()))
        };
        let spare = advice("2", false).unwrap();
        assert!(["about 14 s", "TTL of 27 s", "REDLOCK_TTL=35s"].iter().all(|words| spare.contains(words)), "{spare}");
        assert!(!spare.contains("no spare replica") && advice("1", false).unwrap().contains("no spare replica"));
        assert!(advice("2", true).unwrap().contains("about 19 s"));
        assert_eq!(advice("0", false), None, "nothing can take over");
    }

    #[test]
    fn a_node_that_may_be_a_proxy_needs_a_hash_tag() {
        let signs: [fn(&mut Exam); 3] =
            [|exam| exam.clock = None, |exam| exam.tracks = false, |exam| exam.info.clear()];
        for sign in signs {
            for (prefix, is_advised) in [("", true), ("{}:}", true), ("{locks}:", false)] {
                let options = Options { key_prefix: prefix.into(), ..Options::default() };
                assert_eq!(judged(&options, sign).contains(&(Severity::Note, "proxy")), is_advised, "{prefix}");
            }
        }
    }

    #[test]
    fn a_proxy_that_reports_cluster_mode_is_not_taken_for_a_master() {
        for (cluster_size, expected) in [(0, vec![(Severity::Note, "proxy")]), (3, vec![])] {
            let found = judged(&Options::default(), |exam| {
                exam.info.insert("redis_mode".to_owned(), "cluster".to_owned());
                exam.info.remove("role");
                exam.cluster_size = cluster_size;
            });
            assert_eq!(found, expected);
        }
    }

    #[test]
    fn only_a_proven_failure_of_plain_locks_is_an_error() {
        for (feature, is_proven, severity) in [
            (Feature::Plain, true, Severity::Error),
            (Feature::Plain, false, Severity::Note),
            (Feature::Semaphore, true, Severity::Note),
        ] {
            let failure = Failure { reason: "the release failed".to_owned(), is_proven };
            let found = judged(&Options::default(), |exam| exam.failed_trials.push((feature, failure)));
            assert_eq!(found, [(severity, "lock-type")]);
        }
    }

    #[test]
    fn only_a_single_replica_forces_a_choice() {
        for (count, min_replicas) in [(0, 0), (1, 0), (1, 1), (2, 0), (2, 1)] {
            let found = judged(&Options::default(), |exam| {
                exam.info.insert("connected_slaves".to_owned(), count.to_string());
                (exam.min_replicas, exam.confirmations) = (min_replicas, (min_replicas > 0).then_some(Ok(count)));
            });
            assert_eq!(found.contains(&(Severity::Note, "one-replica")), count == 1, "{found:?}");
        }
    }

    #[test]
    fn a_slow_node_that_the_quorum_does_not_need_gets_the_short_timeout() {
        let far = |exam: &mut Exam| exam.round_trip = Duration::from_millis(150);
        assert_eq!(judged(&Options::default(), far), [(Severity::Warning, "node-timeout")]);
    }

    #[test]
    fn servers_with_known_defects_are_named() {
        let is = |version: &'static str| {
            move |exam: &mut Exam| {
                exam.info.insert("redis_version".to_owned(), version.to_owned());
            }
        };
        assert_eq!(judged(&Options::default(), is("8.6.3")), [(Severity::Warning, "server-defect")]);
        assert_eq!(judged(&Options::default(), is("5.0.14")), [(Severity::Warning, "server-version")]);
        assert_eq!(judged(&Options::default(), is("8.6.2")), []);
    }

    #[test]
    fn io_threads_are_named_from_version_8_on_if_every_write_should_be_on_disk() {
        for (field, version, has_io_threads, persistence, expected) in [
            ("redis_version", "7.4.2", true, Persistence::All, None),
            ("redis_version", "8.0.0", true, Persistence::All, Some(Severity::Note)),
            ("redis_version", "8.6.3", true, Persistence::All, Some(Severity::Warning)),
            ("redis_version", "8.8.0", true, Persistence::All, Some(Severity::Note)),
            ("redis_version", "8.8.0", false, Persistence::All, None),
            ("redis_version", "8.8.0", true, Persistence::Nearly, None),
            ("redis_version", "10.0.0", true, Persistence::All, Some(Severity::Note)),
            ("redis_version", "", true, Persistence::All, None),
            ("valkey_version", "7.2.8", true, Persistence::All, None),
            ("valkey_version", "8.0.0", true, Persistence::All, Some(Severity::Note)),
            ("valkey_version", "9.1.0", true, Persistence::All, Some(Severity::Note)),
        ] {
            let mut found = judged(&Options::default(), |exam| {
                exam.info.insert(field.to_owned(), version.to_owned());
                (exam.has_io_threads, exam.persistence) = (has_io_threads, Some(persistence));
            });
            found.retain(|(_, check)| *check != "persistence");
            let expected = Vec::from_iter(expected.map(|severity| (severity, "server-defect")));
            assert_eq!(found, expected, "{field} {version} {has_io_threads} {persistence:?}");
        }
    }

    #[test]
    fn what_a_crash_loses_is_weighed_against_the_restart_guard() {
        let keeps = |persistence| move |exam: &mut Exam| exam.persistence = Some(persistence);
        for (guard, persistence, expected) in [
            (RestartGuard::Off, Persistence::Snapshots, Some(Severity::Error)),
            (RestartGuard::Off, Persistence::Nearly, Some(Severity::Error)),
            (RestartGuard::Off, Persistence::All, None),
            (RestartGuard::Seen, Persistence::None, Some(Severity::Warning)),
            (RestartGuard::Seen, Persistence::Nearly, Some(Severity::Note)),
            (RestartGuard::Strict, Persistence::None, None),
        ] {
            let found = judged(&guarded(guard), keeps(persistence));
            let mut expected: Vec<_> = expected.map(|severity| (severity, "persistence")).into_iter().collect();
            if guard == RestartGuard::Off && persistence != Persistence::All {
                expected.push((Severity::Warning, "restart-guard"));
            }
            assert_eq!(found, expected, "{guard:?} {persistence:?}");
        }
    }
}
