//! Three independent masters. Each client has a proxy for each of them, which stands for the master's host name as that
//! client resolves it.

use modelled::servers::{self, forwarding};

use super::refusals::{AFTER_ANY_START, IN_MID_LIFE};
use super::{Deployment, Event, Stage, add_servers, ns};
use crate::clock::{at, silently_at};

const MASTERS: [usize; 3] = [0, 1, 2];

/// A server that never runs, for an address that nobody has.
const NOBODY: usize = 3;

/// For how long a client may use an outdated address. It is the default TTL of the name server of Kubernetes.
const NAME_TTL_MS: i64 = 30_000;

pub const DEPLOYMENT: Deployment = Deployment {
    name: "masters",
    has_replicas: false,
    nodes: MASTERS.len(),
    start,
    urls: |client| MASTERS.map(|master| forwarding::url(name(client, master))).into(),
    events: &[
        Event { name: "rolling-restart", length_ms: 22_000, plan: rolling_restart },
        Event { name: "one-down", length_ms: 8_000, plan: one_down },
        Event { name: "one-distant", length_ms: 8_000, plan: one_distant },
        Event { name: "drain", length_ms: 8_000, plan: drain },
        Event { name: "swap", length_ms: 26_000, plan: swap },
    ],
    long_form_events: &[],
    routine_events: &[
        Event { name: "one-refuses", length_ms: 12_000, plan: one_refuses },
        Event { name: "closed-starts", length_ms: 18_000, plan: start_closed_in_turn },
    ],
};

fn start(stage: &mut Stage) -> usize {
    let count = add_servers(MASTERS.len() + 1);
    servers::stop(NOBODY);
    for _ in 0..stage.clients {
        for master in MASTERS {
            servers::add_proxy(master);
        }
    }
    count
}

/// The proxy through which the client reaches the master.
fn name(client: usize, master: usize) -> usize {
    client * MASTERS.len() + master
}

/// In every second run, the masters have no persistence.
fn rolling_restart(stage: &mut Stage) {
    let keeps_data = stage.dice.one_in(2);
    restart_in_turn(stage, keeps_data);
}

/// Returns for each master when it stops and when it starts.
fn restart_in_turn(stage: &mut Stage, keeps_data: bool) -> [(usize, i64, i64); 3] {
    let mut next_ms = 0;
    stage.dice.shuffled(MASTERS).map(|master| {
        let stop_ms = next_ms;
        let down_ms = stage.dice.within(200..=2_000);
        stage.restart(stop_ms, master, down_ms, keeps_data);
        next_ms += down_ms + stage.dice.within(200..=3_000);
        (master, stop_ms, stop_ms + down_ms)
    })
}

/// One master crashes or hangs, and stays so.
fn one_down(stage: &mut Stage) {
    let master = stage.dice.below(MASTERS.len());
    match stage.dice.one_in(2) {
        true => at(0, format!("server {master} crashes"), move || servers::stop(master)),
        false => at(0, format!("server {master} hangs"), move || servers::pause(master, true)),
    }
}

/// One master refuses writes for the rest of the run.
fn one_refuses(stage: &mut Stage) {
    stage.require_login(&MASTERS);
    let (master, obstacle) = (stage.dice.pick(&MASTERS), stage.dice.pick(IN_MID_LIFE));
    obstacle.arise(0..2 * stage.end_ms, master);
}

/// A rolling restart in which each master refuses writes at first. The next one stops only when it has opened.
fn start_closed_in_turn(stage: &mut Stage) {
    stage.require_login(&MASTERS);
    let obstacle = stage.dice.pick(AFTER_ANY_START);
    let mut next_ms = 0;
    for master in stage.dice.shuffled(MASTERS) {
        next_ms = stage.restart_closed(next_ms, master, obstacle) + stage.dice.within(200..=2_000);
    }
}

fn one_distant(stage: &mut Stage) {
    let master = stage.dice.below(MASTERS.len());
    let way_ms = stage.way_ms + stage.dice.within(80..=400);
    at(0, format!("server {master} is {way_ms} ms away"), move || servers::set_distance(master, ns(way_ms)));
}

/// The masters are in different regions, so that one connection ends before the next vote arrives. Distant ones come
/// nearer instead, because a tight client's connect timeout allows no longer round trips.
fn drain(stage: &mut Stage) {
    for master in MASTERS {
        servers::set_distance(master, ns((stage.way_ms - stage.dice.within(0..=30)).abs()));
    }
    stage.drain_connections(&MASTERS);
}

/// The masters' pods restart in turn with their data. Each gets a new address or one that an earlier pod has left, and
/// every client goes on using the former addresses for a while.
fn swap(stage: &mut Stage) {
    let restarts = restart_in_turn(stage, true);
    // For each name that has been left, the master that has got its address, and when.
    let mut heirs: [Option<(usize, i64)>; 3] = [None; 3];
    for (turn, &(master, _, start_ms)) in restarts.iter().enumerate().skip(1) {
        let (former, ..) = restarts[stage.dice.below(turn)];
        if heirs[former].is_none() && !stage.dice.one_in(3) {
            heirs[former] = Some((master, start_ms));
            at(start_ms, format!("server {master} has the former address of server {former}"), || ());
        }
    }

    for client in 0..stage.clients {
        // A client has looked up all names together, so that they also expire together.
        let expiry_ms = stage.dice.within(0..=NAME_TTL_MS);
        for (master, stop_ms, start_ms) in restarts {
            let proxy = name(client, master);
            let found_ms = expiry_ms.max(start_ms);
            silently_at(stop_ms, move || forwarding::lead(proxy, NOBODY));
            if let Some((heir, ms)) = heirs[master].filter(|&(_, ms)| ms < found_ms) {
                silently_at(ms, move || forwarding::lead(proxy, heir));
            }
            at(found_ms, format!("client {client} finds server {master}"), move || forwarding::lead(proxy, master));
        }
    }
}
