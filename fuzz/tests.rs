//! Runs each target of `make fuzz` for a short time. The configuration of the command is in `command.rs`.

mod short;
mod targets;

use std::path::Path;

fn play(target: &str, run: fn(&[u8])) {
    short::play(Path::new(env!("CARGO_MANIFEST_DIR")), target, run);
}

#[test]
fn calls_of_the_c_api_by_many_threads() {
    let cluster = support::Cluster::start(3);
    targets::api::NODES.set(cluster.urls().join(",")).expect("set once");
    play("api", targets::api::run);
}

#[test]
fn hostile_connections() {
    play("connection", targets::connection::run);
}

#[test]
fn inputs_to_the_state_machine() {
    play("machine", targets::machine::run);
}

#[test]
fn the_committed_inputs_send_every_kind_of_event() {
    let corpus = short::corpus(Path::new(env!("CARGO_MANIFEST_DIR")), "machine");
    assert_eq!(targets::machine::kinds_missing_from(&corpus), []);
}

#[test]
fn requests_to_a_node_in_memory() {
    play("memory", targets::memory::run);
}

#[test]
fn options_and_requests() {
    play("options", targets::options::run);
}

#[test]
fn hostile_replies() {
    play("replies", targets::replies::run);
}

#[test]
fn urls() {
    play("urls", targets::urls::run);
}
