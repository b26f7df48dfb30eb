//! One server.

use modelled::servers;

use super::refusals::{AFTER_EMPTY_START, BRIEF_MS, IN_MID_LIFE, Obstacle};
use super::{Deployment, Event, SHORT_IDLE_TIMEOUTS_MS, Stage, add_servers};
use crate::clock::at;

const SERVER: usize = 0;

pub const DEPLOYMENT: Deployment = Deployment {
    name: "single",
    has_replicas: false,
    nodes: 1,
    start: |_| add_servers(1),
    urls: |_| vec![format!("redis://{}", servers::host(SERVER, None))],
    events: &[
        Event { name: "nothing", length_ms: 6_000, plan: |_| () },
        Event { name: "restart", length_ms: 16_000, plan: |stage| restart(stage, true) },
        Event { name: "empty-restart", length_ms: 16_000, plan: |stage| restart(stage, false) },
        Event { name: "stall", length_ms: 14_000, plan: stall },
        Event { name: "idle-timeout", length_ms: 8_000, plan: close_idle_connections },
        Event { name: "drain", length_ms: 8_000, plan: |stage| stage.drain_connections(&[SERVER]) },
    ],
    long_form_events: &[],
    routine_events: &[
        Event { name: "loading", length_ms: 14_000, plan: |stage| start_closed(stage, Obstacle::LOADING) },
        Event { name: "late-user", length_ms: 14_000, plan: |stage| start_closed(stage, Obstacle::UnknownUser) },
        Event { name: "closed-start", length_ms: 14_000, plan: start_refusing },
        Event { name: "refusal", length_ms: 14_000, plan: refuse_briefly },
    ],
};

fn start_closed(stage: &mut Stage, obstacle: Obstacle) {
    stage.require_login(&[SERVER]);
    stage.restart_closed(0, SERVER, obstacle);
}

fn start_refusing(stage: &mut Stage) {
    let obstacle = stage.dice.pick(AFTER_EMPTY_START);
    start_closed(stage, obstacle);
}

fn refuse_briefly(stage: &mut Stage) {
    stage.require_login(&[SERVER]);
    let (obstacle, length_ms) = (stage.dice.pick(IN_MID_LIFE), stage.dice.within(BRIEF_MS));
    obstacle.arise(0..length_ms, SERVER);
}

fn restart(stage: &mut Stage, keeps_data: bool) {
    let down_ms = stage.dice.within(50..=4_000);
    stage.restart(0, SERVER, down_ms, keeps_data);
}

fn close_idle_connections(stage: &mut Stage) {
    stage.close_idle_connections(&[SERVER], SHORT_IDLE_TIMEOUTS_MS);
}

fn stall(stage: &mut Stage) {
    at(0, "the server stalls", || servers::pause(SERVER, true));
    at(stage.dice.within(200..=6_000), "the server goes on", || servers::pause(SERVER, false));
}
