//! To which masters a client connects, and when.

use modelled::core::report::Status;
use modelled::engine::{Options, Redlock};
use modelled::explore::explore_long;
use modelled::servers::{self, cluster};

use super::{PATIENCE_MS, assert_names, client, name_on, replica_of, sleep_ms, try_lock, url, use_lock};
use crate::{SOON_MS, close, within};

fn connections(servers: &[usize]) -> Vec<usize> {
    servers.iter().map(|&server| servers::logins(server).len()).collect()
}

#[test]
fn a_client_connects_to_a_master_when_it_first_needs_it() {
    explore_long(3, || {
        let masters = cluster::form(4);
        let handle = client(masters[1]);
        sleep_ms(60_000);
        assert_eq!(connections(&masters), [0, 1, 0, 0]);
        for _ in 0..2 {
            use_lock(&handle, &name_on(masters[3]));
        }
        assert_eq!((connections(&masters), servers::connects(), cluster::refusals("MOVED")), (vec![0, 1, 0, 1], 2, 0));
        close(handle, &[]);
        assert_eq!(servers::open_connections(), 0);
    });
}

#[test]
fn the_url_may_name_a_replica_or_a_master_without_slots() {
    explore_long(3, || {
        let masters = cluster::form(3);
        for seed in [replica_of(masters[2]), cluster::join()] {
            let handle = Redlock::new(&[url(seed)], &Options::default()).expect("a valid URL");
            masters.iter().for_each(|&master| use_lock(&handle, &name_on(master)));
            assert_eq!((connections(&masters), connections(&[seed])), (vec![1; 3], vec![0]));
            close(handle, &[]);
        }
    });
}

#[test]
fn a_cluster_of_128_masters_works_even_after_failovers() {
    explore_long(1, || {
        let masters = cluster::form(128);
        let handle = client(masters[100]);
        masters.iter().for_each(|&master| use_lock(&handle, &name_on(master)));
        assert_eq!((connections(&masters), cluster::refusals("MOVED")), (vec![1; 128], 0));
        let successors = [0, 127].map(|number| replica_of(masters[number]));
        successors.iter().for_each(|&successor| cluster::fail_over(successor, true));
        successors.iter().for_each(|&successor| use_lock(&handle, &name_on(successor)));
        close(handle, &[]);
    });
}

#[test]
fn with_129_masters_the_error_advises_a_tag_which_then_works() {
    explore_long(1, || {
        let masters = cluster::form(129);
        let handle = Redlock::new(&[url(masters[0])], &Options::default()).expect("a valid URL");
        let error = within(SOON_MS, || try_lock(&handle, "job")).expect_err("too many masters");
        let message = error.to_string();
        assert!(error.status == Status::Config && message.contains("128") && message.contains("hash tag"), "{error}");
        close(handle, &[]);
        let tagged = super::client_with(&url(masters[0]), &Options { key_prefix: "{a}:".into(), ..Options::default() });
        let _lease = try_lock(&tagged, "job").expect("a free lock");
        close(tagged, &["{a}:job"]);
    });
}

#[test]
fn a_client_is_ready_as_long_as_any_master_answers() {
    explore_long(3, || {
        let masters = cluster::form(3);
        let handle = client(masters[0]);
        for &master in &masters[..2] {
            servers::stop(master);
            sleep_ms(SOON_MS);
            within(SOON_MS, || handle.wait_ready(1_000, None)).expect("another master");
        }
        servers::stop(masters[2]);
        sleep_ms(SOON_MS);
        let error = within(1_000 + SOON_MS, || handle.wait_ready(1_000, None)).expect_err("no master");
        assert_eq!(error.status, Status::NoQuorum, "{error}");
        servers::start(masters[1]);
        within(PATIENCE_MS, || handle.wait_ready(-1, None)).expect("one master is back");
        close(handle, &[]);
    });
}

#[test]
fn a_new_client_is_ready_although_the_master_of_the_replica_in_its_url_is_dead() {
    explore_long(3, || {
        let masters = cluster::form(3);
        let seed = replica_of(masters[0]);
        servers::stop(masters[0]);
        let handle = Redlock::new(&[url(seed)], &Options::default()).expect("a valid URL");
        within(SOON_MS, || handle.wait_ready(1_000, None)).expect("another master");
        use_lock(&handle, &name_on(masters[2]));
        assert_names(try_lock(&handle, &name_on(masters[0])).expect_err("a dead master"), masters[0]);
        close(handle, &[]);
    });
}
