//! Finds the single commands that a server refuses.

use redis::Value;

use crate::probe::Probe;

/// Long enough for the examination, and short enough to expire if it is interrupted.
const KEY_LIFE_MS: &str = "5000";
/// The ACL rule that [`try_commands`] returns for a script that may not read the clock.
pub const TIME_IN_SCRIPTS: &str = "time +eval";
pub const TIME_SCRIPT: &str = "return redis.call('TIME')";

/// Returns the commands that the server refuses, each as its ACL rule and with the server's message.
///
/// These are the commands about which a trial tells nothing: the library silently does without most of them, and the
/// permissions for the others matter on a replica too, where no lock can be taken.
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
