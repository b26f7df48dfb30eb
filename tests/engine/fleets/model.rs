//! The simulated servers answer as real ones do, which `tests/locks/model/` holds to the same checks.

#[path = "../../locks/model/answers.rs"]
mod answers;

use std::thread::sleep;
use std::time::Duration;

use answers::Ask;
use modelled::explore::explore;
use modelled::servers::refusals::{self, Refusal};
use modelled::servers::{self, cluster, replication};

const MASTER: usize = 0;
const REPLICA: usize = 1;

fn asking(server: usize) -> impl Ask {
    move |command: &[&str]| servers::ask(server, command)
}

#[test]
fn each_refusal_applies_to_the_same_commands() {
    explore(1, || {
        for (code, refusal) in [
            ("LOADING", Refusal::Loading),
            ("CLUSTERDOWN", Refusal::ClusterDown),
            ("NOREPLICAS", Refusal::NoReplicas),
            ("MISCONF", Refusal::CannotSave),
            ("OOM", Refusal::OutOfMemory),
        ] {
            let server = if refusal == Refusal::ClusterDown { cluster::form(1)[0] } else { servers::add() };
            answers::check_open(asking(server));
            refusals::set(server, Some(refusal));
            answers::check_refusal(code, asking(server));
            refusals::set(server, None);
            answers::check_open(asking(server));
        }
        answers::check_unknown_user(asking(MASTER));
    });
}

#[test]
fn a_master_lists_its_replicas_in_the_same_way() {
    explore(1, || {
        replication::begin_copy(REPLICA, MASTER);
        answers::check_copying(asking(MASTER));

        replication::follow(REPLICA, MASTER, 0);
        replication::break_link(REPLICA, MASTER);
        replication::follow(REPLICA, MASTER, 0);
        sleep(Duration::from_secs(2));
        answers::check_dead_link(asking(MASTER));
    });
}

#[test]
fn a_promotion_and_a_snapshot_leave_the_same_histories() {
    explore(1, || {
        replication::follow(REPLICA, MASTER, 0);
        replication::promote(REPLICA, MASTER);
        answers::check_replaced(asking(MASTER), asking(REPLICA));

        servers::stop(MASTER);
        servers::start_from_old_snapshot(MASTER);
        answers::check_snapshot(asking(MASTER));
    });
}
