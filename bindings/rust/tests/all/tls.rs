//! The adapter for `tests/conformance/tls.json`, which describes itself.
#![cfg(any(feature = "ring", feature = "aws-lc-rs"))]

use std::path::Path;
use std::process::Command;

use libredlock::{ClientBuilder, ErrorKind};
use regex_lite::RegexBuilder;
use serde_json::Value;
use support::{Node, TempDir};

use crate::conformance::{fields, list, text};
use crate::{PATIENCE, patient};

const TABLE: &str = include_str!("../../../../tests/conformance/tls.json");

#[test]
fn the_crate_passes_the_shared_tls_setups() {
    let (table, home): (Value, _) = (serde_json::from_str(TABLE).expect("JSON"), TempDir::new());
    let (home, port) = (home.path(), support::spawn::free_port());
    let script = list(&table["script"]).iter().map(text).collect::<Vec<_>>().join("\n");
    let made = Command::new("sh").args(["-ec", &script]).current_dir(home).output().expect("a shell");
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    assert!(list(&table["setups"]).len() >= 50);

    for setup in list(&table["setups"]) {
        let mut arguments = vec!["--tls-port".to_owned(), port.to_string()];
        // The last of two values counts.
        for (name, value) in fields(&table["server_defaults"]).chain(fields(&setup["server"])) {
            let value = if name.ends_with("-file") { home.join(text(value)) } else { text(value).into() };
            arguments.extend([format!("--{name}"), value.display().to_string()]);
        }
        let _node = Node::start(&arguments.iter().map(String::as_str).collect::<Vec<_>>());
        let url = format!("rediss://{}:{port}", setup["host"].as_str().unwrap_or("127.0.0.1"));
        check(setup, with_options(patient().server(&url), &setup["client"], home, false));
        if setup["files_only"] != true {
            check(setup, with_options(patient().server(&url), &setup["client"], home, true));
        }
    }
}

fn with_options(builder: ClientBuilder, options: &Value, home: &Path, is_in_memory: bool) -> ClientBuilder {
    fields(options).fold(builder, |builder, (option, value)| {
        let path = || home.join(text(value));
        let pem = || std::fs::read_to_string(path()).expect("a text file");
        match (&**option, is_in_memory) {
            ("ca", false) => builder.tls_ca_file(path()),
            ("ca", true) => builder.tls_ca_pem(pem()),
            ("cert", false) => builder.tls_cert_file(path()),
            ("cert", true) => builder.tls_cert_pem(pem()),
            ("key", false) => builder.tls_key_file(path()),
            ("key", true) => builder.tls_key_pem(pem()),
            ("insecure", _) => builder.tls_insecure(value == true),
            (other, _) => panic!("unknown option {other}"),
        }
    })
}

fn check(setup: &Value, builder: ClientBuilder) {
    // The table describes rustls with ring. Unlike ring, aws-lc implements P-521.
    let differs = setup["differs"]["rustls"].as_str().filter(|why| cfg!(feature = "ring") || !why.contains("P-521"));
    let (name, expected) = (text(&setup["name"]), differs.unwrap_or(text(&setup["expect"])));
    match builder.build().and_then(|locks| locks.lock("a").wait(PATIENCE).blocking_run(|_| ())) {
        Ok(()) => assert_eq!("locked", expected, "{name}"),
        Err(error) => {
            let pattern = RegexBuilder::new(expected).case_insensitive(true).build().expect("a regular expression");
            let is_expected = expected != "locked" && pattern.is_match(&error.to_string());
            assert!(is_expected && error.kind() == ErrorKind::Config, "{name}: expected {expected:?}, got {error:?}");
        }
    }
}
