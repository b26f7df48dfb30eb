//! Migrations that are aborted, and masters that disagree about a slot.

use std::thread;

use modelled::core::report::Status;
use modelled::engine::{Error, LockRequest, Options, Redlock};
use modelled::explore::explore_long;
use modelled::net::sys::below;
use modelled::servers::{self, cluster};

use super::{
    PATIENCE_MS, assert_held, assert_survive, client, client_with, hold, name_on, names_on, sleep_ms, slot_of,
    try_lock, url, use_lock,
};
use crate::{SOON_MS, close, join, request, within};

/// The importer would still grant the lock, so the client must keep asking the source first.
#[test]
fn a_migration_that_is_aborted_on_the_source_first_gives_no_second_holder() {
    explore_long(5, || {
        let masters = cluster::form(3);
        let (handle, other, name) = (client(masters[0]), client(masters[2]), name_on(masters[0]));
        cluster::begin_migration(slot_of(&name), masters[1]);
        let lease = try_lock(&handle, &name).expect("a free lock");
        assert!(servers::has_key(masters[1], name.as_bytes()));
        lease.unlock().expect("a release");
        cluster::assign(masters[0], slot_of(&name), masters[0]);
        let leases = [hold(&other, &name)];
        assert_eq!(try_lock(&handle, &name).expect_err("a taken lock").status, Status::NotAcquired);
        cluster::assign(masters[1], slot_of(&name), masters[0]);
        assert_survive(&leases);
        use_lock(&handle, &name);
        close(handle, &[&name]);
        close(other, &[&name]);
    });
}

/// The source answers ASK, and the importer answers MOVED.
#[test]
fn a_migration_that_is_aborted_on_the_importer_first_spares_existing_keys_and_other_slots() {
    explore_long(5, || {
        let masters = cluster::form(3);
        let (handle, name) = (client(masters[0]), name_on(masters[0]));
        let (slot, free) = (slot_of(&name), format!("{{{name}}}:free"));
        let leases = [hold(&handle, &name)];
        cluster::begin_migration(slot, masters[1]);
        cluster::assign(masters[1], slot, masters[0]);
        for wait_ms in [0, 3_000] {
            let wanted = LockRequest { wait_ms, ..request(&free) };
            let error = within(wait_ms as u64 + SOON_MS, || handle.lock(&wanted)).expect_err("no server grants it");
            assert!(error.status == Status::NoQuorum && error.to_string().contains("docs/cluster.md"), "{error}");
            use_lock(&handle, &names_on(masters[0]).nth(1).expect("a name"));
        }
        assert_survive(&leases);
        assert!(cluster::refusals("ASK") < 500, "{} requests", cluster::refusals("ASK"));
        cluster::assign(masters[0], slot, masters[0]);
        use_lock(&handle, &free);
        close(handle, &[&name, &free]);
    });
}

/// Returns two masters, a client, and a name of the first master.
fn two_masters() -> (Vec<usize>, Redlock, String) {
    let masters = cluster::form(2);
    let (handle, name) = (client(masters[below(2) as usize]), name_on(masters[0]));
    (masters, handle, name)
}

#[test]
fn a_short_circle_of_redirections_fails_no_call() {
    explore_long(20, || {
        let (masters, handle, name) = two_masters();
        let tagged = |what: &str| format!("{{{name}}}:{what}");
        let [kept, extended, released] = ["kept", "extended", "released"].map(|what| hold(&handle, &tagged(what)));
        // The source has given the slot up, and the other master does not know yet that it has it.
        cluster::assign(masters[0], slot_of(&name), masters[1]);
        let (locker, inspector, inspected) = (handle.clone(), handle.clone(), name.clone());
        let free = tagged("free");
        let callers = [
            thread::spawn(move || try_lock(&locker, &free).and_then(|lease| lease.unlock())),
            thread::spawn(move || inspector.inspect(inspected.as_bytes()).map(drop)),
            thread::spawn(move || extended.extend(20_000).and_then(|()| extended.unlock())),
            thread::spawn(move || released.unlock()),
        ];
        sleep_ms([2, 30, 300, 900][below(4) as usize]);
        cluster::move_slot(slot_of(&name), masters[below(2) as usize]);
        // The slot may be in its longest pause, and then be tried on the wrong master once more.
        within(2 * 250 + SOON_MS, || join(callers)).into_iter().for_each(|result| result.expect("a success"));
        assert_survive(&[kept]);
        close(handle, &[&tagged("free"), &tagged("extended"), &tagged("released")]);
    });
}

#[track_caller]
fn assert_circle(error: &Error) {
    assert!(error.to_string().contains("in a circle"), "{error}");
}

#[test]
fn a_lasting_circle_gets_few_requests_and_calls_end_in_time_with_that_cause() {
    explore_long(5, || {
        let (masters, handle, name) = two_masters();
        let held = try_lock(&handle, &format!("{{{name}}}:held")).expect("a free lock");
        cluster::assign(masters[0], slot_of(&name), masters[1]);
        // A call gets the time for a connection even if its wait is shorter, and notices its end after the slot's pause.
        for (wait_ms, limit_ms) in [(500, 625 + 250 + SOON_MS), (0, PATIENCE_MS), (5_000, 5_300), (0, PATIENCE_MS)] {
            let wanted = LockRequest { wait_ms, ..request(&name) };
            let error = within(limit_ms, || handle.lock(&wanted)).expect_err("no master has the slot");
            assert_eq!(error.status, Status::NoQuorum, "{error}");
            assert_circle(&error);
            use_lock(&handle, &names_on(masters[0]).nth(1).expect("a name"));
        }
        assert_circle(&within(PATIENCE_MS, || held.extend(60_000)).expect_err("no master has the slot"));
        assert_held(&held);
        assert_circle(&within(PATIENCE_MS, || held.unlock()).expect_err("no master has the slot"));
        assert!(cluster::refusals("MOVED") < 300, "{} requests", cluster::refusals("MOVED"));
        cluster::move_slot(slot_of(&name), masters[1]);
        sleep_ms(1_500);
        assert_eq!(servers::keys(held.resource()), 0, "the release is not repeated");
        use_lock(&handle, &name);
        close(handle, &[&name]);
    });
}

#[test]
fn a_close_in_a_lasting_circle_ends_in_time_and_says_that_a_lock_is_left() {
    for (timeout_ms, limit_ms) in [(500, 500 + SOON_MS), (-1, 2 * PATIENCE_MS)] {
        explore_long(5, move || {
            let (masters, handle, name) = two_masters();
            let _held = try_lock(&handle, &name).expect("a free lock");
            cluster::assign(masters[0], slot_of(&name), masters[1]);
            let error = within(limit_ms, || handle.close(true, timeout_ms)).expect_err("the lock stays taken");
            assert_circle(&error);
            assert!(cluster::refusals("MOVED") < 100, "{} requests", cluster::refusals("MOVED"));
        });
    }
}

#[test]
fn an_importer_that_hangs_or_dies_is_named_and_ends_no_lease_of_the_source() {
    for hangs in [false, true] {
        explore_long(3, move || {
            let masters = cluster::form(3);
            let (handle, names) = (client(masters[0]), Vec::from_iter(names_on(masters[0]).take(2)));
            let leases = [hold(&handle, &names[0])];
            cluster::begin_migration(slot_of(&names[1]), masters[1]);
            if hangs {
                servers::pause(masters[1], true)
            } else {
                servers::stop(masters[1])
            }
            let error = within(PATIENCE_MS, || try_lock(&handle, &names[1])).expect_err("no importer");
            assert_eq!(error.status, Status::NoQuorum, "{error}");
            super::assert_names(error, masters[1]);
            assert_survive(&leases);
            servers::pause(masters[1], false);
            cluster::move_slot(slot_of(&names[1]), masters[0]);
            sleep_ms(PATIENCE_MS);
            close(handle, &[&names[0]]);
        });
    }
}

#[test]
fn waiters_whose_polls_go_to_a_hanging_importer_cost_the_source_no_lease() {
    for is_connected in [false, true] {
        explore_long(3, move || {
            let masters = cluster::form(3);
            let (handle, other) = (client(masters[0]), client(masters[0]));
            let names = Vec::from_iter(names_on(masters[0]).take(3));
            let short = |name| LockRequest { ttl_ms: 6_000, wait_ms: 0, auto_extend: true, ..request(name) };
            let leases = [1, 2].map(|at| handle.lock(&short(&names[at])).expect("a free lock"));
            let wanted = [0, 1, 2].map(|number| format!("{{{}}}{number}", names[0]));
            let taken = wanted.each_ref().map(|name| other.lock(&LockRequest { ttl_ms: 120_000, ..request(name) }));
            let waiters = wanted.map(|name| {
                let handle = handle.clone();
                thread::spawn(move || handle.lock(&LockRequest { wait_ms: 90_000, ..request(&name) })?.unlock())
            });
            sleep_ms(1_000);
            cluster::begin_migration(slot_of(&names[0]), masters[1]);
            while cluster::migrate_key(slot_of(&names[0]), masters[1]) {}
            sleep_ms(if is_connected { 1_000 } else { 0 });
            servers::pause(masters[1], true);
            assert_survive(&leases);
            servers::pause(masters[1], false);
            cluster::move_slot(slot_of(&names[0]), masters[1]);
            taken.into_iter().for_each(|lease| lease.expect("a free lock").unlock().expect("a release"));
            within(PATIENCE_MS, || join(waiters)).into_iter().for_each(|result| result.expect("its turn"));
        });
    }
}

/// A release is followed by a question for waiters, which gets ASK once the key is gone. Nobody waits for that answer.
#[test]
fn a_pause_after_a_release_during_a_migration_fails_no_call() {
    for (prefix, query, pause_ms) in
        [("", "", 3_000), ("", "", 30_000), ("", "?timeout=100ms", 300), ("{t}", "?timeout=100ms", 300)]
    {
        explore_long(10, move || {
            let masters = cluster::form(2);
            let options = Options { key_prefix: prefix.into(), ..Options::default() };
            let (handle, slot) = (client_with(&(url(masters[0]) + query), &options), slot_of(&format!("{prefix}job")));
            let importer = masters[usize::from(cluster::owner(slot) == masters[0])];
            let lease = handle.lock(&request("job")).expect("a free lock");
            cluster::begin_migration(slot, importer);
            lease.unlock().expect("a release");
            sleep_ms(pause_ms);
            if below(2) == 0 {
                cluster::move_slot(slot, importer);
            }
            try_lock(&handle, "job").expect("a free lock").unlock().expect("a release");
            close(handle, &[]);
        });
    }
}

/// The holder checks its key on the importer, which tracks no keys for it.
#[test]
fn a_holder_notices_a_forced_unlock_after_its_slot_has_moved() {
    for prefix in ["", "{t}"] {
        explore_long(3, move || {
            let masters = cluster::form(2);
            let options = Options { key_prefix: prefix.into(), ..Options::default() };
            let [holder, rival] = [0, 1].map(|master| client_with(&url(masters[master]), &options));
            let slot = slot_of(&format!("{prefix}job"));
            let importer = masters[usize::from(cluster::owner(slot) == masters[0])];
            let wanted = LockRequest { ttl_ms: 60_000, auto_extend: true, ..request("job") };
            let lease = holder.lock(&wanted).expect("a free lock");
            sleep_ms(500);

            cluster::begin_migration(slot, importer);
            while cluster::migrate_key(slot, importer) {}
            sleep_ms(10 + below(2_500));
            cluster::move_slot(slot, importer);
            sleep_ms(1_100);

            assert_eq!(rival.force_unlock(b"job"), Ok(1));
            assert_eq!(lease.wait_lost(SOON_MS as i64, None), Ok(true));
            drop(lease);
            close(holder, &[]);
            close(rival, &[]);
        });
    }
}
