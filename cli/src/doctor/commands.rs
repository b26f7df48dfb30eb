//! Sends individual commands to find out which of them a server refuses.

use redis::Value;

use crate::probe::Probe;

/// The TTL of the test key. The key outlasts the checks, but expires soon if `redlock doctor` is interrupted.
const KEY_LIFE_MS: &str = "5000";
/// The ACL rule that [`try_commands`] returns for a script that may not read the clock.
pub const TIME_IN_SCRIPTS: &str = "time +eval";
pub const TIME_SCRIPT: &str = "return redis.call('TIME')";

/// Returns the commands that the server refuses, each as its ACL rule and with the server's message.
///
/// Test locks cannot replace this check. The library silently works without most of these commands, and the other
/// commands must also be permitted on replicas, where no lock can be taken.
pub fn try_commands(probe: &mut Probe, key: &str) -> Vec<(&'static str, String)> {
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
                // Skip the remaining scripts. If EVAL itself is refused, their errors would say nothing about the
                // commands that they call.
                break;
            }
        }
    }

    // These commands may fail even if they are permitted, so only permission errors count. The digest matches no
    // script, and the ID matches no client.
    let optional: [(&'static str, &[&str]); 5] = [
        // ZRANGE is needed only to release or extend a read lock by its token.
        ("zrange", &["ZRANGE", key, "0", "0"]),
        ("evalsha", &["EVALSHA", &"0".repeat(40), "0"]),
        ("client|info", &["CLIENT", "INFO"]),
        ("client|kill", &["CLIENT", "KILL", "ID", "0"]),
        ("client|caching", &["CLIENT", "CACHING", "YES"]),
    ];
    let answers = probe.ask_each::<Value>(&optional.map(|(_, words)| words)).unwrap_or_default();
    for ((rule, _), answer) in optional.into_iter().zip(answers) {
        if let Err(message) = answer
            && is_permission_error(&message)
        {
            refused.push((rule, message));
        }
    }
    refused
}

/// Whether an error is about a missing permission, also inside a script.
pub fn is_permission_error(message: &str) -> bool {
    message.contains("NOPERM")
        || message.contains("The user executing the script can't")
        || message.contains("ACL failure")
}
