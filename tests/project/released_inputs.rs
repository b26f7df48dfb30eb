//! Programs that run the state machine themselves use the released `Input` and the methods beside it. The engine, the
//! simulators and the fuzzer use `MachineEvent`, so this test holds the two to the same effect.

use std::hash::{BuildHasher, RandomState};

use redlock::core::config::Config;
use redlock::core::entropy::Entropy;
use redlock::core::event::MachineEvent;
use redlock::core::machine::{Context, Machine};
use redlock::core::operation::{Input, Operation};
use redlock::core::request::{Bytes, Fault, FaultKind, Lineage, ServerInfo};
use redlock::core::time::{NS_PER_MS, Now};

struct NoChance;

impl Entropy for NoChance {
    fn token(&mut self) -> Bytes {
        b"token".as_slice().into()
    }

    fn up_to(&mut self, _most: u64) -> u64 {
        0
    }
}

#[test]
fn the_released_entry_points_have_the_effect_of_their_events() {
    let (mut released, mut current) = (Machine::new(Config::new(1)), Machine::new(Config::new(1)));
    let cx = &mut Context { now: Now { mono_ns: 9_000 * NS_PER_MS, lease_ns: 0 }, entropy: &mut NoChance };
    let hasher = RandomState::new();
    let node = 0;

    let fault = Fault::new(FaultKind::Permanent, "wrong password");
    released.backdate_failure(node, NS_PER_MS);
    released.handle(cx, Input::Down { node, fault: fault.clone() });
    current.on_event(cx, MachineEvent::Down { node, fault: fault.into(), failed_mono_ns: Some(NS_PER_MS) });
    assert_eq!(hasher.hash_one(&released), hasher.hash_one(&current), "after a failed connection attempt");

    released.forget_login_failure(node);
    current.on_event(cx, MachineEvent::FreshCredentials { node });
    assert_eq!(hasher.hash_one(&released), hasher.hash_one(&current), "after fresh credentials");

    let info = ServerInfo { run_id: "master".to_owned(), ..ServerInfo::default() };
    let mut lineage = Lineage::default();
    lineage.id = "replication".to_owned();
    released.note_lineage(&info, lineage.clone());
    released.handle(cx, Input::Up { node, info: info.clone() });
    current.on_event(cx, MachineEvent::Up { node, info, lineage });
    assert_eq!(hasher.hash_one(&released), hasher.hash_one(&current), "after a connection");

    for machine in [&mut released, &mut current] {
        machine.submit(cx, Operation::Inspect { key: b"lock".as_slice().into() });
    }
    cx.now.mono_ns += NS_PER_MS;
    released.flushed(cx.now, node);
    current.on_event(cx, MachineEvent::Flushed { node });
    assert_eq!(hasher.hash_one(&released), hasher.hash_one(&current), "after a delayed write");

    let importer = ServerInfo { run_id: "importer".to_owned(), ..ServerInfo::default() };
    released.handle(cx, Input::Aside { node, info: importer.clone() });
    current.on_event(cx, MachineEvent::Importer { node, info: importer });
    assert_eq!(hasher.hash_one(&released), hasher.hash_one(&current), "after a redirection");
}
