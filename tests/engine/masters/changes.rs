//! Masters that are added to the cluster or removed from it.

use std::thread;

use modelled::engine::{LockRequest, Redlock};
use modelled::explore::explore_long;
use modelled::net::sys::below;
use modelled::servers::{self, cluster};

use super::{assert_survive, client, hold, migrate, name_on, names_on, sleep_ms, slot_of, stagger, try_lock, use_lock};
use crate::{SOON_MS, close, join, request, within};

/// Starts a thread for each name, which uses its lock a few times.
fn start_callers(handle: &Redlock, names: &[String]) -> Vec<thread::JoinHandle<()>> {
    let start = |name: &String| {
        let (handle, name) = (handle.clone(), name.clone());
        thread::spawn(move || {
            for _ in 0..8 {
                let lease = within(SOON_MS, || try_lock(&handle, &name)).expect("a free lock");
                stagger();
                within(SOON_MS, || lease.unlock()).expect("a release");
            }
        })
    };
    names.iter().map(start).collect()
}

#[test]
fn a_new_master_takes_over_held_and_busy_locks_even_from_a_lone_master() {
    for count in [1, 3] {
        explore_long(15, move || {
            let masters = cluster::form(count);
            let (handle, names) = (client(masters[0]), Vec::from_iter(names_on(masters[count - 1]).take(4)));
            let leases = [hold(&handle, &names[0]), hold(&handle, &names[1])];
            let (callers, new) = (start_callers(&handle, &names[2..]), cluster::join());
            for name in [&names[2], &names[0]] {
                stagger();
                if below(2) == 0 { migrate(slot_of(name), new) } else { cluster::move_slot(slot_of(name), new) }
            }
            join(callers);
            assert_survive(&leases);
            close(handle, &[&names[2], &names[3]]);
        });
    }
}

#[test]
fn a_waiter_on_a_lone_master_follows_its_lock_to_the_second() {
    explore_long(10, || {
        let first = cluster::form(1)[0];
        let (handle, other) = (client(first), client(first));
        let held = hold(&other, "job");
        let waiter = thread::spawn({
            let handle = handle.clone();
            move || handle.lock(&LockRequest { fence: true, ..request("job") })
        });
        sleep_ms(500);
        migrate(slot_of("job"), cluster::join());
        sleep_ms(below(2) * 3_000);
        held.unlock().expect("a release");
        let _lease = within(400, || join([waiter]).remove(0)).expect("a lock");
        close(handle, &["job"]);
        close(other, &["job"]);
    });
}

/// What becomes of a master that has given away its last slot.
#[derive(Debug, Clone, Copy)]
enum End {
    Stays,
    Replicates,
    IsReset,
    IsShutDown,
}

impl End {
    fn drain(self, master: usize, successor: usize) {
        cluster::drain(master, successor);
        match self {
            End::Stays => {}
            End::Replicates => cluster::replicate(master, successor),
            End::IsReset => cluster::reset(master),
            End::IsShutDown => {
                cluster::reset(master);
                servers::stop(master);
            }
        }
    }
}

/// Runs a scenario in which the first master is in the URL, the second has been used, and the third has not. Each of them
/// is drained in turn, to an old master and to a new one.
fn with_each_drained(scenario: fn(&Redlock, usize, &dyn Fn())) {
    for (drained, is_successor_new) in (0..3).flat_map(|drained| [(drained, false), (drained, true)]) {
        for end in [End::Stays, End::Replicates, End::IsReset, End::IsShutDown] {
            println!("Master {drained}: {end:?}, and the successor is new: {is_successor_new}");
            explore_long(1, move || {
                let masters = cluster::form(4);
                let (handle, drained) = (client(masters[0]), masters[drained]);
                use_lock(&handle, &name_on(masters[1]));
                let successor = if is_successor_new {
                    cluster::join()
                } else {
                    masters[1 + 2 * usize::from(drained == masters[1])]
                };
                scenario(&handle, drained, &|| end.drain(drained, successor));
                sleep_ms(2_000);
                assert_eq!(servers::logins(drained).len(), 0, "a server without slots keeps a connection");
                assert_eq!(handle.node_notes().expect("notes").concat(), "");
                close(handle, &[]);
            });
        }
    }
}

#[test]
fn an_idle_client_finds_the_slots_of_a_drained_master_at_the_first_call() {
    with_each_drained(|handle, drained, drain| {
        let names: Vec<_> = names_on(drained).take(20).collect();
        drain();
        sleep_ms(60_000);
        names.iter().for_each(|name| use_lock(handle, name));
        // A second name can be tried, and cleaned up, while the list of slots is on its way.
        assert!(cluster::refusals("MOVED") <= 4, "each slot is learned by itself");
    });
}

#[test]
fn held_locks_survive_the_removal_of_their_master() {
    with_each_drained(|handle, drained, drain| {
        let leases: Vec<_> = names_on(drained).take(3).map(|name| hold(handle, &name)).collect();
        drain();
        assert_survive(&leases);
    });
}

#[test]
fn a_master_that_is_drained_slot_by_slot_loses_its_connection() {
    explore_long(3, || {
        let masters = cluster::form(3);
        let (handle, names) = (client(masters[0]), Vec::from_iter(names_on(masters[0]).take(3)));
        cluster::move_slot(slot_of(&names[0]), masters[1]);
        use_lock(&handle, &names[0]);
        cluster::drain(masters[0], masters[1]);
        use_lock(&handle, &names[1]);
        sleep_ms(2_000);
        cluster::reset(masters[0]);
        servers::stop(masters[0]);
        sleep_ms(SOON_MS);
        use_lock(&handle, &names[2]);
        let connects = servers::connects();
        sleep_ms(10_000);
        use_lock(&handle, &names[2]);
        assert_eq!((servers::connects(), handle.node_notes().expect("notes").concat()), (connects, String::new()));
        close(handle, &[]);
    });
}

/// The limit on masters applies to those that the cluster has at one time.
#[test]
fn a_client_outlives_any_number_of_masters() {
    explore_long(1, || {
        let mut masters = cluster::form(2);
        let handle = client(masters[0]);
        let leases = [hold(&handle, &name_on(masters[0]))];
        for _ in 0..135 {
            let (old, new) = (masters.remove(0), cluster::join());
            End::IsShutDown.drain(old, new);
            masters.push(new);
            sleep_ms(SOON_MS);
            use_lock(&handle, &names_on(new).nth(1).expect("a name"));
        }
        assert_survive(&leases);
        close(handle, &[]);
    });
}
