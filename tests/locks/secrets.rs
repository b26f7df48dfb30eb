//! Passwords appear in no message and in no Debug output, whatever the servers answer.

use crate::locking::*;
use redlock::engine::{Error, LockRequest, Options, Redlock};
use support::{Cluster, Peer, TempDir};

const PASSWORD: &str = "s3cr3t-Passw0rd";
const USER: &str = "us3r-name";

#[track_caller]
fn assert_discreet(text: &str) {
    assert!(!text.contains(PASSWORD), "{text}");
    assert!(!text.contains("s3cr3t"), "{text}");
}

#[track_caller]
fn assert_error_is_discreet(error: &Error) {
    assert_discreet(&error.to_string());
    assert_discreet(&format!("{error:?} {error:#?}"));
    for node in &error.nodes {
        assert_discreet(&node.url);
        assert_discreet(&format!("{node:?}"));
    }
}

/// Collects everything that can be printed about a handle.
#[track_caller]
fn assert_handle_is_discreet(handle: &Redlock, node_count: usize) {
    assert_discreet(&format!("{handle:?} {handle:#?}"));
    for node in 0..node_count {
        assert_discreet(handle.node_url(node).expect("a node"));
    }
    match handle.lock(&LockRequest { report_remaining: true, ..request("secret", 0) }) {
        Ok(lease) => {
            assert_discreet(&format!("{lease:?}"));
            assert_discreet(&format!("{:?}", handle.inspect(b"secret")));
            lease.unlock().expect("ours");
        }
        Err(error) => assert_error_is_discreet(&error),
    }
    if let Err(error) = handle.wait_ready(100, None) {
        assert_error_is_discreet(&error);
    }
    if let Err(error) = handle.inspect(b"secret") {
        assert_error_is_discreet(&error);
    }
}

fn with_login(url: &str) -> String {
    url.replace("redis://", &format!("redis://{USER}:{PASSWORD}@"))
}

#[test]
fn wrong_and_right_passwords_are_not_shown() {
    let cluster = Cluster::start(3);
    let urls: Vec<String> = cluster.urls().iter().map(|url| with_login(url)).collect();
    assert_handle_is_discreet(&Redlock::new(&urls, &options()).expect("valid URLs"), 3);
    for node in cluster.iter() {
        assert_eq!(node.cli(&["ACL", "SETUSER", USER, "on", &format!(">{PASSWORD}"), "~*", "&*", "+@all"]), "OK");
    }
    let handle = connect_with(&urls, &options());
    lock(&handle, "secret").unlock().expect("ours");
    assert_handle_is_discreet(&handle, 3);
    for node in cluster.iter() {
        assert_eq!(node.cli(&["ACL", "SETUSER", USER, "-set"]), "OK");
    }
    assert_handle_is_discreet(&handle, 3);

    let in_options = Options { username: Some(USER.into()), password: Some(PASSWORD.into()), ..options() };
    assert_discreet(&format!("{in_options:?} {in_options:#?}"));
    assert_handle_is_discreet(&Redlock::new(&cluster.urls(), &in_options).expect("valid options"), 3);
}

#[test]
fn servers_that_do_not_know_hello_or_auth_get_nothing_repeated() {
    for renamed in [&["hello"][..], &["auth"], &["hello", "auth"]] {
        let directory = TempDir::new();
        let mut configuration = String::new();
        renamed.iter().for_each(|command| configuration.push_str(&format!("rename-command {command} \"\"\n")));
        let path = directory.path().join("renamed.conf");
        std::fs::write(&path, configuration).expect("a writable directory");
        let path = path.to_string_lossy();
        let cluster = Cluster::start_with(2, &["--include", &path]);
        let urls: Vec<String> = cluster.urls().iter().map(|url| with_login(url)).collect();
        let handle = Redlock::new(&urls, &options()).expect("valid URLs");
        let error = handle.lock(&request("secret", 0)).expect_err("nobody knows this user");
        assert_error_is_discreet(&error);
        assert_handle_is_discreet(&handle, 2);
        // Without credentials, HELLO is not needed.
        if renamed == ["hello"] {
            lock(&connect(&cluster), "secret").unlock().expect("ours");
        }
    }
}

#[test]
fn a_peer_that_repeats_what_it_is_told_is_not_quoted() {
    let echo = format!("-ERR unknown command 'HELLO', with args beginning with: '3' 'AUTH' '{USER}' '{PASSWORD}'\r\n");
    let answers = [
        echo.clone(),
        echo.repeat(3),
        format!("-{PASSWORD} {PASSWORD}\r\n"),
        format!("+{PASSWORD}\r\n"),
        format!("${}\r\n{PASSWORD}\r\n", PASSWORD.len()),
        format!("{PASSWORD}\r\n"),
        format!(":{PASSWORD}\r\n"),
        format!("!{}\r\n{PASSWORD}\r\n", PASSWORD.len()),
    ];
    let peers: Vec<Peer> = answers.iter().map(|answer| Peer::malformed(answer.clone().into_bytes())).collect();
    let urls: Vec<String> = peers.iter().map(|peer| with_login(&peer.url())).collect();
    let options = Options { connect_timeout_ms: 500, ..options() };
    let handle = Redlock::new(&urls, &options).expect("valid URLs");
    for _ in 0..3 {
        let error = handle.lock(&request("secret", 0)).expect_err("no server");
        assert_error_is_discreet(&error);
    }
    assert_handle_is_discreet(&handle, urls.len());
}

#[test]
fn a_password_in_place_of_its_file_is_not_shown() {
    let cluster = Cluster::start(1);
    let options = Options { password_file: Some(PASSWORD.into()), ..options() };
    assert_error_is_discreet(&Redlock::new(&cluster.urls(), &options).expect_err("no such file"));
}

#[test]
fn urls_that_are_refused_are_not_repeated() {
    let mistakes = [
        format!("redis://{USER}:{PASSWORD}@"),
        format!("redis://{USER}:{PASSWORD}@host:port"),
        format!("redis://{USER}:{PASSWORD}@host:1/x"),
        format!("redis://{USER}:{PASSWORD}#@host:1"),
        format!("redis://{USER}:{PASSWORD}@host:1#insecure"),
        format!("redis://{USER}:{PASSWORD}@ho st:1"),
        format!("redis://{USER}:{PASSWORD}"),
        format!("http://{USER}:{PASSWORD}@host:1"),
        format!("{USER}:{PASSWORD}@host:1"),
        format!("unix://{USER}:{PASSWORD}@path"),
        format!("unix:///path?pass={PASSWORD}&db=x"),
        format!("redis://host:1?password={PASSWORD}&{PASSWORD}"),
        format!("rediss://host:1?password={PASSWORD}&ssl_cert_reqs={PASSWORD}"),
        format!("redis+sentinel://host:1/?sentinel_password={PASSWORD}"),
    ];
    for mistake in &mistakes {
        if let Err(error) = Redlock::new(&[mistake], &options()) {
            assert_error_is_discreet(&error);
        } else {
            panic!("{mistake} is accepted");
        }
    }
    let url = format!("redis://{USER}:{PASSWORD}@127.0.0.1:1");
    assert_error_is_discreet(&Redlock::new(&[&url, &url], &options()).expect_err("twice"));
}

#[test]
fn a_password_that_has_become_part_of_a_path_is_not_shown() {
    let refuse = |url: &str, options: &Options| {
        let error = Redlock::new(&[url], options).expect_err("no such file");
        assert_error_is_discreet(&error);
        let has_stray_sign = url.contains(&format!("={PASSWORD}"));
        let hint = if has_stray_sign { "separated by '&'" } else { "_file is not the path of a file" };
        assert!(error.message.contains(hint), "{error}");
    };

    for mistake in ["?password=", "?pass=", ";password=", "?sentinelPassword=", "%3Fpassword%3D"] {
        for start in [
            "rediss://127.0.0.1?ssl_ca_certs=ca.pem",
            "rediss://127.0.0.1?ssl_keyfile=tls.key&ssl_certfile=tls.crt",
            "rediss://127.0.0.1?ssl_certfile=tls.crt&ssl_keyfile=tls.key",
            "redis+sentinel://127.0.0.1/main?sentinel_ssl=true&sentinel_ssl_ca_certs=ca.pem",
        ] {
            refuse(&format!("{start}{mistake}{PASSWORD}"), &options());
        }
    }

    let tls_ca_file = Some(format!("ca.pem?password={PASSWORD}").into());
    refuse("rediss://127.0.0.1", &Options { tls_ca_file, ..options() });
}
