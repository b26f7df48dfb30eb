//! A host name with several addresses, of which some lead to a useless server.

use modelled::explore::explore_long;
use modelled::servers::cluster;

use super::*;
use crate::{SOON_MS, within};

const SERVERS: &str = "redis://0-1-2.test";

#[test]
fn replicas_give_way_to_the_master_within_one_call() {
    for is_new_client in [true, false] {
        explore_long(10, move || {
            let cluster = Cluster::start(3);
            let earlier = (!is_new_client).then(|| connected(SERVERS));
            sentinel::demote(0);
            sentinel::demote(1);
            cut(&cluster, 0);

            let handle = earlier.unwrap_or_else(|| client(SERVERS));
            within(SOON_MS, || assert_locks_on(&handle, 2));
        });
    }
}

#[test]
fn a_pod_that_is_no_member_gives_way_to_one_that_is_within_one_call() {
    explore_long(5, || {
        let master = cluster::form(1)[0];
        let stray = cluster::join();
        cluster::reset(stray);

        within(SOON_MS, || assert_locks_on(&client(&format!("redis://{stray}-{master}.test")), master));
    });
}

#[test]
fn only_the_first_attempt_of_an_outage_tries_several_addresses() {
    explore_long(5, || {
        Cluster::start(5);
        (0..4).for_each(sentinel::demote);
        let handle = client("redis://0-1-2-3-4.test");

        for connects in [3, 4] {
            try_lock(&handle, "job").expect_err("only replicas so far");
            assert_eq!(servers::connects(), connects);
            sleep(ms(1_000));
        }
        assert_locks_on(&handle, 4);
    });
}

#[test]
fn a_client_returns_to_the_address_that_has_worked() {
    explore_long(5, || {
        let cluster = Cluster::start(3);
        let handle = connected(SERVERS);
        for _ in 0..3 {
            cut(&cluster, 0);
            assert_locks_on(&handle, 0);
        }
    });
}
