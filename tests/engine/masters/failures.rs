//! Masters that are dead or hang, failovers, and what the client reports about them.

use std::thread;

use modelled::core::report::Status;
use modelled::core::stats::Stats;
use modelled::engine::{Event, LockRequest, Redlock};
use modelled::explore::explore_long;
use modelled::fixture::is_readable;
use modelled::servers::{self, cluster};

use super::{
    PATIENCE_MS, TTL_MS, assert_names, assert_survive, client, hold, name_on, names_on, replica_of, sleep_ms, slot_of,
    try_lock, use_lock, use_lock_within,
};
use crate::{SOON_MS, close, join, request, within};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    Dies,
    Hangs,
}

impl Fate {
    fn strike(self, server: usize) {
        if self == Fate::Dies { servers::stop(server) } else { servers::pause(server, true) }
    }

    fn end(self, server: usize) {
        if self == Fate::Dies { servers::start(server) } else { servers::pause(server, false) }
    }
}

/// Runs a scenario in which the first master is in the URL, the second has been used, and the third has not. Each of them
/// is the victim in turn.
fn with_each_victim(scenario: fn(&Redlock, &[usize], usize, Fate)) {
    for (victim, fate) in (0..3).flat_map(|victim| [(victim, Fate::Dies), (victim, Fate::Hangs)]) {
        println!("Master {victim}: {fate:?}");
        explore_long(2, move || {
            let masters = cluster::form(4);
            let handle = client(masters[0]);
            use_lock(&handle, &name_on(masters[1]));
            scenario(&handle, &masters, masters[victim], fate);
            handle.close(true, 1_000).expect("nothing is left");
        });
    }
}

#[test]
fn a_failed_master_affects_only_its_own_names() {
    with_each_victim(|handle, masters, victim, fate| {
        let (name, sound) = (name_on(victim), masters.iter().filter(|&&master| master != victim));
        fate.strike(victim);
        let caller = thread::spawn({
            let (handle, name) = (handle.clone(), name.clone());
            move || {
                for wait_ms in [0, 0, 3_000, 0] {
                    let wanted = LockRequest { wait_ms, ..request(&name) };
                    let error = within(wait_ms as u64 + PATIENCE_MS, || handle.lock(&wanted)).expect_err("no master");
                    assert_eq!(error.status, Status::NoQuorum, "{error}");
                    assert_names(error, victim);
                }
            }
        });
        for &master in sound.cycle().take(12) {
            sleep_ms(450);
            use_lock(handle, &name_on(master));
        }
        join([caller]);
        assert_names(
            handle.inspect(name.as_bytes()).map_or_else(|error| error.to_string(), |it| format!("{it:?}")),
            victim,
        );
        assert_names(handle.extend_token(name.as_bytes(), b"token", 1_000).expect_err("no master"), victim);
        fate.end(victim);
        sleep_ms(PATIENCE_MS);
        use_lock_within(crate::SETTLING_MS + SOON_MS, handle, &name);
    });
}

#[test]
fn a_waiter_whose_master_fails_is_not_told_that_the_lock_is_busy() {
    with_each_victim(|handle, masters, victim, fate| {
        let (other, name) = (client(masters[3]), name_on(victim));
        let _held = try_lock(&other, &name).expect("a free lock");
        let waiter = thread::spawn({
            let (handle, wanted) = (handle.clone(), LockRequest { wait_ms: 8_000, ..request(&name) });
            move || handle.lock(&wanted)
        });
        sleep_ms(500);
        fate.strike(victim);
        let error = join([waiter]).remove(0).expect_err("no master");
        assert_eq!(error.status, Status::NoQuorum, "{error}");
        assert_names(error, victim);
        assert_names(other.close(true, 500).expect_err("the lock stays taken"), victim);
        fate.end(victim);
    });
}

#[test]
fn the_loss_of_a_lease_names_its_master_and_spares_the_others() {
    with_each_victim(|handle, masters, victim, fate| {
        let (lost, kept) = (hold(handle, &name_on(victim)), hold(handle, &name_on(masters[3])));
        fate.strike(victim);
        assert!(lost.wait_lost(TTL_MS as i64, None).expect("a wait"));
        assert_names(lost.check().expect_err("a lost lease"), victim);
        assert_survive(&[kept]);
        fate.end(victim);
    });
}

#[test]
fn after_a_failover_the_first_call_finds_the_new_master() {
    with_each_victim(|handle, _, victim, fate| {
        let successor = replica_of(victim);
        fate.strike(victim);
        sleep_ms(5_000);
        cluster::mark_failed(victim);
        cluster::fail_over(successor, true);
        let name = name_on(successor);
        if fate == Fate::Hangs && !servers::logins(victim).is_empty() {
            // Only a request shows that an open connection is useless.
            assert_eq!(try_lock(handle, &name).expect_err("the old master").status, Status::NoQuorum);
            sleep_ms(PATIENCE_MS);
        }
        use_lock_within(if fate == Fate::Dies { SOON_MS } else { PATIENCE_MS }, handle, &name);
    });
}

#[test]
fn a_held_lock_survives_a_failover_even_if_the_replica_lacks_its_key() {
    with_each_victim(|handle, masters, victim, fate| {
        let (successor, leases) =
            (replica_of(victim), [victim, masters[3]].map(|master| hold(handle, &name_on(master))));
        fate.strike(victim);
        sleep_ms(1_500);
        cluster::mark_failed(victim);
        cluster::fail_over(successor, modelled::net::sys::below(2) == 0);
        assert_survive(&leases);
    });
}

#[test]
fn a_planned_failover_fails_no_call() {
    for victim in 0..3 {
        explore_long(5, move || {
            let masters = cluster::form(3);
            let (handle, successor) = (client(masters[0]), replica_of(masters[victim]));
            let lease = hold(&handle, &name_on(masters[1]));
            let names: Vec<_> = names_on(masters[victim]).skip(1).take(3).collect();
            let operator = thread::spawn(move || {
                super::stagger();
                cluster::fail_over(successor, true);
            });
            let start = |name: String| {
                let handle = handle.clone();
                thread::spawn(move || (0..4).for_each(|_| use_lock(&handle, &name)))
            };
            join(names.into_iter().map(start).chain([operator]).collect::<Vec<_>>());
            assert_survive(&[lease]);
            assert_eq!(servers::logins(masters[victim]).len(), 0, "a replica keeps a connection");
            close(handle, &[]);
        });
    }
}

/// Runs an event loop for a while, and returns what it is told about the node's connection.
fn node_events(handle: &Redlock) -> Vec<(bool, Box<str>)> {
    let (fd, mut events) = (handle.fd().expect("a descriptor"), Vec::new());
    for _ in 0..100 {
        is_readable(fd, 50);
        handle.process().expect("a working handle");
        while let Some(event) = handle.next_event().expect("a working handle") {
            if let Event::Node { node, is_up, note } = event {
                assert_eq!(node, 0);
                events.push((is_up, note));
            }
        }
    }
    events
}

#[test]
fn notes_and_events_name_a_failed_master_until_it_is_back_or_replaced() {
    for is_replaced in [false, true] {
        explore_long(3, move || {
            let masters = cluster::form(3);
            let (handle, victim) = (client(masters[0]), masters[1]);
            let state = || (handle.stats().expect("counters").nodes[0].is_up, handle.node_notes().expect("notes"));
            use_lock(&handle, &name_on(victim));
            assert_eq!(node_events(&handle), [(true, "".into())]);
            servers::stop(victim);
            let events = node_events(&handle);
            assert!(matches!(events[..], [(false, _)]), "{events:?}");
            assert_names(&events[0].1, victim);
            assert_eq!(state().0, 0);
            assert_names(state().1.concat(), victim);
            if is_replaced {
                cluster::fail_over(replica_of(victim), true)
            } else {
                servers::start(victim)
            }
            assert_eq!(node_events(&handle), [(true, "".into())]);
            assert!(state().0 == 1 && !state().1.concat().contains("refused"), "{:?}", state());
            close(handle, &[]);
        });
    }
}

fn counters(stats: &Stats) -> [u64; 12] {
    let Stats { attempts, acquired, contended, no_quorum, released, extended, .. } = *stats;
    let node = stats.nodes[0];
    let of_node = [node.requests, node.replies, node.timeouts, node.errors, node.reconnects, node.latency_ns_sum];
    [[attempts, acquired, contended, no_quorum, released, extended], of_node].concat().try_into().expect("twelve")
}

#[test]
fn counters_are_sums_that_never_go_back() {
    explore_long(5, || {
        let masters = cluster::form(3);
        let handle = client(masters[0]);
        let names: Vec<_> = masters.iter().map(|&master| name_on(master)).collect();
        let changes: [&dyn Fn(); 6] = [
            &|| {},
            &|| cluster::move_slot(slot_of(&names[0]), masters[2]),
            &|| cluster::fail_over(replica_of(masters[1]), true),
            &|| cluster::drain(cluster::owner(slot_of(&names[1])), masters[0]),
            &|| cluster::drain(masters[2], cluster::join()),
            &|| cluster::move_slot(slot_of(&names[1]), cluster::join()),
        ];
        let (mut before, mut locks) = (Stats::default(), 0);
        for change in changes {
            change();
            for name in &names {
                use_lock(&handle, name);
                locks += 1;
                let now = handle.stats().expect("counters");
                assert!(counters(&now).iter().zip(counters(&before)).all(|(now, before)| *now >= before), "{now:?}");
                assert_eq!((now.acquired, now.released, now.no_quorum, now.lost), (locks, locks, 0, 0));
                before = now;
            }
            sleep_ms(2_000);
        }
        close(handle, &[]);
    });
}
