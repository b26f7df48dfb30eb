//! At which hosts a client dials the masters, and how it finds them without `CLUSTER NODES`.

use modelled::core::report::Status;
use modelled::core::slot::HASH_SLOTS;
use modelled::engine::{Options, Redlock};
use modelled::explore::explore_long;
use modelled::fixture::Proxy;
use modelled::servers::deployment::{self, BALANCER, Deployment, Path, Preference};
use modelled::servers::{self, cluster};

use super::{
    PATIENCE_MS, assert_names, assert_survive, client, client_with, hold, migrate, name_on, names_on, replica_of,
    sleep_ms, slot_of, try_lock, url, use_lock, use_lock_within,
};
use crate::{SOON_MS, close, within};

/// A needed connection may take this long, which is the price of a first host that drops packets.
const CONNECT_MS: u64 = 2_000;

fn behind_balancer() -> Redlock {
    client_with(&format!("redis://{BALANCER}"), &Options::default())
}

/// Each way to deploy a cluster in which only one kind of host works, and the time that a master's first lock may take.
fn deployments() -> Vec<(Deployment, u64)> {
    use Path::{DropsPackets, IsRefused, Works};
    use Preference::{Hostname, Ip, Unknown};
    let of = |preference, ips, names| Deployment { preference, ips, names, has_own_ports: true, ..Default::default() };
    vec![
        (of(Ip, Works, Some(DropsPackets)), SOON_MS),
        (of(Hostname, DropsPackets, Some(Works)), SOON_MS),
        (of(Unknown, DropsPackets, None), SOON_MS),
        (of(Unknown, DropsPackets, Some(DropsPackets)), SOON_MS),
        // These clusters prefer a kind of host that does not work.
        (of(Ip, IsRefused, Some(Works)), SOON_MS),
        (of(Ip, DropsPackets, Some(Works)), CONNECT_MS + SOON_MS),
        (of(Hostname, Works, Some(IsRefused)), SOON_MS),
        (of(Hostname, Works, Some(DropsPackets)), CONNECT_MS + SOON_MS),
        (Deployment { has_own_ports: false, ..of(Unknown, Works, None) }, SOON_MS),
    ]
}

#[test]
fn behind_a_load_balancer_locks_work_on_every_master_through_a_move_and_a_failover() {
    for (deployed, first_lock_ms) in deployments() {
        println!("{deployed:?}");
        explore_long(2, move || {
            let masters = cluster::form(3);
            let successor = replica_of(masters[1]);
            deployment::deploy(Deployment { backend: masters[0], ..deployed });
            let handle = behind_balancer();
            masters.iter().for_each(|&master| use_lock_within(first_lock_ms, &handle, &name_on(master)));
            let leases = [1, 2].map(|at| hold(&handle, &name_on(masters[at])));
            cluster::move_slot(slot_of(&name_on(masters[2])), masters[0]);
            servers::stop(masters[1]);
            cluster::fail_over(successor, true);
            assert_survive(&leases);
            assert_eq!(deployment::slots_requests(), 1, "the preference is asked for once");
            close(handle, &[]);
        });
    }
}

#[test]
fn a_single_master_is_found_behind_a_load_balancer_that_has_chosen_its_replica() {
    explore_long(2, || {
        let master = cluster::form(1)[0];
        let (preference, ips, backend) = (Preference::Unknown, Path::DropsPackets, replica_of(master));
        deployment::deploy(Deployment { preference, ips, backend, has_own_ports: true, ..Deployment::default() });
        use_lock(&behind_balancer(), "job");
    });
}

#[test]
fn the_preference_is_not_asked_for_with_a_tag_or_the_address_of_a_member() {
    explore_long(2, || {
        let masters = cluster::form(3);
        deployment::deploy(Deployment { names: Some(Path::Works), backend: masters[0], ..Deployment::default() });
        let tagged = Options { key_prefix: "{a}:".into(), ..Options::default() };
        for handle in [
            client(masters[0]),
            client_with(&format!("redis://{}", deployment::name(masters[0])), &Options::default()),
            client_with(&format!("redis://{BALANCER}"), &tagged),
        ] {
            masters.iter().for_each(|&master| try_lock(&handle, &name_on(master)).and_then(|it| it.unlock()).unwrap());
        }
        assert_eq!(deployment::slots_requests(), 0);
    });
}

#[test]
fn the_round_for_the_preference_does_not_use_up_the_connect_timeout() {
    explore_long(2, || {
        let masters = cluster::form(3);
        servers::accept_passwords(masters[0], &["secret"]);
        // The timeout covers the three usual rounds, but no fourth.
        let balancer = Proxy::to(masters[0] as u16);
        balancer.delay_to_server(270);
        let options = Options { connect_timeout_ms: 1_000, password: Some("secret".into()), ..Options::default() };

        let handle = Redlock::new(&[balancer.url()], &options).expect("a valid URL");
        try_lock(&handle, &name_on(masters[0])).expect("a free lock");
        assert_eq!(deployment::slots_requests(), 1);
    });
}

#[test]
fn a_user_who_may_not_ask_for_the_preference_is_refused_once() {
    explore_long(2, || {
        let masters = cluster::form(3);
        deployment::deploy(Deployment { backend: masters[0], ..Deployment::default() });
        deployment::forbid("cluster|slots");
        let handle = behind_balancer();
        masters.iter().for_each(|&master| use_lock(&handle, &name_on(master)));
        assert_eq!(deployment::slots_requests(), 1);
    });
}

#[test]
fn a_master_that_has_moved_is_not_sought_only_at_the_useless_kind_of_host() {
    for (ips, names) in [(Path::Works, Path::IsRefused), (Path::IsRefused, Path::Works)] {
        explore_long(2, move || {
            let masters = cluster::form(3);
            deployment::deploy(Deployment { ips, names: Some(names), backend: masters[0], ..Deployment::default() });
            let (handle, successor) = (behind_balancer(), replica_of(masters[1]));
            servers::stop(masters[1]);
            cluster::fail_over(successor, true);
            use_lock(&handle, &name_on(successor));
        });
    }
}

#[test]
fn locks_survive_at_the_ip_addresses_if_the_preferred_names_stop_working() {
    explore_long(2, || {
        let masters = cluster::form(3);
        let (preference, backend) = (Preference::Hostname, masters[0]);
        let with_names = |path| Deployment { preference, names: Some(path), backend, ..Deployment::default() };
        deployment::deploy(with_names(Path::Works));
        let handle = behind_balancer();
        let leases = [1, 2].map(|at| hold(&handle, &name_on(masters[at])));
        deployment::deploy(with_names(Path::IsRefused));
        for master in [masters[1], masters[2]] {
            servers::stop(master);
            servers::start(master);
        }
        assert_survive(&leases);
    });
}

#[test]
fn an_error_names_both_hosts_of_a_master_until_one_has_worked() {
    explore_long(2, || {
        let masters = cluster::form(3);
        let names = Some(Path::IsRefused);
        deployment::deploy(Deployment { names, ..Deployment::default() });
        let (handle, master) = (client(masters[0]), masters[1]);
        for has_worked in [false, true] {
            servers::stop(master);
            let error = within(PATIENCE_MS, || try_lock(&handle, &name_on(master))).expect_err("a dead master");
            assert_eq!(error.status, Status::NoQuorum, "{error}");
            assert_eq!(error.message.contains(&deployment::name(master)), !has_worked, "{error}");
            assert_names(error, master);
            servers::start(master);
            sleep_ms(PATIENCE_MS);
            use_lock_within(crate::SETTLING_MS + SOON_MS, &handle, &name_on(master));
        }
    });
}

#[test]
fn a_wrong_password_on_one_master_stays_a_configuration_error_although_its_name_is_useless() {
    explore_long(2, || {
        let masters = cluster::form(3);
        deployment::deploy(Deployment { names: Some(Path::IsRefused), ..Deployment::default() });
        deployment::require_other_password(masters[1]);
        let handle = client(masters[0]);
        let error = within(SOON_MS, || try_lock(&handle, &name_on(masters[1]))).expect_err("no login");
        assert!(error.status == Status::Config && error.message.contains("NOAUTH"), "{error}");
    });
}

#[test]
fn remembered_members_are_tried_at_both_hosts_if_the_url_is_dead() {
    explore_long(2, || {
        let masters = cluster::form(3);
        let successor = replica_of(masters[0]);
        let (ips, names) = (Path::IsRefused, Some(Path::Works));
        deployment::deploy(Deployment { ips, names, backend: masters[0], ..Deployment::default() });
        let handle = behind_balancer();
        let leases = [hold(&handle, &name_on(masters[0]))];
        servers::stop(masters[0]);
        cluster::fail_over(successor, true);
        assert_survive(&leases);
    });
}

#[test]
fn with_only_cluster_slots_locks_survive_a_move_and_a_failover() {
    for preference in [Preference::Ip, Preference::Hostname, Preference::Unknown] {
        explore_long(3, move || {
            let masters = cluster::form(3);
            let successor = replica_of(masters[1]);
            let (names, backend) = (Some(Path::Works), masters[0]);
            deployment::deploy(Deployment { preference, names, backend, has_own_ports: true, ..Deployment::default() });
            deployment::forbid("cluster|nodes");
            let handle = behind_balancer();
            let leases = Vec::from_iter(masters.iter().map(|&master| hold(&handle, &name_on(master))));
            let [first, second] = [0, 1].map(|at| names_on(masters[2]).nth(at).expect("a name"));
            [&first, &second].iter().for_each(|name| migrate(slot_of(name), masters[0]));
            servers::stop(masters[1]);
            cluster::fail_over(successor, true);
            assert_survive(&leases);
            let redirections = cluster::refusals("MOVED");
            use_lock(&handle, &second);
            assert_eq!(cluster::refusals("MOVED"), redirections, "a refresh has shown the second move");
            close(handle, &[]);
        });
    }
}

#[test]
fn with_only_cluster_slots_a_member_that_is_cut_off_is_not_believed() {
    explore_long(3, || {
        let masters = cluster::form(3);
        deployment::forbid("cluster|nodes");
        let handle = client(masters[0]);
        let leases = [hold(&handle, &name_on(masters[0]))];
        deployment::cut_off(masters[0]);
        cluster::drain(masters[0], masters[1]);
        assert_survive(&leases);
    });
}

#[test]
fn with_only_cluster_slots_a_master_is_recognised_although_it_lists_its_former_address() {
    explore_long(2, || {
        let masters = cluster::form(3);
        deployment::deploy(Deployment { has_moved: Some(masters[1]), ..Deployment::default() });
        deployment::forbid("cluster|nodes");
        use_lock(&client(masters[0]), &name_on(masters[1]));
    });
}

#[test]
fn with_only_cluster_slots_a_single_master_is_used_through_the_url() {
    explore_long(2, || {
        let backend = cluster::form(1)[0];
        deployment::deploy(Deployment { ips: Path::DropsPackets, backend, ..Deployment::default() });
        deployment::forbid("cluster|nodes");
        use_lock(&behind_balancer(), "job");
    });
}

#[test]
fn an_answer_to_cluster_slots_may_be_long_but_not_endless() {
    explore_long(1, || {
        let masters = cluster::form(2);
        (0..HASH_SLOTS / 8).for_each(|slot| cluster::move_slot(slot, masters[usize::from(slot % 2)]));
        deployment::deploy(Deployment { padding: 100, ..Deployment::default() });
        deployment::forbid("cluster|nodes");
        use_lock(&client(masters[0]), &name_on(masters[1]));

        deployment::deploy(Deployment { padding: 4_200, ..Deployment::default() });
        let handle = Redlock::new(&[url(masters[0])], &Options::default()).expect("a valid URL");
        let error = try_lock(&handle, "job").expect_err("too long");
        let is_clear = ["CLUSTER SLOTS", "8 MiB", "permit CLUSTER NODES"].iter().all(|it| error.message.contains(it));
        assert!(error.status == Status::Config && is_clear, "{error}");
    });
}
