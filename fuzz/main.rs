//! Runs libFuzzer on the target in `FUZZ_TARGET`, which `fuzz/run` sets.
#![no_main]

use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;

mod configuration;
mod targets;

static RUN: LazyLock<fn(&[u8])> = LazyLock::new(|| match &*std::env::var("FUZZ_TARGET").unwrap_or_default() {
    "api" => {
        let listed = std::env::var("REDLOCK_NODES").expect("tools/servers names nodes");
        targets::api::NODES.set(listed).expect("set once");
        targets::api::run
    }
    "configuration" => configuration::run,
    "connection" => targets::connection::run,
    "machine" => targets::machine::run,
    "memory" => targets::memory::run,
    "options" => targets::options::run,
    "replies" => targets::replies::run,
    "urls" => targets::urls::run,
    other => panic!("FUZZ_TARGET names no target: '{other}'"),
});

fuzz_target!(|bytes: &[u8]| RUN(bytes));
