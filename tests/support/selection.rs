//! Decides how much a run tests, and says what it leaves out.

use std::collections::BTreeSet;
use std::env;
use std::io::{self, Write as _};
use std::sync::{Mutex, PoisonError};

/// False here, and true in the model that replaces this crate for the tests in virtual time.
pub const IS_TIME_VIRTUAL: bool = false;

/// Whether `THOROUGH=1` asks for more repetitions.
pub fn is_thorough() -> bool {
    env::var_os("THOROUGH").is_some_and(|value| !value.is_empty())
}

/// Whether a program is not installed. If so, it is reported as [`missing`], and the test should return.
#[must_use]
pub fn lacks(program: &str) -> bool {
    let path = env::var_os("PATH").unwrap_or_default();
    let is_installed = env::split_paths(&path).any(|folder| folder.join(program).is_file());
    if !is_installed {
        missing(program);
    }
    !is_installed
}

/// Reports that a test needs something that could be installed. With `CI=true`, the test fails.
pub fn missing(what: &str) {
    assert!(!env::var("CI").is_ok_and(|value| value == "true"), "missing: {what}");
    report_once(format!("\nmissing: {what}, so some tests check nothing\n"));
}

/// Reports tests that do not apply to this user or server.
pub fn skipped(what: &str) {
    report_once(format!("\nskipped: {what}\n"));
}

fn report_once(text: String) {
    static REPORTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    if REPORTED.lock().unwrap_or_else(PoisonError::into_inner).insert(text.clone()) {
        // The harness hides what `eprint!` writes in a test that passes.
        let _ = io::stderr().write_all(text.as_bytes());
    }
}
