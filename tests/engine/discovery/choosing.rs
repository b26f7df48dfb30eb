//! Which Sentinel a client believes, and how many it asks.

use modelled::core::report::Status;
use modelled::explore::explore_long;

use super::*;
use crate::handshakes::start_waiter;
use crate::{SOON_MS, within};

/// Runs a scenario with both forms of the URL, and with each Sentinel as the odd one.
fn in_every_position(scenario: impl Fn(&str, usize) + Copy + Send + Sync + 'static) {
    for url in [LIST, NAME] {
        for odd in SENTINELS {
            explore_long(1, move || scenario(url, odd));
        }
    }
}

#[test]
fn one_stale_empty_or_lone_sentinel_costs_no_call_and_no_lock() {
    let stale = View::of(NEW);
    let lone = View { peers: 0, epoch: 9, ..View::of(FOREIGN) };
    for view in [stale, View { is_down: true, ..stale }, View { master: None, ..stale }, lone] {
        in_every_position(move |url, odd| {
            let cluster = start();
            cluster[NEW].kill();
            sentinel::set_view(odd, view);

            let handle = client(url);
            let lease = within(SOON_MS, || hold(&handle, "job"));
            for _ in 0..4 {
                cut(&cluster, OLD);
                assert_locks_on(&handle, OLD);
            }
            lease.unlock().expect("it was held throughout");
        });
    }
}

#[test]
fn a_sentinel_of_another_set_is_outvoted_in_spite_of_its_epoch() {
    let foreign = View { epoch: 9, ..View::of(FOREIGN) };
    in_every_position(move |url, odd| {
        let cluster = start();
        let handle = connected(url);
        sentinel::set_view(odd, foreign);

        assert_locks_on(&client(LIST), OLD);
        for _ in 0..4 {
            cut(&cluster, OLD);
            assert_locks_on(&handle, OLD);
        }
    });
}

#[test]
fn without_agreement_a_new_client_follows_the_first_answer_unless_its_master_fails() {
    for [first, second, absent] in [[3, 4, 5], [3, 5, 4], [4, 5, 3]] {
        explore_long(1, move || {
            let cluster = start();
            servers::stop(absent);
            sentinel::set_view(first, View::of(OLD));
            sentinel::set_view(second, View { epoch: 9, ..View::of(NEW) });
            assert_locks_on(&client(LIST), OLD);

            cluster[OLD].kill();
            within(SOON_MS, || assert_locks_on(&client(LIST), NEW));
        });
    }
}

#[test]
fn a_sentinel_that_has_missed_the_failover_fails_no_call() {
    for is_demoted in [false, true] {
        in_every_position(move |url, odd| {
            let cluster = start();
            let handle = connected(url);
            set_views(View { epoch: 1, ..View::of(NEW) });
            sentinel::set_view(odd, View::of(OLD));

            sentinel::demote(OLD);
            cut(&cluster, OLD);
            if !is_demoted {
                cluster[OLD].kill();
            }
            within(SOON_MS, || assert_locks_on(&handle, NEW));
        });
    }
}

#[test]
fn a_client_does_not_return_to_a_master_that_has_come_back_as_a_set_of_its_own() {
    in_every_position(|url, odd| {
        let cluster = start();
        let handle = connected(url);
        set_views(View { epoch: 1, ..View::of(NEW) });
        sentinel::set_view(odd, View { peers: 0, ..View::of(OLD) });

        cluster[OLD].restart();
        assert_locks_on(&handle, NEW);
    });
}

#[test]
fn a_newer_epoch_beats_two_sentinels_whose_master_is_down() {
    in_every_position(|url, odd| {
        let cluster = start();
        cluster[OLD].stop();
        set_views(View { is_down: true, ..View::of(OLD) });
        sentinel::set_view(odd, View { epoch: 1, ..View::of(NEW) });

        within(SOON_MS, || assert_locks_on(&client(url), NEW));
    });
}

#[test]
fn a_client_asks_no_more_sentinels_than_it_needs() {
    for (url, peers, questions) in [(LIST, 2, 2), (NAME, 2, 1), (LIST, 0, 3), (NAME, 0, 3)] {
        explore_long(2, move || {
            let cluster = start();
            set_views(View { peers, ..View::of(OLD) });
            let handle = connected(url);
            assert_eq!((servers::connects(), servers::open_connections()), (questions + 1, 2));

            // The background thread may begin to reconnect before the next call does.
            let connects = connects_during(|| {
                cut(&cluster, OLD);
                assert_locks_on(&handle, OLD);
            });
            assert_eq!(connects, 2, "one Sentinel and the master");
        });
    }
}

#[test]
fn during_an_outage_each_attempt_asks_one_sentinel() {
    for url in [LIST, NAME] {
        explore_long(2, move || {
            let cluster = start();
            let handle = connected(url);
            let _lease = hold(&handle, "job");
            cluster[OLD].kill();
            set_views(View { is_down: true, ..View::of(OLD) });
            sleep(ms(3_000));

            let connects = connects_during(|| sleep(ms(10_000)));
            assert!((18..=22).contains(&connects), "{connects}");
            announce(NEW);
            assert!(start_waiter(handle, "next").join().expect("no panic") < ms(1_100));
        });
    }
}

#[test]
fn a_new_client_waits_only_briefly_for_second_opinions() {
    explore_long(3, || {
        let cluster = start();
        cluster[SENTINELS[1]].stop();
        cluster[SENTINELS[2]].stop();

        let _handle = within(200 + SOON_MS, || connected(&format!("{LIST}?connect_timeout=5s")));
        assert_eq!(listened_to(), [SENTINELS[0]]);
    });
}

#[test]
fn one_sentinel_that_hangs_fails_no_call() {
    in_every_position(|url, odd| {
        let cluster = start();
        cluster[odd].stop();
        within(500 + SOON_MS, || assert_locks_on(&client(url), OLD));
    });
}

#[test]
fn a_master_that_hangs_fails_a_call_after_one_connect_timeout() {
    for url in [LIST, NAME] {
        explore_long(2, move || {
            let cluster = start();
            let url = format!("{url}?connect_timeout=1s");
            let used = connected(&url);
            cut(&cluster, OLD);
            cluster[OLD].stop();

            for handle in [used, client(&url)] {
                let error = within(1_000 + SOON_MS, || try_lock(&handle, "job")).expect_err("no master");
                assert_eq!(error.status, Status::NoQuorum);
            }
        });
    }
}

#[test]
fn an_unknown_master_is_a_configuration_error_after_three_answers() {
    for url in [LIST, NAME, "redis+sentinel://10.0.0.4/main"] {
        explore_long(2, move || {
            start();
            set_views(View { master: None, ..View::of(OLD) });

            let error = client(url).lock(&request("job")).expect_err("no master");
            assert!(error.status == Status::Config && error.message.contains("no master with this name"), "{error}");
            assert_eq!(servers::connects(), 3);
        });
    }
}
