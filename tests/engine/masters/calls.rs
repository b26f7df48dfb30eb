//! Every way of making and ending a call, while the lock's slot moves.

use std::pin::Pin;
use std::task::{Context, Waker};
use std::thread;
use std::time::{Duration, Instant};

use modelled::core::report::Status;
use modelled::engine::{Canceller, Event, LockRequest, Redlock, Value};
use modelled::explore::explore_long;
use modelled::fixture::is_readable;
use modelled::net::sys::below;
use modelled::servers::{self, cluster};

use super::{client, keep_moving, keep_moving_with_pauses, name_on, sleep_ms, slot_of, stagger, try_lock, use_lock};
use crate::{Holders, SOON_MS, close, join, request, within};

/// Longer than a call takes that a migration refuses once, so that it tries again after the retry delay.
const MOVING_MS: u64 = 400;
/// How long a place in a lock's queue lasts unless it is renewed.
const PLACE_MS: u64 = 2_000;
/// Longer than a request takes with its redirection. If the slot moves twice in that time, a single attempt can fail with
/// a second ASK, and a release can free the lock and still report a loss, as docs/limits.md says.
const REDIRECTION_MS: u64 = 4;

#[test]
fn a_call_that_is_cancelled_at_any_point_leaves_no_key() {
    explore_long(40, || {
        let masters = cluster::form(3);
        let (handle, other, name) = (client(masters[0]), client(masters[1]), name_on(masters[below(3) as usize]));
        let held = (below(2) == 0).then(|| try_lock(&other, &name).expect("a free lock"));
        let (mover, canceller) = (keep_moving(&name, &masters), Canceller::new());
        let caller = thread::spawn({
            let (handle, wanted) =
                (handle.clone(), LockRequest { canceller: Some(canceller.clone()), ..request(&name) });
            move || handle.lock(&wanted)
        });
        (0..=below(4)).for_each(|_| stagger());
        canceller.cancel();
        match within(SOON_MS, || join([caller]).remove(0)) {
            Ok(lease) => lease.unlock().expect("a release"),
            Err(error) => assert_eq!(error.status, Status::Cancelled, "{error}"),
        }
        held.into_iter().for_each(|lease| lease.unlock().expect("a release"));
        join([mover]);
        sleep_ms(SOON_MS);
        use_lock(&other, &name);
        close(handle, &[&name]);
        close(other, &[&name]);
    });
}

#[test]
fn a_close_at_any_point_ends_the_calls_and_leaves_no_key() {
    explore_long(40, || {
        let masters = cluster::form(3);
        let handle = client(masters[0]);
        let names: Vec<_> = masters.iter().map(|&master| name_on(master)).collect();
        let _held = try_lock(&handle, &names[1]).expect("a free lock");
        let movers: Vec<_> = names.iter().map(|name| keep_moving(name, &masters)).collect();
        let start = |name: &String| {
            let (handle, wanted) = (handle.clone(), request(name));
            thread::spawn(move || handle.lock(&wanted))
        };
        let callers: Vec<_> = names.iter().map(start).collect();
        (0..=below(4)).for_each(|_| stagger());
        close(handle, &[&names[0], &names[1], &names[2]]);
        for error in join(callers).into_iter().filter_map(Result::err) {
            assert!(matches!(error.status, Status::Closed | Status::Cancelled), "{error}");
        }
        join(movers);
    });
}

#[test]
fn a_close_follows_its_locks_to_a_master_that_the_client_has_never_heard_of() {
    explore_long(5, || {
        let masters = cluster::form(2);
        let (handle, name) = (client(masters[0]), name_on(masters[below(2) as usize]));
        let _held = try_lock(&handle, &name).expect("a free lock");
        cluster::move_slot(slot_of(&name), cluster::join());
        close(handle, &[&name]);
        assert_eq!(servers::open_connections(), 0);
    });
}

/// Runs a loop that calls the library only when its descriptor is readable, until an operation ends.
fn next_result(handle: &Redlock) -> Value {
    let fd = handle.fd().expect("a descriptor");
    loop {
        while let Some(event) = handle.next_event().expect("a working handle") {
            match event {
                Event::Done { result, .. } => return result.expect("a success"),
                Event::Lost { why, .. } => panic!("{why}"),
                _ => {}
            }
        }
        assert!(is_readable(fd, MOVING_MS), "the loop is not woken");
        handle.process().expect("a working handle");
    }
}

#[test]
fn an_event_loop_follows_a_slot_to_known_and_new_masters() {
    explore_long(30, || {
        let mut masters = cluster::form(3);
        let (handle, name) = (Redlock::new(&[super::url(masters[0])], &Default::default()), name_on(masters[1]));
        let handle = handle.expect("a valid URL");
        for _ in 0..3 {
            let mover = keep_moving_with_pauses(&name, &masters, REDIRECTION_MS);
            handle.submit_lock(&LockRequest { wait_ms: 0, ..request(&name) }).expect("an open handle");
            let Value::Lease(lease) = next_result(&handle) else { panic!("no lease") };
            lease.submit_extend(60_000, 1).expect("an open handle");
            next_result(&handle);
            lease.submit_unlock(2).expect("an open handle");
            next_result(&handle);
            assert_eq!(servers::keys(name.as_bytes()), 0);
            join([mover]);
            masters.push(cluster::join());
        }
        close(handle, &[&name]);
    });
}

#[test]
fn futures_of_two_clients_take_turns() {
    explore_long(30, || {
        let masters = cluster::form(3);
        let (handles, holders) = ([client(masters[0]), client(masters[1])], Holders::default());
        let mover = keep_moving_with_pauses("job", &masters, REDIRECTION_MS);
        let callers = [0, 0, 1].map(|number| {
            let (handle, holders) = (handles[number].clone(), holders.clone());
            thread::spawn(move || {
                for _ in 0..2 {
                    let call = handle.start_lock(&request("job")).expect("an open handle");
                    let begun = Instant::now();
                    let lease = shuttle::future::block_on(call).expect("a lock");
                    // If the cluster refuses a waiter's leaving, its place holds up the others until it expires.
                    let refusals = cluster::refusals("TRYAGAIN") + cluster::refusals("ASK");
                    let limit_ms = 2 * MOVING_MS + PLACE_MS * refusals.min(1);
                    assert!(begun.elapsed() <= Duration::from_millis(limit_ms), "{:?}", begun.elapsed());
                    holders.begin(&lease);
                    stagger();
                    holders.end(&lease);
                    let call = lease.start_unlock().expect("an open handle");
                    within(MOVING_MS, || shuttle::future::block_on(call)).expect("a release");
                }
            })
        });
        join(callers);
        join([mover]);
        handles.into_iter().for_each(|handle| close(handle, &["job"]));
    });
}

#[test]
fn a_future_that_is_dropped_at_any_point_leaves_no_key() {
    explore_long(40, || {
        let masters = cluster::form(3);
        let (handle, mover) = (client(masters[0]), keep_moving("job", &masters));
        let mut call = handle.start_lock(&request("job")).expect("an open handle");
        for _ in 0..=below(3) {
            stagger();
            if let std::task::Poll::Ready(result) = Pin::new(&mut call).poll(&mut Context::from_waker(Waker::noop())) {
                result.expect("a free lock").unlock().expect("a release");
                break;
            }
        }
        drop(call);
        join([mover]);
        sleep_ms(MOVING_MS);
        assert_eq!(servers::keys(b"job"), 0);
        close(handle, &["job"]);
    });
}
