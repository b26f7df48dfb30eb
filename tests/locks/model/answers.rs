//! What a server answers in the states that the fleet simulator puts its servers in.
//!
//! This file is compiled twice. `mod.rs` checks it against real servers, and `tests/engine/fleets/model.rs` against the
//! simulated ones.

/// Sends one command to the server, and returns its reply as text.
pub trait Ask: Fn(&[&str]) -> String {}

impl<F: Fn(&[&str]) -> String> Ask for F {}

const ALL: &[&str] = &["LOADING", "CLUSTERDOWN", "NOREPLICAS", "MISCONF", "OOM"];
const ALL_BUT_OOM: &[&str] = &["LOADING", "CLUSTERDOWN", "NOREPLICAS", "MISCONF"];

/// Commands, each with the codes of the refusals that apply to it. The key `held` exists.
const REFUSED: &[(&[&str], &[&str])] = &[
    (&["SET", "free", "token", "NX", "PX", "9000"], ALL),
    (&["SET", "held", "token", "NX", "PX", "9000"], ALL),
    (&["SET", "free", "token", "NX", "PX", "0"], ALL),
    (&["EVAL", "return redis.call('SET', KEYS[1], 'token')", "1", "held"], ALL),
    (&["EVAL", "return redis.call('PEXPIRE', KEYS[1], 9000)", "1", "held"], ALL_BUT_OOM),
    (&["EVAL", "redis.call('DEL', KEYS[1]) return redis.call('SET', KEYS[1], 'token')", "1", "held"], ALL_BUT_OOM),
    (&["DEL", "free"], ALL_BUT_OOM),
    (&["EVAL", "return redis.call('GET', KEYS[1])", "1", "held"], &["LOADING", "CLUSTERDOWN"]),
    (&["GET", "held"], &["LOADING", "CLUSTERDOWN"]),
    (&["PING"], &["LOADING", "MISCONF"]),
    (&["TIME"], &[]),
    (&["INFO", "replication"], &[]),
];

/// The server refuses writes with this code.
pub fn check_refusal(code: &str, ask: impl Ask) {
    for (command, codes) in REFUSED {
        let reply = ask(command);
        assert_eq!(reply.contains(code), codes.contains(&code), "{code}: {command:?} got {reply}");
    }
    assert_eq!(ask(&["INFO", "replication"]).contains("min_slaves_good_slaves:0"), code == "NOREPLICAS");
}

/// The server accepts writes, but no expiry of zero.
pub fn check_open(ask: impl Ask) {
    assert!(ask(&["SET", "free", "token", "NX", "PX", "0"]).contains("ERR invalid expire time"));
    assert!(ask(&["SET", "held", "token"]).contains("OK"));
}

/// The server has no user `app`, and goes on serving its default user.
pub fn check_unknown_user(ask: impl Ask) {
    assert!(ask(&["HELLO", "3", "AUTH", "app", "secret"]).contains("WRONGPASS"));
    assert!(ask(&["SET", "held", "token"]).contains("OK"));
}

/// The master's only replica waits for a copy of the data.
pub fn check_copying(ask: impl Ask) {
    let info = ask(&["INFO", "replication"]);
    assert_eq!(field(&info, "connected_slaves"), "1");
    assert!(field(&info, "slave0").contains(",state=wait_bgsave,offset=0,lag=0"), "{info}");
}

/// The master's only replica has reconnected, and its old connection has been silent for at least two seconds.
pub fn check_dead_link(ask: impl Ask) {
    let info = ask(&["INFO", "replication"]);
    let [dead, live] = ["slave0", "slave1"].map(|name| field(&info, name).split_once(",offset=").expect("an offset").0);
    assert_eq!(dead, live);
    assert!(dead.ends_with(",state=online") && lag_s(field(&info, "slave0")) >= 2, "{info}");
}

/// The master's only replica has been promoted, and the master lives on.
pub fn check_replaced(ask_old: impl Ask, ask_new: impl Ask) {
    let (old, new) = (ask_old(&["INFO", "replication"]), ask_new(&["INFO", "replication"]));
    assert_eq!(["role", "connected_slaves", "repl_backlog_active"].map(|name| field(&old, name)), ["master", "0", "1"]);
    assert_eq!(field(&new, "master_replid2"), field(&old, "master_replid"));
    check_open(ask_old);
}

/// A master that had a replica has started from a snapshot. It has a former history, which it has never received.
pub fn check_snapshot(ask: impl Ask) {
    let info = ask(&["INFO", "replication"]);
    assert!(field(&info, "master_replid2").bytes().any(|digit| digit != b'0'), "{info}");
    assert_eq!(field(&info, "second_repl_offset"), field(&info, "repl_backlog_first_byte_offset"));
    assert_eq!(field(&ask(&["INFO", "stats", "commandstats"]), "total_net_repl_input_bytes"), "0");
}

/// For how many seconds the replica in this line of `INFO` has acknowledged nothing.
pub fn lag_s(line: &str) -> u64 {
    line.split(',').find_map(|part| part.strip_prefix("lag=")?.parse().ok()).expect("a lag")
}

fn field<'a>(info: &'a str, name: &str) -> &'a str {
    let value = info.lines().find_map(|line| line.trim_end().strip_prefix(name)?.strip_prefix(':'));
    value.unwrap_or_else(|| panic!("{name} is missing in {info}"))
}
