//! System calls that would delay a lock.

use std::pin::Pin;
use std::task::{Context, Waker};

use modelled::engine::{Options, Redlock};
use modelled::explore::explore_long;
use modelled::fixture::Cluster;
use modelled::net::sys;

use crate::{close, request};

/// Returns a handle whose only node has answered everything.
fn connected() -> Redlock {
    let handle = Redlock::new(&Cluster::start(1).urls(), &Options::default()).expect("a valid URL");
    handle.wait_ready(1_000, None).expect("a connection");
    handle
}

#[test]
fn an_event_loop_reads_the_reply_for_a_future_without_polling() {
    const CALLS: u64 = 200;
    explore_long(2, || {
        let handle = connected();
        let fd = handle.fd().expect("a descriptor");
        let mut polls = 0;

        for number in 0..CALLS {
            let mut call = handle.start_lock(&request(&number.to_string())).expect("a call");
            while Pin::new(&mut call).poll(&mut Context::from_waker(Waker::noop())).is_pending() {
                sys::poll(&mut [sys::PollFd::new(fd, sys::Interest::READ)], Some(2_000_000)).expect("a poll");
                let before = sys::instant_polls();
                handle.process().expect("an open handle");
                polls += sys::instant_polls() - before;
                while handle.next_event().expect("an open handle").is_some() {}
            }
        }

        // The driver may read some replies first.
        println!("{polls} polls");
        assert!(polls < CALLS / 2, "{polls} polls");
        close(handle, &[]);
    });
}
