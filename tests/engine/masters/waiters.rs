//! Waiters keep their order when their slot moves, and still notice a release.

use std::sync::{Arc, Mutex};
use std::thread;

use modelled::engine::Options;
use modelled::explore::explore_long;
use modelled::fixture::Proxy;
use modelled::net::sys::below;
use modelled::servers::cluster;

use super::{client, client_with, hold, migrate, name_on, sleep_ms, slot_of};
use crate::{close, join, request, within};

const WAITERS: usize = 4;

/// Lets clients wait for a lock of the first master, one after another, and calls `change` before the lock is released.
/// Everything that the first waiter sends or receives takes `delay_ms` longer from then on.
fn assert_order_is_kept(delay_ms: u64, change: impl FnOnce(&[usize], &str)) {
    let masters = cluster::form(3);
    let (holder, name, proxy) = (client(masters[0]), name_on(masters[0]), Proxy::to(masters[0] as u16));
    let (held, order) = (hold(&holder, &name), Arc::new(Mutex::new(Vec::new())));
    let start = |number: usize| {
        let handle =
            if number == 0 { client_with(&proxy.url(), &Options::default()) } else { client(masters[number % 3]) };
        let (order, wanted) = (Arc::clone(&order), request(&name));
        let waiter = thread::spawn(move || {
            let lease = handle.lock(&wanted).expect("a lock");
            order.lock().unwrap().push(number);
            sleep_ms(5);
            lease.unlock().expect("a release");
            handle.close(true, -1).expect("all masters answer");
        });
        sleep_ms(300);
        waiter
    };
    let waiters: Vec<_> = (0..WAITERS).map(start).collect();
    proxy.delay(delay_ms);
    change(&masters, &name);
    held.unlock().expect("a release");
    within(1_000 + 30 * delay_ms, || join(waiters));
    assert_eq!(*order.lock().unwrap(), Vec::from_iter(0..WAITERS));
    close(holder, &[&name]);
}

/// The lock is released before, while or after the waiters notice the move. The longest time is no multiple of the
/// interval at which waiters check for a standstill, because one that finds the lock free at that moment may take it.
fn linger() {
    sleep_ms([0, 1, 20, 200, 3_070][below(5) as usize]);
}

#[test]
fn on_a_known_master() {
    explore_long(10, || {
        assert_order_is_kept(0, |masters, name| {
            if below(2) == 0 {
                migrate(slot_of(name), masters[1])
            } else {
                cluster::move_slot(slot_of(name), masters[1])
            }
            linger();
        });
    });
}

#[test]
fn on_a_new_master_to_which_the_first_waiter_connects_slowly() {
    explore_long(10, || {
        assert_order_is_kept(15, |_, name| {
            cluster::move_slot(slot_of(name), cluster::join());
            linger();
        });
    });
}

#[test]
fn when_the_keys_of_the_queue_are_on_two_masters_for_a_while() {
    explore_long(10, || {
        assert_order_is_kept(0, |masters, name| {
            cluster::begin_migration(slot_of(name), masters[1]);
            // The first keys are the lock and the queue, and the places stay behind.
            (0..2).for_each(|_| assert!(cluster::migrate_key(slot_of(name), masters[1])));
            while cluster::refusals("TRYAGAIN") < WAITERS as u64 {
                sleep_ms(10);
            }
            cluster::move_slot(slot_of(name), masters[1]);
            linger();
        });
    });
}

#[test]
fn when_only_some_places_have_reached_the_importer() {
    explore_long(10, || {
        assert_order_is_kept(0, |masters, name| {
            cluster::begin_migration(slot_of(name), masters[1]);
            // The lock, the queue, and all places but one.
            (0..=WAITERS).for_each(|_| assert!(cluster::migrate_key(slot_of(name), masters[1])));
            sleep_ms(700);
            cluster::move_slot(slot_of(name), masters[1]);
            linger();
        });
    });
}

#[test]
fn after_a_planned_failover() {
    explore_long(10, || {
        assert_order_is_kept(0, |masters, _| {
            cluster::fail_over(super::replica_of(masters[0]), true);
            sleep_ms(3_070);
        });
    });
}

#[test]
fn a_release_on_the_importer_is_noticed_after_the_retry_delay() {
    explore_long(5, || {
        let masters = cluster::form(3);
        let (holder, handle, name) = (client(masters[0]), client(masters[0]), name_on(masters[0]));
        let (held, wanted) = (hold(&holder, &name), request(&name));
        let waiter = thread::spawn(move || handle.lock(&wanted)?.unlock().and_then(|()| handle.close(true, -1)));
        sleep_ms(100);
        cluster::begin_migration(slot_of(&name), masters[1]);
        while cluster::migrate_key(slot_of(&name), masters[1]) {}
        sleep_ms(10 + below(500));
        held.unlock().expect("a release");
        within(300, || join([waiter]).remove(0)).expect("a lock");
        close(holder, &[&name]);
    });
}
