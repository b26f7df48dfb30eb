//! Queries one node.

use std::collections::HashMap;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use redis::Value;
use redlock::core::slot;
use redlock::core::timeouts::Timeouts;
use redlock::engine::{Contact, Options};
use redlock::redis::url;
use serde_json::json;

use super::trial::{Failure, Feature, Trial};
use crate::masters;
use crate::probe::{Answer, Probe};
use crate::settings::Settings;

const PINGS: usize = 20;
/// Time between the two readings of the node's clock that determine its rate.
const RATE_INTERVAL: Duration = Duration::from_millis(500);
/// The longest wait for replicas, well below the timeout of a probe.
const WAIT_MAX_MS: u64 = 2_000;
/// About how long the library waits for the replicas of a needed node, if no timeout is set.
const DEFAULT_WAIT_MS: u64 = 400;
/// Long enough for the examination, and short enough to expire if it is interrupted.
const KEY_LIFE_MS: &str = "5000";
/// The settings of Sentinel and of a cluster that say when a master has failed.
const DOWN_AFTER: &str = "down-after-milliseconds";
const NODE_TIMEOUT: &str = "cluster-node-timeout";
/// The settings that the findings depend on.
const CONFIG_NAMES: [&str; 7] = [
    "save",
    "appendonly",
    "appendfsync",
    "io-threads",
    "min-replicas-max-lag",
    "repl-diskless-sync-delay",
    NODE_TIMEOUT,
];

/// The replies of one node.
pub struct Exam {
    /// INFO without its headings; empty if it is not permitted.
    pub info: HashMap<String, String>,
    /// The median round trip of PING.
    pub round_trip: Duration,
    /// The offset of the node's clock from this machine's, measured twice.
    pub clock: Option<Clock>,
    /// Commands that the library needs and the node refused, for whatever reason, with the node's message.
    pub refused: Vec<(&'static str, String)>,
    /// The lock types that do not work. None is tried on a node that refuses writes.
    pub failed_trials: Vec<(Feature, Failure)>,
    /// Whether the node announces changes of keys.
    pub tracks: bool,
    /// `None` if neither CONFIG GET nor INFO is permitted.
    pub persistence: Option<Persistence>,
    /// How many masters share the keys; 0 if the server is not in cluster mode.
    pub cluster_size: u32,
    /// The node's URL lists other servers too.
    pub has_other_hosts: bool,
    /// Set if the only node is a cluster whose masters the locks would be spread over, but the user may not ask for them.
    pub hidden_masters: Option<HiddenMasters>,
    /// The default user may do everything once it is enabled; `None` if this cannot be read.
    pub default_user_is_able: Option<bool>,
    /// How long a master that was replaced goes on if it needs replicas for writes, in seconds; `None` if this cannot be read.
    pub replica_lag_s: Option<u64>,
    /// After how many milliseconds Sentinel or the cluster takes the node for failed, with the name of that setting;
    /// `None` if it has no such failover, or the setting cannot be read.
    pub failure_detection: Option<(&'static str, u64)>,
    /// How long a replica that needs all data waits for it, in seconds; `None` if this cannot be read.
    pub sync_delay_s: Option<u64>,
    /// How many replicas must confirm its grants, according to its URL or the options.
    pub min_replicas: u64,
    /// How many replicas have confirmed a write in time, or why it refused `WAIT`; `None` if none has to.
    pub confirmations: Option<Answer<u64>>,
    /// The server uses several threads for its connections.
    pub has_io_threads: bool,
    /// The user of the login; `None`: the default user.
    pub user: Option<String>,
}

/// Whether a cluster that refuses `CLUSTER NODES` has other masters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HiddenMasters {
    /// No other answer shows whether it has.
    Possible,
    /// `CLUSTER INFO` or a redirection shows that it has.
    Proven,
}

/// Which data survives a crash of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Persistence {
    /// None.
    None,
    /// None, or that of the last snapshot: INFO does not tell which.
    AtMostSnapshots,
    /// The data of the last snapshot.
    Snapshots,
    /// All except about the last second: appendonly without `appendfsync always`.
    Nearly,
    /// INFO does not tell whether the last second is lost.
    AtLeastNearly,
    /// Everything that was confirmed.
    All,
}

/// A node's clock compared with this machine's.
pub struct Clock {
    pub offset_us: i64,
    /// How much faster it runs, in parts per million; approximate.
    pub rate_ppm: i64,
    /// The maximum error of the offset.
    pub uncertainty_us: i64,
}

impl Exam {
    pub fn server(&self) -> String {
        let valkey = self.info.get("valkey_version").map(|version| format!("Valkey {version}"));
        let redis = || self.info.get("redis_version").map(|version| format!("Redis {version}"));
        valkey.or_else(redis).unwrap_or_else(|| "unknown server (INFO is not permitted)".to_owned())
    }

    /// `standalone`, `cluster` or `sentinel`.
    pub fn mode(&self) -> &str {
        let of_valkey = self.field("server_mode");
        if of_valkey.is_empty() { self.field("redis_mode") } else { of_valkey }
    }

    /// Whether the node reports cluster mode without being a member, as Envoy does. Clients leave the routing to it.
    pub fn is_cluster_proxy(&self) -> bool {
        self.mode() == "cluster" && self.field("role").is_empty()
    }

    pub fn field(&self, name: &str) -> &str {
        self.info.get(name).map_or("", String::as_str)
    }

    pub fn to_json(&self) -> serde_json::Value {
        json!({ "server": self.server(), "round_trip_us": self.round_trip.as_micros() })
    }
}

/// Describes a server in one line.
pub fn summary(exam: &Answer<Exam>) -> String {
    match exam {
        Ok(exam) => format!("{}, round trip {:.2} ms", exam.server(), exam.round_trip.as_secs_f64() * 1_000.0),
        Err(error) => error.clone(),
    }
}

/// The entry in [`Exam::refused`] for a script that may not read the clock.
pub const TIME_IN_SCRIPTS: &str = "time +eval";
const TIME_SCRIPT: &str = "return redis.call('TIME')";

/// Runs all queries, and leaves no keys behind.
pub fn examine(
    url: &str,
    trial: &Trial,
    server: &Contact,
    sentinel: Option<&Contact>,
    settings: &Settings,
) -> Answer<Exam> {
    let timeouts = trial.clients.holder.timeouts();
    let mut probe = Probe::open(server, timeouts)?;
    let pings = probe.pings(PINGS)?;
    let info = probe.ask::<String>(&["INFO"]).map(|text| parse_info(&text));
    let round_trip = pings[pings.len() / 2];

    let key = trial.unused_key();
    let mut refused = try_commands(&mut probe, &key);
    let node = url::parse(url)?;
    let min_replicas = node.min_replicas.unwrap_or(settings.extra.min_replicas);
    let timeout_ms = if timeouts.is_exact() { timeouts.node_ms.div_ceil(2).min(WAIT_MAX_MS) } else { DEFAULT_WAIT_MS };
    let confirmations =
        (min_replicas > 0).then(|| probe.ask(&["WAIT", &min_replicas.to_string(), &timeout_ms.to_string()]));

    // Otherwise every lock would fail, for a reason that has a finding of its own.
    let accepts_writes = refused.iter().all(|(command, _)| *command != "set");
    let is_confirmed = confirmations.as_ref().is_none_or(|count| matches!(count, Ok(count) if *count >= min_replicas));
    let can_lock = trial.clients.fault.is_none() && accepts_writes && is_confirmed;
    let failed_trials = if can_lock { trial.run(&mut probe, round_trip) } else { Vec::new() };

    // While the clock is measured, the server removes the expired keys of the trial's queue.
    let mut clock = read_clock(&mut probe, &["TIME"]);
    if let Err(message) = &clock {
        refused.insert(0, ("time", message.clone()));
        // Some proxies refuse the command, but pass it on inside a script.
        clock = read_clock(&mut probe, &["EVAL", TIME_SCRIPT, "1", &key]);
    }

    let hello = probe.ask::<Value>(&["HELLO", "3"]);
    let tracks = hello.is_ok() && probe.ask::<Value>(&["CLIENT", "TRACKING", "ON", "OPTIN"]).is_ok();
    let config = read_config(&mut probe);
    let setting = |name: &str| config.get(name).cloned();
    let save = setting("save");
    let appends = setting("appendonly").zip(setting("appendfsync"));
    let persistence =
        save.zip(appends).map(|(save, (appendonly, fsync))| match (appendonly.as_str(), fsync.as_str()) {
            ("yes", "always") => Persistence::All,
            ("yes", _) => Persistence::Nearly,
            _ if save.is_empty() => Persistence::None,
            _ => Persistence::Snapshots,
        });
    let mut info = info.unwrap_or_default();
    // Every cache of ElastiCache Serverless reports `0`, which identifies nothing.
    info.retain(|name, value| name != "run_id" || value.bytes().any(|digit| digit != b'0'));
    let by_info = info.get("aof_enabled").map(|enabled| match enabled.as_str() {
        "0" => Persistence::AtMostSnapshots,
        _ => Persistence::AtLeastNearly,
    });
    let cluster = probe.ask::<String>(&["CLUSTER", "INFO"]).unwrap_or_default();
    let io_threads = setting("io-threads").and_then(|count| count.parse::<u32>().ok());
    let of_cluster = info.get("cluster_enabled").filter(|enabled| *enabled == "1");
    let cluster_size = parse_info(&cluster).get("cluster_size").and_then(|size| size.parse().ok()).unwrap_or(0);
    let is_cluster = of_cluster.is_some() || hello.is_ok_and(|hello| says_cluster_mode(&hello));
    let of_cluster = of_cluster.and_then(|_| Some((NODE_TIMEOUT, setting(NODE_TIMEOUT)?.parse().ok()?)));
    Ok(Exam {
        round_trip,
        clock: clock.ok().flatten(),
        refused,
        failed_trials,
        tracks,
        persistence: persistence.or(by_info),
        cluster_size,
        has_other_hosts: !node.members.is_empty(),
        hidden_masters: hidden_masters(&mut probe, settings, is_cluster, cluster_size),
        default_user_is_able: probe.ask(&["ACL", "GETUSER", "default"]).ok().map(|user| is_able(&user)),
        replica_lag_s: setting("min-replicas-max-lag").and_then(|lag| lag.parse().ok()),
        failure_detection: down_after_ms(sentinel, timeouts).map(|time_ms| (DOWN_AFTER, time_ms)).or(of_cluster),
        sync_delay_s: setting("repl-diskless-sync-delay").and_then(|delay| delay.parse().ok()),
        min_replicas,
        confirmations,
        has_io_threads: io_threads.is_some_and(|count| count > 1)
            || info.get("io_threads_active").is_some_and(|active| active != "0"),
        info,
        user: probe.user().map(str::to_owned),
    })
}

/// Returns those of the server's settings that it reveals, in one round trip.
fn read_config(probe: &mut Probe) -> HashMap<String, String> {
    let queries = CONFIG_NAMES.map(|name| [&b"CONFIG"[..], b"GET", name.as_bytes()]);
    let answers = probe.ask_all::<HashMap<String, String>, 3>(&queries).unwrap_or_default();
    answers.into_iter().flat_map(Result::unwrap_or_default).collect()
}

/// Whether this reply to `HELLO 3` is that of a member of a cluster.
fn says_cluster_mode(hello: &Value) -> bool {
    let is = |value: &Value, text: &str| matches!(value, Value::BulkString(bytes) if bytes == text.as_bytes());
    matches!(hello, Value::Map(pairs) if pairs.iter().any(|(name, value)| is(name, "mode") && is(value, "cluster")))
}

/// A user who may access only certain keys gets no redirections for others, so the server's own word counts too.
fn hidden_masters(
    probe: &mut Probe,
    settings: &Settings,
    is_cluster: bool,
    cluster_size: u32,
) -> Option<HiddenMasters> {
    if settings.servers.len() > 1 || has_hash_tag(&settings.options) {
        return None;
    }
    let hidden = match (masters::redirects(probe, &settings.options.key_prefix), cluster_size) {
        (Some(true), _) | (_, 2..) => HiddenMasters::Proven,
        (None, 0) if is_cluster => HiddenMasters::Possible,
        // It is the only master, so locks need no list of others.
        _ => return None,
    };
    masters::are_refused(probe).then_some(hidden)
}

/// After how many milliseconds the node's Sentinels take it for failed, if they tell.
fn down_after_ms(sentinel: Option<&Contact>, timeouts: Timeouts) -> Option<u64> {
    let master = sentinel?.login.master.as_deref()?;
    let settings =
        Probe::open(sentinel?, timeouts).ok()?.ask::<HashMap<String, String>>(&["SENTINEL", "MASTER", master]);
    settings.ok()?.get(DOWN_AFTER)?.parse().ok()
}

/// Whether a user has all permissions for commands and keys, according to `ACL GETUSER`.
fn is_able(user: &Value) -> bool {
    let text = |value: &Value| match value {
        Value::BulkString(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Value::VerbatimString { text, .. } | Value::SimpleString(text) => text.clone(),
        // The patterns of the keys, before Redis 7.
        Value::Array(parts) | Value::Set(parts) => match &parts[..] {
            [Value::BulkString(only)] => String::from_utf8_lossy(only).into_owned(),
            _ => String::new(),
        },
        _ => String::new(),
    };
    let pairs: Vec<(String, String)> = match user {
        Value::Map(pairs) => pairs.iter().map(|(name, value)| (text(name), text(value))).collect(),
        Value::Array(parts) => parts.chunks_exact(2).map(|pair| (text(&pair[0]), text(&pair[1]))).collect(),
        _ => return false,
    };
    let has = |name: &str, wanted: &[&str]| pairs.iter().any(|pair| pair.0 == name && wanted.contains(&pair.1.trim()));
    has("commands", &["+@all"]) && has("keys", &["~*", "*"])
}

fn parse_info(text: &str) -> HashMap<String, String> {
    let pairs = text.lines().filter_map(|line| line.split_once(':'));
    pairs.map(|(name, value)| (name.to_owned(), value.trim().to_owned())).collect()
}

/// Returns the commands that the server refuses, each as its ACL rule and with the server's message.
///
/// These are the commands about which a trial tells nothing: the library silently does without most of them, and the
/// permissions for the others matter on a replica too, where no lock can be taken.
fn try_commands(probe: &mut Probe, key: &str) -> Vec<(&'static str, String)> {
    let mut refused = Vec::new();
    let needed: [(&'static str, &[&str]); 5] = [
        ("set", &["SET", key, "doctor", "NX", "PX", KEY_LIFE_MS]),
        ("pttl", &["PTTL", key]),
        ("getrange", &["GETRANGE", key, "0", "255"]),
        ("eval +get +del", &["EVAL", "return redis.call('GET', KEYS[1]) and redis.call('DEL', KEYS[1])", "1", key]),
        (TIME_IN_SCRIPTS, &["EVAL", TIME_SCRIPT, "1", key]),
    ];
    for (rule, words) in needed {
        if let Err(message) = probe.ask::<Value>(words) {
            refused.push((rule, message));
            if words[0] == "EVAL" {
                // The failure of a further script would say nothing about its commands.
                break;
            }
        }
    }

    // These may be answered with an error even if they are permitted. No script has this digest, and no client this id.
    let optional: [(&'static str, &[&str]); 5] = [
        // Only the release or extension of a read lock by its token needs this one.
        ("zrange", &["ZRANGE", key, "0", "0"]),
        ("evalsha", &["EVALSHA", &"0".repeat(40), "0"]),
        ("client|info", &["CLIENT", "INFO"]),
        ("client|kill", &["CLIENT", "KILL", "ID", "0"]),
        ("client|caching", &["CLIENT", "CACHING", "YES"]),
    ];
    for (rule, words) in optional {
        if let Err(message) = probe.ask::<Value>(words)
            && is_permission(&message)
        {
            refused.push((rule, message));
        }
    }
    refused
}

/// Whether an error is about a missing permission, also inside a script.
pub fn is_permission(message: &str) -> bool {
    message.contains("NOPERM")
        || message.contains("The user executing the script can't")
        || message.contains("ACL failure")
}

/// Returns `None` if the answers are not those of a server's clock.
fn read_clock(probe: &mut Probe, query: &[&str]) -> Answer<Option<Clock>> {
    let (first, begun) = (offset(probe, query)?, Instant::now());
    std::thread::sleep(RATE_INTERVAL);
    let second = offset(probe, query)?;
    let elapsed_us = i64::try_from(begun.elapsed().as_micros()).unwrap_or(i64::MAX).max(1);
    Ok(first.zip(second).map(|(first, second)| Clock {
        offset_us: second.0,
        rate_ppm: (second.0 - first.0).saturating_mul(1_000_000) / elapsed_us,
        uncertainty_us: first.1.max(second.1),
    }))
}

/// Returns how far the node's clock is ahead, and the maximum error, which is half a round trip.
fn offset(probe: &mut Probe, query: &[&str]) -> Answer<Option<(i64, i64)>> {
    let now_us = || SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_micros());
    let before = now_us();
    let (seconds, micros): (i64, i64) = probe.ask(query)?;
    let after = now_us();
    let middle = i64::try_from((before + after) / 2).unwrap_or(i64::MAX);
    // Envoy answers TIME itself, with the microseconds since 1970 as the second number.
    let is_time = u32::try_from(seconds).is_ok() && (0..1_000_000).contains(&micros);
    Ok(is_time.then(|| {
        (seconds * 1_000_000 + micros - middle, i64::try_from(after.abs_diff(before)).unwrap_or(i64::MAX) / 2)
    }))
}

/// Whether the prefix contains a hash tag.
pub fn has_hash_tag(options: &Options) -> bool {
    slot::tag(&options.key_prefix).is_some()
}
