//! The move to an announced master, while the old one still grants locks.

use std::thread;

use modelled::core::report::Status;
use modelled::explore::explore_long;
use modelled::fixture::{is_readable, library_threads, wait_for};
use modelled::net::sys::below;

use super::*;
use crate::handshakes::start_waiter;
use crate::{SOON_MS, join, within};

/// A client that holds or awaits a lock has moved after this time.
const MOVED_MS: u64 = 250 + SOON_MS;

#[test]
fn the_next_call_of_an_idle_client_follows_a_single_sentinel_that_announces() {
    for (url, is_leader, is_cut) in [(LIST, true, false), (LIST, false, false), (NAME, true, false), (LIST, true, true)]
    {
        explore_long(3, move || {
            let cluster = start();
            let handle = connected(url);
            assert_locks_on(&handle, OLD);
            sleep(ms(10));

            sentinel::announce(listened_to()[0], NEW, is_leader);
            if is_cut {
                cut(&cluster, OLD);
            }
            sleep(ms(5_000));
            within(SOON_MS, || assert_locks_on(&handle, NEW));

            sleep(ms(5_000));
            assert_eq!(connects_during(|| assert_locks_on(&handle, NEW)), 0);
        });
    }
}

#[test]
fn an_idle_client_goes_straight_to_the_last_of_several_announced_masters() {
    explore_long(3, || {
        start();
        let handle = connected(LIST);
        announce(FOREIGN);
        announce(NEW);
        assert_eq!(connects_during(|| assert_locks_on(&handle, NEW)), 2);
    });
}

#[test]
fn a_holder_restores_the_key_that_the_new_master_lacks() {
    explore_long(10, || {
        start();
        let handle = connected(LIST);
        let lease = hold(&handle, "job");
        sleep(ms(below(1_000)));

        announce(NEW);
        assert!(wait_for(ms(MOVED_MS), || servers::has_key(NEW, b"job")));
        lease.unlock().expect("it was held throughout");
    });
}

#[test]
fn an_event_loop_with_a_lease_wakes_up_for_the_announcement() {
    explore_long(5, || {
        start();
        let handle = connected(LIST);
        let _lease = try_lock(&handle, "job").expect("a free lock");
        let fd = handle.fd().expect("a descriptor");

        announce(NEW);
        within(MOVED_MS, || {
            while !servers::has_key(NEW, b"job") {
                assert!(is_readable(fd, MOVED_MS));
                handle.process().expect("an open handle");
                while handle.next_event().expect("an open handle").is_some() {}
            }
        });
    });
}

#[test]
fn a_waiter_gets_the_lock_when_it_is_released_on_the_new_master() {
    explore_long(10, || {
        start();
        let holder = connected(LIST);
        let lease = hold(&holder, "job");
        let waiter = start_waiter(connected(LIST), "job");
        sleep(ms(100));

        sentinel::promote(OLD, NEW);
        announce(NEW);
        let held_ms = MOVED_MS + below(1_000);
        sleep(ms(held_ms));
        lease.unlock().expect("it was held throughout");
        let waited = waiter.join().expect("no panic");
        assert!(waited >= ms(100 + held_ms) && waited < ms(100 + held_ms + SOON_MS), "{waited:?} for {held_ms}");
    });
}

/// The waiter cannot tell this from a lock that was released on the new master just before it has arrived there.
#[test]
fn a_waiter_avoids_a_lock_whose_holder_has_not_moved_yet() {
    explore_long(5, || {
        start();
        let holder = connected(LIST);
        let lease = try_lock(&holder, "job").expect("a free lock");
        let waiter = start_waiter(connected(LIST), "job");
        sleep(ms(100));

        announce(NEW);
        sleep(ms(5_000));
        lease.unlock().expect("nobody has taken it");
        let waited = waiter.join().expect("no panic");
        assert!((ms(5_100)..ms(5_100 + SOON_MS)).contains(&waited), "{waited:?}");
    });
}

#[test]
fn releases_from_before_the_announcement_are_repeated_after_any_call_or_at_the_close() {
    for closes in [false, true] {
        explore_long(2, move || {
            let cluster = start();
            let handle = connected(LIST);
            let leases = Vec::from_iter((0..300).map(|job| try_lock(&handle, &job.to_string()).expect("a free lock")));
            sentinel::promote(OLD, NEW);
            for lease in leases {
                lease.unlock().expect("the old master answers");
            }

            announce(NEW);
            if closes {
                handle.close(true, 1_000).expect("the new master answers");
            } else {
                handle.inspect(b"other").expect("the new master answers");
            }
            sleep(ms(SOON_MS));
            assert_eq!(cluster[NEW].cli(&["DBSIZE"]), "0");
            assert!(wait_for(ms(3_000), || library_threads() == 0), "the background thread stays");
        });
    }
}

#[test]
fn a_key_that_the_client_has_released_itself_does_not_cost_its_later_lease() {
    explore_long(1, || {
        start();
        let handle = connected(LIST);
        let mut lease = try_lock(&handle, "job").expect("a free lock");
        sentinel::promote(OLD, NEW);
        for _ in 0..300 {
            lease.unlock().expect("the old master answers");
            lease = try_lock(&handle, "job").expect("a free lock");
        }

        announce(NEW);
        lease.extend(60_000).expect("the first key was released before this one was restored");
        assert!(servers::has_key(NEW, b"job"));
    });
}

#[test]
fn a_release_during_the_move_reports_a_loss_only_if_another_client_has_the_lock() {
    for has_rival in [false, true] {
        explore_long(5, move || {
            let cluster = start();
            let handle = connected(LIST);
            let lease = try_lock(&handle, "job").expect("a free lock");
            if has_rival {
                cluster[NEW].cli(&["SET", "job", "rival"]);
            }

            announce(NEW);
            assert_eq!(lease.unlock().err().map(|error| error.status), has_rival.then_some(Status::Lost));
            assert_eq!(cluster[NEW].get("job"), has_rival.then(|| b"rival".to_vec()));
        });
    }
}

#[test]
fn no_call_fails_and_no_key_is_left_whenever_the_announcement_comes() {
    explore_long(10, || {
        let cluster = start();
        let handle = connected(LIST);
        let work = |name: &'static str| {
            let handle = handle.clone();
            thread::spawn(move || {
                for round in 0..30 {
                    let lease = try_lock(&handle, name).expect("a free lock");
                    if round % 2 == 0 {
                        lease.extend(60_000).expect("an extension");
                    }
                    lease.unlock().expect("a release");
                    sleep(ms(below(2)));
                }
            })
        };
        let workers = ["a", "b", "c"].map(work);

        sleep(ms(below(5)));
        sentinel::promote(OLD, NEW);
        sleep(ms(below(5)));
        announce(NEW);
        join(workers);

        assert_locks_on(&handle, NEW);
        assert_eq!(cluster[NEW].cli(&["KEYS", "*"]), "");
    });
}

#[test]
fn a_call_outlasts_a_failed_connection_to_the_announced_master() {
    explore_long(3, || {
        let cluster = start();
        let handle = connected(LIST);
        cluster[NEW].kill();
        announce(NEW);

        let caller = thread::spawn(move || assert_locks_on(&handle, NEW));
        sleep(ms(100));
        servers::start(NEW);
        join([caller]);
    });
}
