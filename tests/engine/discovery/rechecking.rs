//! A client whose subscription has ended while it was idle asks the Sentinels before it takes another lock.

use std::time::Instant;

use modelled::explore::explore_long;

use super::*;

/// Returns an idle client whose Sentinel has closed the subscription.
fn without_subscription(cluster: &Cluster, url: &str) -> Redlock {
    let handle = connected(url);
    sleep(ms(5_000));
    cut(cluster, listened_to()[0]);
    handle
}

#[test]
fn an_idle_client_follows_a_failover_that_it_has_missed() {
    for url in [LIST, NAME] {
        explore_long(3, move || {
            let cluster = start();
            let handle = without_subscription(&cluster, url);
            announce(NEW);
            assert_locks_on(&handle, NEW);
        });
    }
}

#[test]
fn a_recheck_restores_the_subscription_and_is_not_repeated() {
    explore_long(3, || {
        let cluster = start();
        let handle = without_subscription(&cluster, LIST);
        assert_locks_on(&handle, OLD);

        sleep(ms(10));
        assert_eq!(listened_to().len(), 1);
        assert_eq!(connects_during(|| assert_locks_on(&handle, OLD)), 0);
    });
}

#[test]
fn the_master_stays_unless_two_sentinels_promptly_name_a_later_one() {
    let faults: [fn(); 5] = [
        || SENTINELS.into_iter().for_each(servers::stop),
        || SENTINELS.into_iter().for_each(|server| servers::pause(server, true)),
        || set_views(View { master: None, ..View::of(OLD) }),
        || set_views(View::of(FOREIGN)),
        || {
            set_views(View { epoch: 9, ..View::of(FOREIGN) });
            SENTINELS.into_iter().skip(1).for_each(servers::stop);
        },
    ];
    for fault in faults {
        explore_long(2, move || {
            let cluster = start();
            let handle = without_subscription(&cluster, LIST);
            fault();

            let began = Instant::now();
            assert_locks_on(&handle, OLD);
            assert!(began.elapsed() < ms(400), "{:?}", began.elapsed());
        });
    }
}

#[test]
fn a_holder_keeps_its_connection() {
    explore_long(2, || {
        let cluster = start();
        let handle = connected(LIST);
        let _lease = try_lock(&handle, "job").expect("a free lock");
        let connections = cluster[OLD].client_list();

        sleep(ms(10));
        cut(&cluster, listened_to()[0]);
        assert_locks_on(&handle, OLD);
        assert_eq!(cluster[OLD].client_list(), connections);
    });
}
