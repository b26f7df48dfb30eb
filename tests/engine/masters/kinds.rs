//! Every lock type, and the names that a cluster restricts.

use std::sync::{Arc, Mutex};
use std::thread;

use modelled::core::report::Status;
use modelled::engine::{LockRequest, Options, Redlock};
use modelled::explore::explore_long;
use modelled::servers::{self, cluster, resharding};

use super::{assert_held, client, hold, name_on, sleep_ms, stagger, url, use_lock};
use crate::{SOON_MS, close, join, request, within};

/// Each lock type, and how many clients may hold it together.
fn kinds() -> [(LockRequest, usize); 6] {
    let plain = || LockRequest { wait_ms: 10_000, ..request("{job}") };
    [
        (plain(), 1),
        (LockRequest { fence: true, ..plain() }, 1),
        (LockRequest { more_resources: vec![b"{job}:more".to_vec()], fence: true, ..plain() }, 1),
        (LockRequest { min_hold_ms: 50, ..plain() }, 1),
        (LockRequest { limit: 2, ..plain() }, 2),
        (LockRequest { shared: true, ..plain() }, 3),
    ]
}

#[test]
fn every_lock_type_keeps_its_limit_and_its_fencing_order_while_its_slot_moves() {
    for (wanted, limit) in kinds() {
        explore_long(4, move || {
            let masters = cluster::form(3);
            resharding::begin();
            let state = Arc::new(Mutex::new((0, None)));
            let start = |&master: &usize| {
                let (handle, wanted, state) = (client(master), wanted.clone(), Arc::clone(&state));
                thread::spawn(move || {
                    for _ in 0..4 {
                        let lease = handle.lock(&wanted).expect("a lock");
                        let (holders, last) = *state.lock().unwrap();
                        assert!(holders < limit && (!wanted.fence || lease.fence() > last));
                        let mut locked = state.lock().unwrap();
                        *locked = (locked.0 + 1, lease.fence());
                        drop(locked);
                        stagger();
                        lease.extend(60_000).expect("an extension");
                        handle.extend_token(b"{job}", lease.token(), 60_000).expect("an extension by token");
                        state.lock().unwrap().0 -= 1;
                        lease.unlock().expect("a release");
                    }
                    close(handle, &[]);
                })
            };
            join(masters.iter().map(start).collect::<Vec<_>>());
            sleep_ms(2_000);
            assert_eq!(servers::keys(b"{job}") + servers::keys(b"{job}:more"), 0);
        });
    }
}

#[test]
fn a_lock_with_keys_in_several_slots_fails_at_once_even_as_the_first_call() {
    explore_long(3, || {
        let masters = cluster::form(3);
        let names = [name_on(masters[0]), name_on(masters[1])];
        let both = LockRequest { more_resources: vec![names[1].clone().into()], ..request(&names[0]) };
        for (wanted, cause) in [(both, "same hash tag"), (LockRequest { fence: true, ..request("a}b") }, "fencing")] {
            let handle = Redlock::new(&[url(masters[0])], &Options::default()).expect("a valid URL");
            for _ in 0..2 {
                let error = within(SOON_MS, || handle.lock(&wanted)).expect_err("an impossible lock");
                assert!(error.status == Status::Config && error.to_string().contains(cause), "{error}");
            }
            use_lock(&handle, &names[1]);
            close(handle, &[&names[0], &names[1], "a}b"]);
        }
    });
}

#[test]
fn a_name_with_a_brace_but_no_tag_can_be_waited_for() {
    explore_long(3, || {
        let masters = cluster::form(3);
        let (handle, other) = (client(masters[0]), client(masters[1]));
        let held = hold(&other, "a}b");
        let waiter = thread::spawn({
            let handle = handle.clone();
            move || handle.lock(&request("a}b"))
        });
        sleep_ms(1_000);
        held.unlock().expect("a release");
        let lease = within(SOON_MS, || join([waiter]).remove(0)).expect("a lock");
        assert_held(&lease);
        assert_eq!(cluster::refusals("CROSSSLOT"), 0);
        close(handle, &["a}b"]);
        close(other, &[]);
    });
}

#[test]
fn a_name_may_be_longer_than_any_reply() {
    explore_long(1, || {
        let masters = cluster::form(2);
        let (handle, name) = (client(masters[0]), format!("{{{}}}{}", name_on(masters[0]), "x".repeat(300_000)));
        use_lock(&handle, &name);
        cluster::begin_migration(super::slot_of(&name), masters[1]);
        super::try_lock(&handle, &name).expect("a free lock").unlock().expect("a release");
        close(handle, &[&name]);
    });
}
