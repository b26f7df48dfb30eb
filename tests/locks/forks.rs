//! What a forked child must not do to its parent. `tests/c/test_fork.c` tests what the child itself may call.

use std::net::TcpListener;
use std::thread;
use std::time::Duration;

use crate::behaviour::loss;
use crate::locking::*;
use redlock::core::report::Status;
use redlock::engine::{LeaseState, Redlock};
use support::{Cluster, SOON, library_threads, ran_in_own_process, wait_for};

/// The child has no driver thread, closes no descriptor, and does not affect the parent's locks.
#[test]
fn a_fork_leaves_the_driver_to_the_parent() {
    if ran_in_own_process() {
        return;
    }
    let cluster = Cluster::start(3);
    let sockets = || {
        let targets = std::fs::read_dir("/proc/self/fd").expect("procfs");
        let is_ours = |target: &String| target.starts_with("socket:") || target.starts_with("anon_inode:");
        targets
            .filter_map(|entry| std::fs::read_link(entry.ok()?.path()).ok())
            .map(|target| target.to_string_lossy().into_owned())
            .filter(is_ours)
            .count()
    };
    let others = sockets();
    // Finding the address leaves no descriptor either.
    let urls: Vec<String> = cluster.urls().iter().map(|url| url.replace("127.0.0.1", "localhost")).collect();
    let handle = connect_with(&urls, &options());
    handle.fd().expect("a descriptor of the other face, too");
    let lease = handle.lock(&loss::auto("forked", 6_000)).expect("free");
    // One for the poller, one for the driver, and three for the event loop; without eventfds five pairs.
    let ours = handle.node_count() + if cfg!(posix_only) { 10 } else { 5 };
    assert!(wait_for(SOON, || sockets() == others + ours), "{} instead of {ours}", sockets() - others);
    let before = sockets();
    for _ in 0..20 {
        // SAFETY: the child uses only what a handle guarantees to a child, and leaves with _exit.
        let child = unsafe { libc::fork() };
        if child == 0 {
            let is_over = lease.state() == LeaseState::Lost && lease.remaining_ms() == 0;
            let is_refused = lease.wait_lost(-1, None).is_err_and(|error| error.status == Status::Forked)
                && handle.process().is_err()
                && handle.next_event().is_err();
            handle.end();
            let code = i32::from(!is_over) + 2 * i32::from(!is_refused) + 4 * i32::from(sockets() != before);
            // SAFETY: ends the child.
            unsafe { libc::_exit(code) };
        }
        let mut status = 0;
        // SAFETY: waits for the child created above.
        assert_eq!(unsafe { libc::waitpid(child, &mut status, 0) }, child);
        assert_eq!(status, 0, "exit code {}", libc::WEXITSTATUS(status));
    }
    let extensions = || handle.stats().expect("the parent's handle").extended;
    let extended = extensions();
    assert!(wait_for(SOON, || extensions() > extended), "the parent no longer extends its lease");
    assert_eq!(lease.state(), LeaseState::Held);
    lease.unlock().expect("ours");
    handle.end();
    assert!(wait_for(SOON, || library_threads() == 0), "{} drivers", library_threads());
}

/// The library examines the port of a server that closed the connection. Meanwhile the program forks a child that keeps
/// duplicates of all descriptors.
#[test]
fn a_forked_child_wakes_no_event_loop_of_its_parent() {
    if ran_in_own_process() {
        return;
    }
    let server = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("redis://{}", server.local_addr().expect("a bound socket"));
    let handle = Redlock::new(&[url], &options()).expect("valid options");
    let fd = handle.fd().expect("a descriptor");
    let is_quiet_after_a_turn = || {
        handle.process().expect("a live handle");
        while handle.next_event().expect("a live handle").is_some() {}
        let mut polled = libc::pollfd { fd, events: libc::POLLIN, revents: 0 };
        // SAFETY: one valid pollfd.
        unsafe { libc::poll(&mut polled, 1, 0) == 0 }
    };
    let login = server.accept().expect("the login");
    is_quiet_after_a_turn();
    // The examination may take twice as long.
    thread::sleep(Duration::from_millis(200));
    drop(login);
    is_quiet_after_a_turn();
    let _examination = server.accept().expect("the examination");
    // SAFETY: the child only waits for its end, which the alarm brings if the parent does not.
    let child = unsafe { libc::fork() };
    if child == 0 {
        // SAFETY: as above.
        unsafe {
            libc::alarm(60);
            loop {
                libc::pause();
            }
        }
    }
    thread::sleep(Duration::from_millis(600));
    is_quiet_after_a_turn();
    let is_quiet = wait_for(SOON, is_quiet_after_a_turn);
    // SAFETY: ends the child created above.
    unsafe {
        libc::kill(child, libc::SIGKILL);
        libc::waitpid(child, std::ptr::null_mut(), 0);
    }
    assert!(is_quiet, "the descriptor stays readable");
}

/// The child's duplicates of the descriptors must not keep the parent's connections open.
#[test]
fn a_living_child_does_not_keep_the_parents_connections_open() {
    if ran_in_own_process() {
        return;
    }
    let cluster = Cluster::start(3);
    let handle = connect(&cluster);
    lock(&handle, "living").unlock().expect("ours");
    // SAFETY: the child only sleeps until it is killed, or for 20 s.
    let pid = unsafe { libc::fork() };
    assert!(pid >= 0);
    if pid == 0 {
        // SAFETY: both are async-signal-safe.
        unsafe {
            libc::sleep(20);
            libc::_exit(0);
        }
    }
    handle.end();
    let is_closed = wait_for(SOON, || cluster.iter().all(|node| node.client_list().is_empty()));
    // SAFETY: the child created above, which has not been waited for yet.
    unsafe {
        libc::kill(pid, libc::SIGKILL);
        libc::waitpid(pid, std::ptr::null_mut(), 0);
    }
    assert!(is_closed, "{:?}", cluster[0].client_list());
}
