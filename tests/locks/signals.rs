//! Signals during a wait, in the situations that `tests/c/test_signals.c` does not cover. Each signal is sent to one
//! thread, so other tests do not notice it.

use std::os::unix::thread::JoinHandleExt;
use std::sync::Once;
use std::thread;
use std::time::Duration;

use crate::locking::*;
use redlock::core::report::Status;
use redlock::engine::{Error, Options, Redlock};
use support::{Cluster, Proxy, SOON, resource, wait_for};

extern "C" fn handler(_: libc::c_int) {}

/// Installs a handler for SIGUSR1.
fn install_handlers() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        // SAFETY: an all-zero sigaction is valid; the handler does nothing.
        unsafe {
            let mut action: libc::sigaction = std::mem::zeroed();
            action.sa_sigaction = handler as *const () as libc::sighandler_t;
            assert_eq!(libc::sigaction(libc::SIGUSR1, &action, std::ptr::null_mut()), 0);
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
    // Only the main thread is sure to notice a single signal.
    assert!(wait_for(SOON, || {
        send(&waiting, libc::SIGUSR1);
        thread::sleep(Duration::from_millis(20));
        waiting.is_finished()
    }));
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
