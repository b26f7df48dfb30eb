//! Forced unlocks whose hash slot moves.

use std::thread;

use modelled::core::report::Status;
use modelled::engine::{Lease, LockRequest, Options, RestartGuard};
use modelled::explore::explore_long;
use modelled::net::sys::below;
use modelled::servers::cluster;

use super::{client, client_with, name_on, sleep_ms, slot_of, stagger, try_lock, url};
use crate::request;

#[test]
fn a_slot_that_moves_at_any_step_costs_no_successor_its_lock() {
    explore_long(40, || {
        let masters = cluster::form(2);
        let name = name_on(masters[0]);
        let [waiter, operator] = [(); 2].map(|()| client(masters[0]));
        // Without the restart guard, nothing runs in the holder, as if its process had died.
        let holder = client_with(&url(masters[0]), &Options { restart_guard: RestartGuard::Off, ..Options::default() });
        let limit = 1 + below(3);
        let wanted = LockRequest { limit, ttl_ms: 60_000, min_hold_ms: below(2) * 50_000, ..request(&name) };
        let _stuck: Vec<Lease> = (0..limit).map(|_| holder.lock(&wanted).expect("room")).collect();

        thread::scope(|scope| {
            let waiting = scope.spawn(|| waiter.lock(&LockRequest { wait_ms: 5_000, ..wanted.clone() }));
            sleep_ms(50);
            let call = scope.spawn(|| operator.force_unlock(name.as_bytes()));
            stagger();
            cluster::move_slot(slot_of(&name), masters[1]);

            assert_eq!(call.join().expect("no panic"), Ok(limit as usize));
            let next = waiting.join().expect("no panic").expect("the lock");
            sleep_ms(3_000);
            next.unlock().expect("the successor has kept its lock");
        });
    });
}

#[test]
fn a_migration_allows_a_plain_lock_to_be_freed_and_hides_no_permit() {
    explore_long(5, || {
        let masters = cluster::form(2);
        let name = name_on(masters[0]);
        let pool = format!("{{{name}}}:pool");
        let [holder, operator] = [(); 2].map(|()| client(masters[0]));
        let _stuck = holder.lock(&request(&name)).expect("a free lock");
        let permits = [(); 2].map(|()| holder.lock(&LockRequest { limit: 2, ..request(&pool) }).expect("room"));
        permits[below(2) as usize].unlock().expect("a release");
        cluster::begin_migration(slot_of(&name), masters[1]);

        assert_eq!(operator.force_unlock(name.as_bytes()), Ok(1));
        try_lock(&operator, &name).expect("a free lock");
        assert_eq!(operator.force_unlock(pool.as_bytes()).expect_err("no list of holders").status, Status::NoQuorum);
    });
}
