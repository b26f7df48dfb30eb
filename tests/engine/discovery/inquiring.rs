//! A client whose master lacks a replica asks each Sentinel about a failover before it takes a lock.

use std::thread;
use std::time::{Duration, Instant};

use modelled::explore::explore_long;
use modelled::servers::replication;

use super::*;

/// Starts the servers, of which `NEW` and `FOREIGN` are the replicas of `OLD`.
fn start_with_replicas() -> Cluster {
    let cluster = start();
    set_views(View { replicas: Some(2), ..View::of(OLD) });
    for replica in [NEW, FOREIGN] {
        replication::follow(replica, OLD, 100_000);
    }
    cluster
}

fn time_to_lock_on(handle: &Redlock, server: usize) -> Duration {
    let began = Instant::now();
    assert_locks_on(handle, server);
    began.elapsed()
}

#[test]
fn a_lock_call_between_the_promotion_and_its_announcement_goes_to_the_new_master() {
    for (leader, is_new_client) in SENTINELS.into_iter().flat_map(|leader| [(leader, false), (leader, true)]) {
        explore_long(2, move || {
            let _cluster = start_with_replicas();
            let earlier = (!is_new_client).then(|| connected(LIST));
            sentinel::begin_failover(leader);
            replication::promote(NEW, OLD);
            let announcer = thread::spawn(move || {
                sleep(ms(1_000));
                sentinel::announce(leader, NEW, true);
            });

            let took = time_to_lock_on(&earlier.unwrap_or_else(|| client(LIST)), NEW);
            assert!(took < ms(1_200), "{took:?}");
            announcer.join().expect("no panic");
        });
    }
}

#[test]
fn a_replica_in_maintenance_costs_one_connection_to_each_sentinel() {
    explore_long(2, || {
        let _cluster = start_with_replicas();
        let handle = connected(LIST);
        let before = listened_to();
        replication::demote(NEW);

        assert_eq!(connects_during(|| assert!(time_to_lock_on(&handle, OLD) < ms(50))), 3);
        assert_eq!(connects_during(|| assert_locks_on(&handle, OLD)), 0);
        sleep(ms(10));
        assert_eq!(listened_to(), before);
    });
}

#[test]
fn a_holder_that_takes_no_new_lock_asks_nobody() {
    explore_long(2, || {
        let _cluster = start_with_replicas();
        let lease = hold(&connected(LIST), "job");
        replication::demote(NEW);
        assert_eq!(connects_during(|| sleep(ms(10_000))), 0);
        lease.unlock().expect("it was held throughout");
    });
}

#[test]
fn a_failover_that_is_never_announced_delays_one_call_and_fails_none() {
    explore_long(2, || {
        let _cluster = start_with_replicas();
        let handle = connected(LIST);
        sentinel::begin_failover(SENTINELS[0]);
        replication::demote(NEW);

        let took = time_to_lock_on(&handle, OLD);
        assert!((ms(2_000)..ms(2_300)).contains(&took), "{took:?}");
        assert!(time_to_lock_on(&handle, OLD) < ms(50));
    });
}

#[test]
fn sentinels_that_hang_or_forbid_subscriptions_fail_no_call() {
    let faults: [fn(usize); 2] = [|server| servers::pause(server, true), sentinel::forbid_subscriptions];
    for fault in faults {
        explore_long(2, move || {
            let _cluster = start_with_replicas();
            let handle = connected(LIST);
            SENTINELS.into_iter().for_each(fault);
            replication::demote(NEW);
            let took = time_to_lock_on(&handle, OLD);
            assert!(took < ms(500), "{took:?}");
        });
    }
}
