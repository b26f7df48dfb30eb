//! The causes that the C API reports for a failed node, on which the compatibility layers retry a call.
//!
//! The packages of 0.16.0 and older search a node's text for the words below instead. They load whichever library is
//! installed, so the texts must keep these words.

use std::ffi::{CStr, CString};
use std::ptr::{null, null_mut};

use redlock::ffi::*;
use support::{Node, Peer};

/// Returns the causes and the text of the only node in the error of a call.
fn failure_at(url: &str) -> (i32, String) {
    let url = CString::new(url).expect("no NUL");
    let mut rl = null_mut();
    let mut error = null_mut();
    // SAFETY: the strings and the outputs are live, and each object is freed after its last use.
    unsafe {
        assert_eq!(redlock_new([url.as_ptr()].as_ptr(), 1, null(), &raw mut rl, null_mut()), REDLOCK_OK);
        assert_ne!(redlock_extend_token(rl, c"job".as_ptr(), c"token".as_ptr(), 1_000, &raw mut error), REDLOCK_OK);
        assert_eq!(redlock_error_node_causes(error, 1), 0, "there is no such node");

        let causes = redlock_error_node_causes(error, 0);
        let text = CStr::from_ptr(redlock_error_node_text(error, 0)).to_string_lossy().into_owned();
        redlock_error_free(error);
        redlock_free(rl);
        (causes, text)
    }
}

#[track_caller]
fn assert_cause(url: &str, expected: i32, words: &str) {
    let (causes, text) = failure_at(url);
    assert!(causes == expected && text.contains(words), "{causes}: {text}");
}

#[test]
fn a_temporary_refusal_has_its_cause_and_keeps_the_word_that_installed_packages_search_for() {
    for (code, cause) in [
        ("LOADING", REDLOCK_CAUSE_LOADING),
        ("CLUSTERDOWN", REDLOCK_CAUSE_CLUSTER),
        ("TRYAGAIN", REDLOCK_CAUSE_CLUSTER),
        ("BUSY", 0),
    ] {
        let server = Peer::malformed(format!("-{code} not now\r\n").into_bytes());
        assert_cause(&server.url(), cause, code);
    }

    let without_slots = Node::start(&["--cluster-enabled", "yes"]);
    assert_cause(&without_slots.url(), REDLOCK_CAUSE_CLUSTER, "CLUSTERDOWN");
}

#[test]
fn a_connect_timeout_has_its_cause_and_keeps_the_words_that_installed_packages_search_for() {
    let silent = Peer::silent();
    assert_cause(&silent.url(), REDLOCK_CAUSE_CONNECTION_TIMEOUT, "(see connect_timeout)");

    let refusing = Peer::refusing();
    assert_cause(&refusing.url(), 0, "connection refused");
}
