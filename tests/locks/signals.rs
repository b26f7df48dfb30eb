//! Signals during a wait, in the situations that `tests/c/test_signals.c` does not cover. Each signal is sent to one
//! thread, so other tests do not notice it.

use std::os::unix::thread::JoinHandleExt;
use std::sync::Once;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::Duration;

use crate::locking::*;
use redlock::core::report::Status;
use redlock::engine::{Error, Options, Redlock};
use support::{Cluster, Proxy, SOON, resource, wait_for};

extern "C" fn handler(_: libc::c_int) {}

/// Installs handlers for SIGUSR1 without SA_RESTART, and for SIGUSR2 with it.
fn install_handlers() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        for (signal, flags) in [(libc::SIGUSR1, 0), (libc::SIGUSR2, libc::SA_RESTART)] {
            // SAFETY: an all-zero sigaction is valid; the handler does nothing.
            unsafe {
                let mut action: libc::sigaction = std::mem::zeroed();
                action.sa_sigaction = handler as *const () as libc::sighandler_t;
                action.sa_flags = flags;
                assert_eq!(libc::sigaction(signal, &action, std::ptr::null_mut()), 0);
            }
        }
    });
}

type Waiting = thread::JoinHandle<Result<(), Error>>;

/// Waits for the lock in a thread, and releases it at once.
fn wait_in_thread(handle: &Redlock, key: &str) -> Waiting {
    let (handle, request) = (handle.clone(), request(key, ENDLESS_MS));
    thread::spawn(move || handle.lock(&request)?.unlock())
}

fn send(thread: &Waiting, signal: libc::c_int) {
    // SAFETY: the thread has not been joined, so its id is valid.
    assert_eq!(unsafe { libc::pthread_kill(thread.as_pthread_t(), signal) }, 0);
}

#[track_caller]
fn assert_interrupted(thread: Waiting) {
    at_the_speed_of_the_others(|| {
        let error = thread.join().expect("no panic").expect_err("interrupted");
        assert_eq!(error.status, Status::Interrupted, "{error}");
    });
}

#[test]
fn a_signal_in_the_middle_of_an_attempt_leaves_no_key() {
    install_handlers();
    let cluster = Cluster::start(3);
    let proxies: Vec<Proxy> = cluster.iter().map(|node| Proxy::to(node.port())).collect();
    let urls: Vec<String> = proxies.iter().map(Proxy::url).collect();
    let handle = connect_with(&urls, &options());
    proxies.iter().for_each(|proxy| proxy.hold_to_client());
    let key = resource("attempt");
    let waiting = wait_in_thread(&handle, &key);
    assert!(wait_for(SOON, || cluster.holding(&key) == 3));
    send(&waiting, libc::SIGUSR1);
    assert_interrupted(waiting);
    assert_gone(&cluster, &key);
}

#[test]
fn signals_end_no_wait_of_a_handle_that_is_not_interruptible() {
    install_handlers();
    let cluster = Cluster::start(3);
    let holder = connect(&cluster);
    let handle = connect_with(&cluster.urls(), &Options { interruptible: false, ..options() });
    let lease = lock(&holder, "deaf");
    let waiting = [wait_in_thread(&handle, "deaf"), wait_in_thread(&handle, "deaf")];
    await_waiters(&handle, 2);
    for _ in 0..20 {
        thread::sleep(Duration::from_millis(10));
        waiting.iter().for_each(|waiting| send(waiting, libc::SIGUSR1));
    }
    lease.unlock().expect("ours");
    for waiting in waiting {
        waiting.join().expect("no panic").expect("its turn");
    }
}

/// The poller of a busy handle rarely sleeps, and followers sleep only briefly: a signal arrives between two sleeps.
#[test]
fn one_signal_is_enough_while_others_keep_the_handle_busy() {
    install_handlers();
    let cluster = Cluster::start(3);
    let (holder, handle) = (connect(&cluster), connect(&cluster));
    let held = lock(&holder, "held");
    let is_over = std::sync::atomic::AtomicBool::new(false);
    thread::scope(|scope| {
        let _stop = OnDrop(|| is_over.store(true, Ordering::Relaxed));
        for number in 0..3 {
            let (handle, is_over) = (&handle, &is_over);
            scope.spawn(move || {
                while !is_over.load(Ordering::Relaxed) {
                    lock(handle, &format!("busy-{number}")).unlock().expect("ours");
                }
            });
        }
        for round in 0..50 {
            let waiting = wait_in_thread(&handle, "held");
            // The attempts of the busy threads are reported too. A signal that precedes the call would interrupt nothing.
            let is_waiting = || handle.wait_reports(0).expect("open").iter().any(|report| report.resource == b"held");
            assert!(wait_for(SOON, is_waiting), "round {round}");
            thread::sleep(Duration::from_micros(137 * round));
            send(&waiting, libc::SIGUSR2);
            assert!(wait_for(SOON, || waiting.is_finished()), "round {round}");
            assert_interrupted(waiting);
        }
    });
    held.unlock().expect("ours");
}
