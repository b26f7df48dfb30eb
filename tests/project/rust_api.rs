//! Programs may build these structs by naming every field, and match on every status, so a new field or variant would
//! break them.

use redlock::core::report::Status;
use redlock::engine::{LockRequest, Options, Redlock};

#[test]
fn options_and_requests_have_the_fields_that_were_released() {
    // The patterns have no `..`, so they stop compiling when a field is added. New options belong in `ExtraOptions`.
    #[rustfmt::skip]
    let Options {
        node_timeout_ms, stall_timeout_ms: _, connect_timeout_ms: _, retry_count: _, retry_delay_ms: _,
        retry_jitter_ms: _, drift_ppm: _, key_prefix: _, max_ttl_ms: _, restart_guard: _, wake: _, queue: _,
        extend_while_busy: _, spin_us: _, interruptible: _, tls_ca_file: _, tls_cert_file: _, tls_key_file: _,
        tls_insecure: _, username: _, password: _, password_file: _, client_name: _, label: _, protocol: _,
        avoid_lua: _,
    } = Options::default();
    #[rustfmt::skip]
    let LockRequest {
        resource: _, more_resources: _, shared: _, limit: _, min_hold_ms: _, ttl_ms: _, wait_ms, retries: _, token: _,
        tag: _, auto_extend: _, max_hold_ms: _, fence: _, report_remaining: _, watch: _, canceller: _,
    } = LockRequest::default();
    assert_eq!((node_timeout_ms, wait_ms), (100, 0));
}

#[test]
fn a_match_on_the_released_statuses_is_exhaustive() {
    // The match has no `_`, so it stops compiling when a variant is added.
    let is_worth_retrying = |status: Status| match status {
        Status::NotAcquired | Status::NoQuorum | Status::Interrupted | Status::Unknown => true,
        Status::Lost | Status::Cancelled | Status::Closed => false,
        Status::Invalid | Status::Config | Status::Forked | Status::Internal => false,
    };
    let no_nodes: [&str; 0] = [];
    let Err(error) = Redlock::new(&no_nodes, &Options::default()) else { panic!("a handle needs a node") };
    assert!(!is_worth_retrying(error.status), "{error}");
}
