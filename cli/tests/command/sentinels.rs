//! What the command says about Sentinels and their URLs.

use crate::{bare, code, stderr, stdout};
use support::Node;
use support::sentinel::Sentinel;

/// Returns all that the command prints for this URL, which it must refuse.
#[track_caller]
fn refusal(url: &str, line: &str) -> String {
    let output = bare(&[]).env("REDLOCK_SERVERS", url).args(line.split(' ')).output().unwrap();
    assert_eq!(code(&output), 78, "{output:?}");
    stdout(&output) + &stderr(&output)
}

#[test]
fn the_advice_for_a_refused_login_can_be_followed_and_shows_no_password() {
    let master = Node::start(&[]);
    let sentinel = Sentinel::start(&master, "requirepass k#Zebra");
    let host = format!("127.0.0.1:{}", sentinel.port());

    for (rest, advice) in [
        (format!(":k%23Zebra@{host}/main"), "add the parameter sentinel_password"),
        (format!("{host}/main?sentinel_password=Zebra"), "check sentinel_username and sentinel_password"),
        (format!("{host}/main?sentinel_username=Zebra"), "sentinel_password in the URL)"),
        (format!("{host}/main?sentinel_password=k#Zebra"), "%23"),
        (format!("{host}?sentinel_password=k#Zebra"), "check sentinel_username and sentinel_password"),
        (format!("{host}/main?sentinel_password=k@Zebra"), "%40"),
        (format!("Zebra@{host}/main?sentinel_password=k%23Zebra"), "as in ':password@host'"),
    ] {
        for line in ["doctor", "run -n job true"] {
            let said = refusal(&format!("redis+sentinel://{rest}"), line);
            assert!(said.contains(advice) && !said.contains("Zebra"), "{rest}: {said}");
            assert!(!advice.contains("sentinel_") || !said.contains("REDLOCK_PASSWORD"), "{rest}: {said}");
        }
    }

    let url = format!("redis+sentinel://{host}/main?sentinel_password=k%23Zebra");
    assert_eq!(code(&bare(&["-S", &url, "run", "job", "true"]).output().unwrap()), 0);
}
