//! Futures on a handle, in thousands of schedules. Each thread is an executor.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::thread;
use std::time::Duration;
use std::virtual_time;

use modelled::core::report::Status;
use modelled::engine::{Call, Error, Lease, LeaseState, LockRequest};
use modelled::explore::explore;
use modelled::net::sys::{self, Interest, PollFd, below};
use modelled::servers;

use crate::{Holders, NS_PER_MS, SOON_MS, close, handle, join, pause, request, within};

/// Polls the call only when it was woken, so that a lost wake-up exceeds the limit.
fn finish<T>(call: Result<Call<T>, Error>) -> Result<T, Error> {
    let call = call?;
    within(SOON_MS, || shuttle::future::block_on(call))
}

fn poll_once<T>(call: &mut Call<T>, waker: &Waker) -> Poll<Result<T, Error>> {
    Pin::new(call).poll(&mut Context::from_waker(waker))
}

#[test]
fn tasks_and_threads_take_turns() {
    explore(600, || {
        let (handle, holders) = (handle(), Holders::default());
        let callers = [true, true, below(2) == 0].map(|is_task| {
            let (handle, holders) = (handle.clone(), holders.clone());
            thread::spawn(move || {
                for _ in 0..2 {
                    let wanted = request(["a", "b"][below(2) as usize]);
                    let locked = if is_task { finish(handle.start_lock(&wanted)) } else { handle.lock(&wanted) };
                    let lease = locked.expect("a lock");
                    holders.begin(&lease);
                    pause();
                    holders.end(&lease);
                    if is_task { finish(lease.start_unlock()) } else { lease.unlock() }.expect("a release");
                }
            })
        });
        join(callers);
        close(handle, &["a", "b"]);
    });
}

/// The driver has stopped reading, is about to end, or has ended.
#[test]
fn a_future_is_woken_after_any_pause() {
    explore(300, || {
        let handle = handle();
        for _ in 0..3 {
            finish(handle.start_inspect(b"a")).expect("an inspection");
            thread::sleep(Duration::from_millis([0, 9, 1_009, 3_000][below(4) as usize] + below(3)));
        }
        close(handle, &["a"]);
    });
}

#[test]
fn a_future_that_is_dropped_at_any_point_leaves_no_key() {
    explore(600, || {
        let handle = handle();
        let callers = ["a", "a", "b"].map(|resource| {
            let handle = handle.clone();
            thread::spawn(move || {
                for _ in 0..2 {
                    let mut call = handle.start_lock(&LockRequest { auto_extend: true, ..request(resource) });
                    for _ in 0..below(3) {
                        pause();
                        if let Poll::Ready(lease) = poll_once(call.as_mut().expect("a call"), Waker::noop()) {
                            drop(lease.expect("a lock").start_unlock().expect("an open handle"));
                            break;
                        }
                    }
                    thread::sleep(Duration::from_millis([0, 0, 1, 20][below(4) as usize]));
                    within(0, || drop(call));
                }
            })
        });
        join(callers);
        thread::sleep(Duration::from_millis(SOON_MS));
        assert_eq!(servers::keys(b"a") + servers::keys(b"b"), 0, "a key is left");
        close(handle, &["a", "b"]);
    });
}

#[test]
fn a_close_wakes_futures_and_releases_what_they_have_not_fetched() {
    explore(600, || {
        let handle = handle();
        let mut unfetched = handle.start_lock(&request("a")).expect("a call");
        let waiting = thread::spawn({
            let handle = handle.clone();
            move || finish(handle.start_lock(&request("a"))).expect_err("it is held").status
        });
        thread::sleep(Duration::from_millis(below(12)));
        within(SOON_MS, || handle.close(false, -1)).expect("all servers answer");
        assert_eq!(join([waiting]), [Status::Closed]);
        let Poll::Ready(Err(error)) = poll_once(&mut unfetched, Waker::noop()) else { panic!("the call goes on") };
        assert_eq!(error.status, Status::Closed);
        assert_eq!(servers::keys(b"a"), 0, "a key is left");
    });
}

/// The loop reads for the tasks until it stops, without a word, at any moment.
#[test]
fn the_driver_takes_over_from_an_event_loop_that_stands_still() {
    explore(300, || {
        let (handle, is_over) = (handle(), Arc::new(AtomicBool::new(false)));
        let looping = thread::spawn({
            let (handle, is_over) = (handle.clone(), Arc::clone(&is_over));
            move || {
                let fd = handle.fd().expect("a descriptor");
                for _ in (0..below(30)).take_while(|_| !is_over.load(Ordering::SeqCst)) {
                    drop(sys::poll(&mut [PollFd::new(fd, Interest::READ)], Some(SOON_MS * NS_PER_MS)));
                    handle.process().expect("a working handle");
                    while handle.next_event().expect("a working handle").is_some() {}
                }
            }
        });
        let lock = || finish(handle.start_lock(&LockRequest { ttl_ms: 150, auto_extend: true, ..request("a") }));
        finish(lock().expect("a lock").start_unlock()).expect("a release");
        let lease: Lease = lock().expect("a lock");
        let watch = lease.start_watch(400, 0).expect("a call");
        within(400 + SOON_MS, || shuttle::future::block_on(watch)).expect("it is still held");
        assert_eq!(lease.state(), LeaseState::Held);
        finish(lease.start_unlock()).expect("a release");
        is_over.store(true, Ordering::SeqCst);
        join([looping]);
        drop(lease);
        close(handle, &["a"]);
    });
}

#[test]
fn a_future_hears_on_time_that_a_lease_has_ended() {
    explore(300, || {
        let handle = handle();
        let lease = finish(handle.start_lock(&LockRequest { ttl_ms: 200, ..request("a") })).expect("a lock");
        let until_ns = lease.valid_until_ns();
        let watch = lease.start_watch(-1, 0).expect("a call");
        assert_eq!(shuttle::future::block_on(watch).expect_err("it expires").status, Status::Lost);
        assert!((until_ns..until_ns + 5 * NS_PER_MS).contains(&virtual_time::now_ns()));
    });
}

/// A task that only its waker keeps alive, as after its executor has ended.
struct Orphan(Mutex<Option<Call<Lease>>>);

#[expect(clippy::manual_noop_waker, reason = "it owns the handle")]
impl Wake for Orphan {
    fn wake(self: Arc<Orphan>) {}
}

#[test]
fn a_waker_may_drop_the_last_owner_of_the_handle() {
    explore(300, || {
        let call = handle().start_lock(&request("a")).expect("a call");
        let task = Arc::new(Orphan(Mutex::new(Some(call))));
        let waker = Waker::from(Arc::clone(&task));
        if let Poll::Ready(lease) = poll_once(task.0.lock().unwrap().as_mut().expect("the call"), &waker) {
            lease.expect("a lock").unlock().expect("a release");
        }
        drop((task, waker));
        thread::sleep(Duration::from_millis(SOON_MS));
        assert_eq!(servers::keys(b"a"), 0, "a key is left");
    });
}

/// Tasks that were woken together leave the sending to the first of them, whose executor never comes back.
#[test]
fn a_blocked_executor_does_not_keep_the_requests_of_others_unsent() {
    explore(300, || {
        let handle = handle();
        finish(handle.start_inspect(b"a")).expect("an inspection");
        let mut woken = [(); 4].map(|()| handle.start_inspect(b"a").expect("a call"));
        woken.iter_mut().for_each(|call| drop(poll_once(call, Waker::noop())));
        thread::sleep(Duration::from_millis(below(25)));
        let mut blocked = handle.start_inspect(b"a").expect("a call");
        drop(poll_once(&mut blocked, Waker::noop()));
        let lease = finish(handle.start_lock(&request("a"))).expect("a lock");
        finish(lease.start_unlock()).expect("a release");
        drop((woken, blocked, lease));
        close(handle, &["a"]);
    });
}
