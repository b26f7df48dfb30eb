//! What a node refuses: the connection, commands that the user may not call, and commands that fail nevertheless.

use redlock::engine::{Options, RestartGuard};
use redlock::redis::reasons;
use redlock::redis::url::SEVERAL;

use super::commands::{TIME_IN_SCRIPTS, is_permission_error};
use super::cure::{Cure, quote};
use super::exam::Exam;
use super::finding::{Finding, Severity};
use crate::probe::code;

/// Envoy's errors if a server behind it is down, and if it has no server for a command.
const UPSTREAM_FAILURE: &str = "upstream failure";
const NO_UPSTREAM_HOST: &str = "no upstream host";

/// The cure for a connection error that contains one of the words. The first matching entry counts.
const CURES: [(&[&str], &str); 22] = [
    (
        &["Envoy does not keep a client in a database"],
        "stop all clients, wait until their locks and minimum hold times have expired, restart Envoy, and start them with \
         database 0; if they use fencing tokens, first read about Envoy in docs/proxies.md",
    ),
    (
        &["sentinel_password"],
        "put the Sentinels' login into the URL of every client: ?sentinel_password=… or ?sentinel_username=…&sentinel_password=…",
    ),
    (&["NOAUTH"], "set REDLOCK_PASSWORD, or the option password or password_file (--password-file)"),
    (
        &["login failed", "authentication failed", "WRONGPASS"],
        "check the user and the password: `ACL GETUSER` shows the user on the node, and clients take the password from \
         the URL, REDLOCK_PASSWORD, or the option password or password_file (--password-file)",
    ),
    (
        &["DENIED", "protected mode"],
        "set a password on the node, or `protected-mode no` if only trusted hosts can reach it",
    ),
    (&["to run the 'cluster"], "give the user +cluster|nodes and +asking on every member of the cluster"),
    (&["NOPERM"], "give the user that permission on the node; docs/permissions.md lists all that clients need"),
    (
        &["no master with this name"],
        "correct the master's name in the URL of every client: `redis-cli -p PORT SENTINEL MASTERS` shows the names",
    ),
    (&["unknown command 'SENTINEL", "unknown command `SENTINEL"], "list the Sentinels in the URL, not the servers"),
    (
        &["DB index is out of range", "SELECT is not allowed"],
        "correct the database in the URL of every client: `CONFIG GET databases` shows their number, and a cluster may \
         have only database 0",
    ),
    (&[SEVERAL], "give each independent server a URL of its own; only the members of a cluster share one"),
    (&[UPSTREAM_FAILURE], "start the servers behind the proxy, including those of Envoy's catch-all route"),
    (
        &[NO_UPSTREAM_HOST],
        "set the option key_prefix (--prefix) to a prefix for which Envoy has a route with endpoints, and use database 0",
    ),
    (&["LOADING"], "wait until the server has read its data"),
    (&["tls_ca_file"], "name the CA's certificate in the option tls_ca_file (`--tls-ca FILE`)"),
    (
        &["tls_cert_file", "client certificate"],
        "set the options tls_cert_file and tls_key_file (`--tls-cert FILE --tls-key FILE`)",
    ),
    (
        &["expired: renew"],
        "renew the certificate on the server, then restart it or repeat `CONFIG SET tls-cert-file FILE`",
    ),
    (&["compare the clocks"], "set the clock of this machine and that of the server: `chronyc tracking`"),
    (
        &["certificate"],
        "give the server a certificate for the name in the URL, signed by a CA in tls_ca_file (--tls-ca)",
    ),
    (&["rediss://", "rediss+sentinel://", "is not a Redis server"], "correct the URL in the list of every client"),
    (
        &["no connection within"],
        "open the port to this machine, or raise the option connect_timeout (--connect-timeout): `redis-cli -u URL PING`",
    ),
    (&["cannot resolve"], "correct the name in the URL, or the name server: `getent hosts NAME`"),
];

/// The checks whose errors say why a server that answers is unfit for locks.
const UNFIT: [&str; 4] = ["replica", "cluster", "refusal", "permission"];

pub fn describe_unreachable(node: usize, error: &str) -> Finding {
    let cure = cure_for(error).unwrap_or("start the server, or open its port to this machine: `redis-cli -u URL PING`");
    Finding::new(Severity::Error, "unreachable", vec![node], error).with_cure(cure)
}

/// Reports that the library cannot connect to a server that has answered the doctor, unless one of the findings
/// `about_server` already says why.
pub fn check_connection(node: usize, exam: &Exam, about_server: &[Finding]) -> Option<Finding> {
    let error = exam.connection_error.as_ref()?;
    if about_server.iter().any(|finding| finding.severity == Severity::Error && UNFIT.contains(&finding.check)) {
        return None;
    }

    let message = format!("answers, but clients cannot connect: {error}");
    let cure =
        cure_for(error).unwrap_or("run redlock doctor again; if this stays, see the log of the server or its proxy");
    Some(Finding::new(Severity::Error, "unreachable", vec![node], message).with_cure(cure))
}

fn cure_for(error: &str) -> Option<&'static str> {
    if reasons::quotes_connection_limit(error) {
        return Some("raise the server's maxclients, or close connections: CLIENT LIST shows who has them");
    }
    CURES.iter().find(|(words, _)| words.iter().any(|word| error.contains(word))).map(|(_, cure)| *cure)
}

pub fn check_permissions(node: usize, exam: &Exam, options: &Options) -> Vec<Finding> {
    let mut found = Vec::from_iter(check_key_permissions(node, exam, options));
    found.extend(check_command_permissions(node, exam, options));
    found.extend(check_info(node, exam));
    found.extend(check_tracking(node, exam));
    found
}

fn check_key_permissions(node: usize, exam: &Exam, options: &Options) -> Option<Finding> {
    if !exam.refused.iter().any(|(_, message)| is_permission_error(message) && is_about_keys(message)) {
        return None;
    }

    if options.key_prefix.is_empty() {
        let message = "permits only certain key names, so that the other permissions could not be checked";
        let cure = "pass your clients' key_prefix as --prefix; it must be one that the user may access: `ACL GETUSER` on the node shows them";
        return Some(Finding::new(Severity::Warning, "key-permission", vec![node], message).with_cure(cure));
    }

    let message = format!("does not permit keys that begin with {}", String::from_utf8_lossy(&options.key_prefix));
    let cure = key_permission_cure(exam, options);
    Some(Finding::new(Severity::Error, "key-permission", vec![node], message).with_cure(cure))
}

/// Returns one finding for each severity, whose cure permits all refused commands of that severity.
fn check_command_permissions(node: usize, exam: &Exam, options: &Options) -> Vec<Finding> {
    let user = exam.acl_user();
    let severity_of = |permission| match permission {
        "set" | "eval +get +del" => Severity::Error,
        "client|info" | "client|kill" => Severity::Warning,
        "time" if options.restart_guard == RestartGuard::Strict => Severity::Error,
        _ => Severity::Note,
    };

    let mut found = Vec::new();
    for (severity, need) in [
        (Severity::Error, "locks need"),
        (Severity::Warning, "the removal of abandoned connections needs"),
        (Severity::Note, "fencing tokens, other lock types or the queue of waiters need"),
    ] {
        let refused = exam.refused.iter().filter(|(permission, message)| {
            is_permission_error(message) && !is_about_keys(message) && severity_of(permission) == severity
        });
        let mut commands: Vec<&str> = Vec::new();
        for command in refused.flat_map(|(permission, _)| permission.split(" +")) {
            if !commands.contains(&command) {
                commands.push(command);
            }
        }

        if !commands.is_empty() {
            let message = format!("does not permit {user} all commands that {need} (NOPERM)");
            let cure = Cure::permit(exam, &format!("+{}", commands.join(" +")));
            found.push(Finding::new(severity, "permission", vec![node], message).with_cure(cure));
        }
    }
    found
}

fn check_info(node: usize, exam: &Exam) -> Option<Finding> {
    if exam.info.is_empty() {
        let (verb, cure) = if exam.unsupported.contains(&"info") {
            ("support", "if it is a proxy, also run redlock doctor on each server behind it".into())
        } else {
            ("permit", Cure::permit(exam, "+info"))
        };
        let message = format!(
            "does not {verb} INFO: restarts, replicas, lost data and servers listed twice cannot be detected, and the \
             eviction policy was not checked"
        );
        return Some(Finding::new(Severity::Warning, "hidden-info", vec![node], message).with_cure(cure));
    }

    if exam.info_field("run_id").is_empty() {
        let message = "has no run_id in INFO: its restarts cannot be detected";
        let cure = "connect to the server itself if a proxy hides it; or use one that has it";
        return Some(Finding::new(Severity::Warning, "no-run-id", vec![node], message).with_cure(cure));
    }
    None
}

pub fn check_tracking(node: usize, exam: &Exam) -> Option<Finding> {
    if exam.has_tracking {
        return None;
    }

    let message = "does not notify clients when a key changes (CLIENT TRACKING): waiters have to poll";
    let cure = if exam.unsupported.contains(&"client|tracking") {
        "if waiters must react faster, connect directly to Valkey, or to Redis 6 or later".into()
    } else {
        Cure::permit(exam, "+client|tracking +client|caching")
    };
    Some(Finding::new(Severity::Note, "tracking", vec![node], message).with_cure(cure))
}

/// Whether a missing permission is that for a key, and not for a command.
pub fn is_about_keys(message: &str) -> bool {
    // Up to Redis 7.0: "access one of the keys used as arguments", and in scripts "at least one of the keys mentioned".
    ["access a key", "one of the keys", "access to the key"].iter().any(|words| message.contains(words))
}

/// Returns the cure that permits all keys of the client's locks.
pub fn key_permission_cure(exam: &Exam, options: &Options) -> Cure {
    // The only pattern for all lock names would also permit every key of the application.
    if options.key_prefix.is_empty() {
        return "give the user two key patterns for each group of lock names, such as ~orders/* and ~{orders/*: see \
                docs/permissions.md"
            .into();
    }

    let mut pattern = Vec::new();
    for &byte in &options.key_prefix {
        match byte {
            b'*' | b'?' | b'[' | b']' | b'\\' => pattern.extend([b'\\', byte]),
            // The server accepts neither NUL nor white space in a pattern. It accepts quotes, but would not start
            // again after it has written them to its configuration file.
            0 | b'\t'..=b'\r' | b' ' | b'"' | b'\'' => pattern.push(b'?'),
            _ => pattern.push(byte),
        }
    }

    let rules = [&b"~"[..], b"~{"].map(|start| quote(&[start, &pattern, b"*"].concat()));
    Cure::permit(exam, &rules.join(" "))
}

/// Commands that fail although the user may call them.
pub fn check_refusals(node: usize, exam: &Exam, options: &Options) -> Vec<Finding> {
    // Skip missing permissions and the errors of a replica, which other checks report. Also skip redirections, which
    // only mean that the test key belongs to another master, and a proxy's errors if the library's own says more.
    let is_explained = |message: &str| {
        is_permission_error(message)
            || is_about_upstream(message) && exam.connection_error.is_some()
            || matches!(code(message), "MOVED" | "ASK" | "TRYAGAIN")
            || matches!(exam.info_field("role"), "slave" | "replica")
    };

    let mut found: Vec<Finding> = Vec::new();
    for (command, message) in exam.refused.iter().filter(|(_, message)| !is_explained(message)) {
        // Only the strict restart guard needs TIME outside a script.
        if *command == "time" && options.restart_guard != RestartGuard::Strict {
            continue;
        }

        let cure = refusal_cure(exam, command, message);
        let name = match *command {
            TIME_IN_SCRIPTS => "TIME in scripts".to_owned(),
            _ => command.split_whitespace().next().unwrap_or_default().to_uppercase(),
        };
        let finding =
            Finding::new(Severity::Error, "refusal", vec![node], format!("refuses {name}: {message}")).with_cure(cure);
        if !found.iter().any(|other| other.message == finding.message) {
            found.push(finding);
        }
    }
    found
}

fn is_about_upstream(message: &str) -> bool {
    [UPSTREAM_FAILURE, NO_UPSTREAM_HOST].contains(&message)
}

fn refusal_cure(exam: &Exam, command: &str, message: &str) -> &'static str {
    if let Some(cure) = cure_for(message).filter(|_| is_about_upstream(message)) {
        return cure;
    }

    match code(message) {
        "OOM" => "raise its maxmemory above what it uses, or delete keys: `redis-cli --bigkeys` finds large ones",
        "MISCONF" => "free some disk space, or fix the error in its log; then check with BGSAVE that it can save",
        "NOREPLICAS" => "start its replicas; only if it is meant to have none, set min-replicas-to-write to 0",
        "BUSY" => "wait for the script that blocks the server, or end it with `SCRIPT KILL`",
        "LOADING" => "wait until the server has read its data",
        "CLUSTERDOWN" if exam.has_other_hosts => {
            "remove it from the URL if it has left the cluster; `redis-cli --cluster check HOST:PORT` on another member \
             shows which slots are not served"
        }
        "CLUSTERDOWN" => {
            "only if it is meant to be the only master, send it `CLUSTER ADDSLOTSRANGE 0 16383`; otherwise `redis-cli --cluster \
             check HOST:PORT` shows which slots are not served"
        }
        "READONLY" => "use the master's URL",
        _ if command == TIME_IN_SCRIPTS => {
            "use another server if you need fencing tokens, minimum hold times, read locks or scheduled jobs"
        }
        _ => "permit the command in the server's configuration, or use another server",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cure_fits_the_reason_why_a_node_cannot_be_reached() {
        for (error, cure) in [
            ("TLS: the server's certificate has expired: renew it", "renew the certificate"),
            ("TLS: the server's certificate is for a.example, not for b.example", "for the name in the URL"),
            ("TLS: the server's certificate is not signed by a trusted CA: set tls_ca_file to it", "--tls-ca FILE"),
            ("TLS: the server's certificate is not valid yet: compare the clocks", "clock"),
            ("the port speaks TLS: use rediss:// instead of redis://", "correct the URL"),
            ("login failed: WRONGPASS", "check the user"),
            ("NOAUTH Authentication required: set a password", "REDLOCK_PASSWORD"),
            ("cannot resolve host: name or service not known (db1)", "getent"),
            ("ERR SELECT is not allowed in cluster mode", "correct the database"),
            ("NOPERM needs +select: User app has no permissions to run the 'select' command", "that permission"),
            ("10.0.0.1:6379: ERR max number of clients reached", "maxclients"),
            ("Envoy does not keep a client in a database other than 0", "start them with database 0"),
            ("connection refused", "start the server"),
        ] {
            let found = describe_unreachable(0, error).cure.expect("a cure").to_string();
            assert!(found.contains(cure), "{error}: {found}");
        }
    }
}
