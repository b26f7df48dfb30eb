//! How a client keeps its TLS connections to the Sentinels while it looks for its master.

use std::thread::sleep;

use modelled::core::config::RestartGuard;
use modelled::engine::{Options, Redlock};
use modelled::explore::explore;
use modelled::fixture::{Cluster, Proxy};
use modelled::servers;

use crate::handshakes::{lead_nowhere, ms, start_waiter, with_tls};

/// The first master, which is down, and the server that can replace it. The Sentinels are the servers after them.
const OLD: usize = 0;
const NEW: usize = 1;

/// Returns the servers, and a forwarder in front of each of `count` Sentinels.
fn without_master(count: usize) -> (Cluster, Vec<Proxy>) {
    let cluster = Cluster::start(2 + count);
    let sentinels = cluster.iter().map(|node| with_tls(node, 1)).collect::<Vec<_>>().split_off(2);
    cluster[OLD].kill();
    name_master(&cluster, OLD);
    (cluster, sentinels)
}

fn name_master(cluster: &Cluster, master: usize) {
    for sentinel in cluster.iter().skip(2) {
        servers::name_master(sentinel.port().into(), cluster[master].port().into());
    }
}

/// `NEW` is no promoted replica, so the restart guard would add 750 ms to every time that these tests measure.
fn client_of(sentinels: &[Proxy], query: &str) -> Redlock {
    let hosts: Vec<_> = sentinels.iter().map(|proxy| proxy.url().replace("redis://", "")).collect();
    let url = format!("rediss+sentinel://{}/main{query}", hosts.join(","));
    Redlock::new(&[url], &Options { restart_guard: RestartGuard::Off, ..Options::default() }).expect("a valid URL")
}

#[test]
fn quick_sentinels_get_a_handshake_for_every_third_question() {
    for (count, query) in [(2, ""), (3, ""), (3, "?connect_timeout=300ms")] {
        explore(3, move || {
            let (cluster, sentinels) = without_master(count);
            let handle = client_of(&sentinels, query);
            let waiter = start_waiter(handle.clone(), "job");
            sleep(ms(60_000));
            assert!((19..=24).contains(&servers::handshakes()), "{} with {count}", servers::handshakes());
            name_master(&cluster, NEW);
            assert!(waiter.join().expect("no panic") < ms(61_100));
            assert_eq!(servers::open_connections(), 2, "only that to the master, and the subscription");
        });
    }
}

#[test]
fn behind_one_address_a_sentinel_that_names_the_wrong_master_is_asked_only_once() {
    explore(3, || {
        let (cluster, sentinels) = without_master(2);
        servers::name_master(cluster[3].port().into(), cluster[NEW].port().into());
        let handle = client_of(&sentinels[..1], "");
        handle.wait_ready(100, None).expect_err("the first Sentinel names a dead master");
        sentinels[0].lead_to(&cluster[3]);
        handle.wait_ready(200, None).expect("the load balancer has chosen another Sentinel");
    });
}

#[test]
fn slow_sentinels_get_fewer_handshakes() {
    explore(3, || {
        let (cluster, sentinels) = without_master(2);
        cluster.iter().skip(2).for_each(|sentinel| _ = with_tls(sentinel, 1_500));
        let waiter = start_waiter(client_of(&sentinels, ""), "job");
        sleep(ms(60_000));
        assert_eq!(servers::handshakes(), 8);
        name_master(&cluster, NEW);
        waiter.join().expect("no panic");
    });
}

#[test]
fn load_balancers_get_to_replace_a_sentinel_that_keeps_naming_the_old_master() {
    // With one host in the URL, the next attempt asks another Sentinel, however slow the first one is. The delay is then the
    // back-off of a second, the handshakes, and 750 ms in which the new master settles.
    for (hosts, handshake_ms, delay_ms) in [(1, 1, 1_800), (1, 400, 2_200), (2, 1, 6_600), (2, 400, 8_000)] {
        for outage_ms in (500..8_000).step_by(700) {
            explore(1, move || {
                let (cluster, sentinels) = without_master(2);
                with_tls(&cluster[2], handshake_ms);
                servers::name_master(cluster[3].port().into(), cluster[NEW].port().into());
                sentinels[1].lead_to(&cluster[2]);
                let waiter = start_waiter(client_of(&sentinels[..hosts], ""), "job");
                sleep(ms(outage_ms));
                sentinels.iter().for_each(|balancer| balancer.lead_to(&cluster[3]));
                let waited = waiter.join().expect("no panic");
                assert!(waited < ms(outage_ms + delay_ms), "{waited:?} after {outage_ms} ms, with {hosts} hosts");
            });
        }
    }
}

#[test]
fn an_answer_that_has_waited_on_a_kept_connection_is_not_believed() {
    explore(5, || {
        let (cluster, sentinels) = without_master(1);
        with_tls(&cluster[2], 400);
        sentinels[0].delay_to_client(1_000);
        let handle = client_of(&sentinels, "");
        handle.wait_ready(2_100, None).expect_err("the Sentinel's answer is on its way");
        name_master(&cluster, NEW);
        sentinels[0].delay_to_client(0);
        servers::start(cluster[OLD].port().into());
        start_waiter(handle, "job").join().expect("no panic");
        assert!(cluster[NEW].get("job").is_some() && cluster[OLD].get("job").is_none());
        assert_eq!(servers::handshakes(), 2, "one with the Sentinel, and one with the master");
    });
}

#[test]
fn a_connection_to_a_sentinel_is_replaced_if_it_ends_or_falls_silent() {
    for (is_silent, delay_ms) in [(false, 1_100), (true, 3_100)] {
        explore(5, move || {
            let (cluster, sentinels) = without_master(2);
            let waiter = start_waiter(client_of(&sentinels, ""), "job");
            sleep(ms(3_000));
            if is_silent {
                sentinels.iter().for_each(Proxy::drop_to_server);
                sleep(ms(1_100));
            } else {
                sentinels.iter().for_each(lead_nowhere);
            }
            sentinels.iter().for_each(Proxy::release);
            name_master(&cluster, NEW);
            let waited = waiter.join().expect("no panic");
            assert!(waited < ms(3_000 + u64::from(is_silent) * 1_100 + delay_ms), "{waited:?}");
        });
    }
}

#[test]
fn a_close_ends_the_connections_to_the_sentinels() {
    explore(5, || {
        let (_cluster, sentinels) = without_master(3);
        let handle = client_of(&sentinels, "");
        handle.wait_ready(5_000, None).expect_err("no master");
        assert!(servers::open_connections() >= 3);
        handle.close(true, 0).expect("nothing to release");
        assert_eq!(servers::open_connections(), 0);
    });
}
