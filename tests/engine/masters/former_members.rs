//! Servers that have left the cluster, and other servers that have got their addresses.

use modelled::core::report::Status;
use modelled::core::slot::HASH_SLOTS;
use modelled::engine::{LockRequest, Options, Redlock};
use modelled::explore::explore_long;
use modelled::servers::deployment::{self, BALANCER, Deployment};
use modelled::servers::{self, cluster};

use super::{
    PATIENCE_MS, address, client, client_with, hold, name_on, replica_of, sleep_ms, slot_of, try_lock, url, use_lock,
};
use crate::{SOON_MS, request, within};

const TAG: &str = "{a}:";

/// Who answers at the address of a former member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Newcomer {
    OtherCluster,
    OtherPassword,
    Standalone,
    /// The former member itself, which has joined another cluster and has kept its id.
    SameId,
}

impl Newcomer {
    const WITH_OTHER_ID: [Newcomer; 3] = [Newcomer::OtherCluster, Newcomer::OtherPassword, Newcomer::Standalone];

    /// A new replica replaces the master, whose address is then reused. Returns the new master.
    fn replace(self, master: usize) -> usize {
        let successor = replica_of(master);
        cluster::fail_over(successor, true);
        cluster::reset(master);
        self.take_address(master);
        successor
    }

    fn take_address(self, server: usize) {
        deployment::reuse_address(server, self == Newcomer::SameId);
        match self {
            Newcomer::Standalone => deployment::make_standalone(server),
            Newcomer::OtherPassword => deployment::require_other_password(server),
            Newcomer::OtherCluster | Newcomer::SameId => {}
        }
    }
}

fn options(prefix: &str) -> Options {
    Options { key_prefix: prefix.into(), ..Options::default() }
}

#[test]
fn whoever_has_the_last_address_of_a_master_gets_no_lock() {
    for newcomer in Newcomer::WITH_OTHER_ID.into_iter().chain([Newcomer::SameId]) {
        // The server with the same id would keep an existing connection.
        for (was_connected, uses_slots) in [(false, false), (newcomer != Newcomer::SameId, false), (false, true)] {
            println!("{newcomer:?}, connected: {was_connected}, only CLUSTER SLOTS: {uses_slots}");
            explore_long(2, move || {
                let masters = cluster::form(3);
                if uses_slots {
                    deployment::forbid("cluster|nodes");
                }
                let (handle, names) = (client(masters[0]), [1, 2].map(|at| name_on(masters[at])));
                if was_connected {
                    use_lock(&handle, &names[0]);
                }
                newcomer.replace(masters[1]);
                sleep_ms(SOON_MS);
                names.iter().for_each(|name| use_lock(&handle, name));
            });
        }
    }
}

#[test]
fn the_address_of_a_dead_master_may_be_reused_while_the_cluster_still_names_it() {
    for (newcomer, prefix) in Newcomer::WITH_OTHER_ID.into_iter().flat_map(|it| [(it, ""), (it, TAG)]) {
        for count in [1, 3] {
            println!("{newcomer:?} with the prefix {prefix:?}, and {count} masters");
            explore_long(1, move || {
                let key = format!("{prefix}job");
                cluster::form(count);
                let master = cluster::owner(slot_of(&key));
                let successor = replica_of(master);
                let handle = client_with(&url(successor), &options(prefix));
                cluster::mark_failed(master);
                newcomer.take_address(master);
                sleep_ms(SOON_MS);
                let wanted = LockRequest { wait_ms: 5_000, ..request("job") };
                let error = handle.lock(&wanted).expect_err("no master");
                assert_eq!((error.status, servers::keys(key.as_bytes())), (Status::NoQuorum, 0), "{error}");
                cluster::fail_over(successor, false);
                let _lease = handle.lock(&LockRequest { wait_ms: 60_000, ..wanted }).expect("the new master");
                assert!(servers::has_key(successor, key.as_bytes()));
            });
        }
    }
}

#[test]
fn while_the_url_is_dead_a_remembered_member_counts_only_if_it_is_of_the_same_cluster() {
    for (newcomer, prefix) in Newcomer::WITH_OTHER_ID.into_iter().flat_map(|it| [(it, ""), (it, TAG)]) {
        println!("{newcomer:?} with the prefix {prefix:?}");
        explore_long(2, move || {
            let masters = cluster::form(3);
            let name = name_on(masters[0]);
            let key = format!("{prefix}{name}");
            cluster::move_slot(slot_of(&key), masters[0]);
            let handle = client_with(&url(masters[0]), &options(prefix));
            newcomer.replace(masters[1]);
            let successor = replica_of(masters[0]);
            [masters[0], masters[2]].into_iter().for_each(servers::stop);
            cluster::fail_over(successor, true);

            let wanted = LockRequest { wait_ms: 10_000, ..request(&name) };
            let error = handle.lock(&wanted).expect_err("no member answers");
            assert_eq!((error.status, servers::keys(key.as_bytes())), (Status::NoQuorum, 0), "{error}");
            servers::start(masters[2]);
            let _lease = within(PATIENCE_MS, || handle.lock(&wanted)).expect("a member knows the new master");
            assert!(servers::has_key(successor, key.as_bytes()));
        });
    }
}

#[test]
fn a_client_knows_its_cluster_by_what_any_master_has_said_last() {
    explore_long(2, || {
        let masters = cluster::form(3);
        let handle = client(masters[0]);
        let _held = hold(&handle, &name_on(masters[1]));
        let mut last = masters.clone();
        for at in [0, 2, 1] {
            last[at] = Newcomer::OtherCluster.replace(masters[at]);
            // The URL leads to another cluster too, which must not be asked.
            servers::stop(masters[0]);
            sleep_ms(PATIENCE_MS);
        }
        last.iter().for_each(|&master| use_lock(&handle, &super::names_on(master).nth(1).expect("a name")));
    });
}

#[test]
fn a_cluster_that_was_rebuilt_behind_the_same_url_keeps_working() {
    for prefix in ["", TAG] {
        explore_long(3, move || {
            let old = cluster::form(3);
            deployment::deploy(Deployment { backend: old[0], ..Deployment::default() });
            let handle = client_with(&format!("redis://{BALANCER}"), &options(prefix));
            try_lock(&handle, &name_on(old[1])).and_then(|lease| lease.unlock()).expect("a free lock");
            old.into_iter().for_each(servers::stop);
            let new = cluster::form(4);
            deployment::deploy(Deployment { backend: new[3], ..Deployment::default() });
            sleep_ms(SOON_MS);
            for name in new.into_iter().map(name_on) {
                let _lease = within(SOON_MS, || try_lock(&handle, &name)).expect("a free lock");
                let key = format!("{prefix}{name}");
                assert!(servers::has_key(cluster::owner(slot_of(&key)), key.as_bytes()));
            }
        });
    }
}

#[test]
fn if_moved_leads_to_another_cluster_the_url_is_asked_before_a_call_fails() {
    explore_long(3, || {
        let (masters, slot) = (cluster::form(3), slot_of(TAG));
        cluster::move_slot(slot, masters[0]);
        let handle = client_with(&url(masters[1]), &options(TAG));
        let foreign = cluster::join();
        deployment::reuse_address(foreign, false);
        cluster::move_slot(slot, masters[2]);
        cluster::assign(masters[0], slot, foreign);
        let _lease = within(SOON_MS, || try_lock(&handle, "job")).expect("a free lock");
        assert!(servers::has_key(masters[2], format!("{TAG}job").as_bytes()));
    });
}

#[test]
fn a_host_in_the_url_that_has_left_the_cluster_is_passed_over() {
    for (prefix, uses_slots) in [("", false), ("", true), (TAG, false)] {
        explore_long(2, move || {
            let (masters, removed) = (cluster::form(3), cluster::join());
            if uses_slots {
                deployment::forbid("cluster|nodes");
            }
            cluster::reset(removed);
            let handle = client_with(&format!("{},{}", url(removed), address(masters[0])), &options(prefix));
            masters.iter().for_each(|&master| _ = try_lock(&handle, &name_on(master)).expect("a free lock"));

            let alone = Redlock::new(&[url(removed)], &options(prefix)).expect("a valid URL");
            let error = alone.wait_ready(1_000, None).expect_err("it has no slots");
            assert!(error.status == Status::NoQuorum && error.message.contains("CLUSTERDOWN"), "{error}");
        });
    }
}

#[test]
fn after_a_configuration_error_at_the_second_host_the_first_is_tried_again() {
    explore_long(2, || {
        let masters = cluster::form(2);
        servers::stop(masters[0]);
        deployment::require_other_password(masters[1]);
        let hosts = format!("{},{}", url(masters[0]), address(masters[1]));
        let handle = Redlock::new(&[hosts], &Options::default()).expect("a valid URL");
        assert_eq!(try_lock(&handle, &name_on(masters[0])).expect_err("no login").status, Status::Config);
        servers::start(masters[0]);
        sleep_ms(PATIENCE_MS);
        use_lock(&handle, &name_on(masters[0]));
    });
}

#[test]
fn an_error_puts_each_fault_next_to_the_address_that_had_it() {
    explore_long(2, || {
        let masters = cluster::form(3);
        let (handle, name) = (client(masters[0]), name_on(cluster::owner(HASH_SLOTS / 2)));
        masters.iter().copied().for_each(servers::stop);
        for _ in 0..6 {
            let message = try_lock(&handle, &name).expect_err("no member").message.clone();
            let (before, failed) = message.rsplit_once(": connection refused (").expect("a refusal");
            let named = before.rsplit(": ").next().expect("an address");
            assert!(!named.starts_with("10.") || failed.starts_with(named), "{message}");
            sleep_ms(500);
        }
    });
}
