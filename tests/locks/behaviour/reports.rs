//! A handle reports long waits, failing extensions and lost leases, and limits these reports.

use std::thread;
use std::time::Duration;

use super::fencing::counter_key;
use super::loss::auto;
use crate::locking::*;
use crate::test;
use redlock::engine::{Level, LockRequest, Options, Redlock, Report, Subject};
use support::{Cluster, Proxy};

/// Fetches reports twice a second, as the packages do, until there are `count`. Gives up after 30 seconds.
fn fetch(handle: &Redlock, count: usize) -> Vec<Report> {
    let mut reports = Vec::new();
    for _ in 0..60 {
        reports.extend(round(handle));
        if reports.len() >= count {
            break;
        }
    }
    assert_eq!(reports.len(), count, "{reports:#?}");
    reports
}

fn round(handle: &Redlock) -> Vec<Report> {
    thread::sleep(Duration::from_millis(500));
    std::iter::from_fn(|| handle.next_report().expect("our process")).collect()
}

fn assert_silent(handle: &Redlock) {
    (0..3).for_each(|_| assert_eq!(round(handle), []));
}

#[test]
fn a_lost_lease_is_reported_once_unless_its_owner_has_noticed() {
    let cluster = Cluster::start(1);
    let handle = connect_with(&cluster.urls(), &Options { key_prefix: b"app:".to_vec(), ..options() });
    let [ignored, noticed] = ["ignored", "noticed"].map(|name| handle.lock(&auto(name, TTL_MS)).expect("free"));
    cluster[0].cli(&["FLUSHALL"]);
    assert!([&ignored, &noticed].iter().all(|lease| lease.wait_lost(20_000, None) == Ok(true)));
    assert_eq!(handle.next_report(), Ok(None));
    noticed.unlock().expect_err("lost");
    let report = fetch(&handle, 1).remove(0);
    assert_eq!((report.subject, report.level), (Subject::Lost, Some(Level::Warning)));
    assert_eq!((&*report.resource, &report.message), (&b"ignored"[..], &ignored.check().expect_err("lost").message));
    assert!(!handle.expects_reports());
    assert_silent(&handle);
}

#[test]
fn an_expiry_is_reported_only_on_request() {
    let cluster = Cluster::start(1);
    let handle = connect(&cluster);
    let short = |name| handle.lock(&LockRequest { ttl_ms: 2_000, ..request(name, 0) }).expect("free");
    let _left_to_expire = short("left");
    assert!(!handle.expects_reports());
    let [detached, in_use] = ["detached", "in use"].map(short);
    [&detached, &in_use].iter().for_each(|lease| lease.report_loss(true).expect("our process"));
    detached.stop_extending().expect("our process");
    assert!(handle.expects_reports());
    let report = fetch(&handle, 1).remove(0);
    assert!(report.message.ends_with("\"in use\": its ttl of 2.0 s has passed"), "{report:?}");
    assert_silent(&handle);
}

#[test]
fn stopping_all_extensions_keeps_only_the_requested_reports() {
    let cluster = Cluster::start(1);
    let handle = connect(&cluster);
    let [_left_to_expire, in_use] = ["left", "in use"].map(|name| handle.lock(&auto(name, 3_000)).expect("free"));
    in_use.report_loss(true).expect("our process");
    handle.stop_extending().expect("our process");
    let report = fetch(&handle, 1).remove(0);
    assert_eq!((report.subject, &*report.resource), (Subject::Lost, &b"in use"[..]));
    assert_silent(&handle);
}

#[test]
fn failing_extensions_are_reported_once_for_each_outage() {
    let cluster = Cluster::start(1);
    let proxy = Proxy::to(cluster[0].port());
    let handle = connect_with(&[proxy.url()], &short_options(500, 20_000));
    let lease = handle.lock(&auto("job", 12_000)).expect("free");
    for _ in 0..2 {
        proxy.hold_to_client();
        let report = fetch(&handle, 1).remove(0);
        assert_eq!((report.subject, report.level), (Subject::NotExtended, Some(Level::Warning)));
        assert!(
            report.message.starts_with("the lock \"job\" could not be extended and ends in "),
            "{}",
            report.message
        );
        assert_eq!(round(&handle), []);
        proxy.release();
        while lease.extension_error().is_some() {
            assert_eq!(round(&handle), []);
        }
        assert_eq!(round(&handle), []);
    }
    lease.unlock().expect("still held");
    assert!(!handle.expects_reports());
}

#[test(without_moves)]
fn a_summary_counts_the_losses_beyond_five() {
    let cluster = Cluster::start(1);
    let handle = connect(&cluster);
    let _leases: Vec<_> = (0..17).map(|name| handle.lock(&auto(&name.to_string(), TTL_MS)).expect("free")).collect();
    cluster[0].cli(&["FLUSHALL"]);
    assert!(fetch(&handle, 5).iter().all(|report| report.subject == Subject::Lost));
    assert!(handle.expects_reports());
    let summary = fetch(&handle, 1).remove(0);
    assert_eq!((summary.subject, &*summary.message), (Subject::Summary, "12 more locks were lost in the last 10 s"));
    assert!(!handle.expects_reports());
}

#[test]
fn waits_beyond_the_limit_arrive_without_a_level() {
    let cluster = Cluster::start(1);
    let handle = connect(&cluster);
    let names: Vec<String> = (0..7).map(|name| name.to_string()).collect();
    let _leases: Vec<_> = names.iter().map(|name| lock(&handle, name)).collect();
    let waits: Vec<_> = names.iter().map(|name| request(name, 0)).collect();
    let reports = super::wait_reports::while_waiting(&handle, &waits, || fetch(&handle, 7));
    assert!(reports.iter().all(|report| matches!(&report.subject, Subject::Wait(wait) if wait.own_tokens.len() == 1)));
    assert_eq!(reports.iter().filter_map(|report| report.level).collect::<Vec<_>>(), [Level::Info; 5]);
    let summary = fetch(&handle, 1).remove(0);
    assert_eq!(summary.level, Some(Level::Info));
    assert_eq!(summary.message, "2 more calls were waiting for a lock in the last 10 s");
}

#[test]
fn the_warnings_of_the_program_share_the_limit_and_a_close_ends_the_period() {
    let handle = connect(&Cluster::start(1));
    assert_eq!((0..8).filter(|_| handle.admit_report("jobs were skipped")).count(), 5);
    assert!(handle.admit_report("observers have failed"));
    assert_eq!(handle.next_report(), Ok(None));
    handle.end();
    let summary = handle.next_report().expect("our process").expect("a summary");
    assert_eq!(summary.message, "3 more jobs were skipped in the last 10 s");
    assert!(!handle.expects_reports() && handle.admit_report("jobs were skipped"));
}

#[test(without_moves)]
fn a_fencing_counter_that_is_more_than_a_day_ahead_is_reported_once() {
    const HOUR_US: u64 = 3_600_000_000;
    let cluster = Cluster::start(1);
    let handle = connect(&cluster);
    let next_token = || {
        let lease = handle.lock(&LockRequest { fence: true, ..request("account", 0) }).expect("free");
        lease.unlock().expect("ours");
        lease.fence().expect("requested")
    };
    let now_us = next_token();
    let advance_counter = |hours: u64| {
        let counter = now_us + hours * HOUR_US;
        cluster[0].cli(&["SET", &counter_key("account"), &counter.to_string(), "PX", "60000"]);
        assert!(next_token() > counter, "tokens go on growing");
    };

    advance_counter(23);
    assert_silent(&handle);

    advance_counter(25);
    assert!(handle.expects_reports());
    let report = fetch(&handle, 1).remove(0);
    assert_eq!((report.subject, report.level), (Subject::Setup, Some(Level::Warning)));
    assert!(report.message.ends_with("docs/lost-locks.md#fencing-tokens"), "{}", report.message);

    advance_counter(50);
    assert!(!handle.expects_reports());
    assert_silent(&handle);
}
