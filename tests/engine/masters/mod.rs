//! A client of a Redis Cluster with several masters, and without a hash tag in its prefix.

mod calls;
mod changes;
mod connections;
mod endpoints;
mod failures;
mod forced_unlock;
mod former_members;
mod kinds;
mod migrations;
mod open_slots;
mod settings;
mod waiters;

use std::thread;
use std::time::Duration;

use modelled::core::slot::{self, HashSlot};
use modelled::engine::{Error, Lease, LeaseState, LockRequest, Options, Redlock};
use modelled::net::sys::below;
use modelled::servers::{self, cluster};

use crate::{SOON_MS, request, within};

/// Longer than a call waits for a connection and a reply together, with the default timeouts.
const PATIENCE_MS: u64 = 5_500;

/// The TTL of the leases that extend themselves.
const TTL_MS: u64 = 9_000;

fn sleep_ms(ms: u64) {
    thread::sleep(Duration::from_millis(ms));
}

/// Sleeps for up to a few round trips, so that the next step meets a call at any stage.
fn stagger() {
    thread::sleep(Duration::from_nanos(below(8 * servers::LATENCY_NS)));
}

fn address(server: usize) -> String {
    format!("{}:6379", servers::host(server, None))
}

fn url(server: usize) -> String {
    format!("redis://{}", address(server))
}

/// Returns a client that knows the cluster's slots, and is connected only to this server or its master.
fn client(server: usize) -> Redlock {
    client_with(&url(server), &Options::default())
}

fn client_with(url: &str, options: &Options) -> Redlock {
    let handle = Redlock::new(&[url], options).expect("a valid URL");
    handle.wait_ready(1_000, None).expect("a connection");
    handle
}

fn slot_of(name: &str) -> HashSlot {
    slot::for_key(name.as_bytes())
}

/// Names whose slots this master has now.
fn names_on(master: usize) -> impl Iterator<Item = String> {
    (0..).map(|number| format!("job{number}")).filter(move |name| cluster::owner(slot_of(name)) == master)
}

fn name_on(master: usize) -> String {
    names_on(master).next().expect("a name")
}

/// Adds a replica of this master.
fn replica_of(master: usize) -> usize {
    let replica = cluster::join();
    cluster::replicate(replica, master);
    replica
}

fn try_lock(handle: &Redlock, name: &str) -> Result<Lease, Error> {
    handle.lock(&LockRequest { wait_ms: 0, ..request(name) })
}

/// Takes and releases a free lock without any delay, and checks that its key is on the slot's master meanwhile.
#[track_caller]
fn use_lock(handle: &Redlock, name: &str) {
    use_lock_within(SOON_MS, handle, name);
}

#[track_caller]
fn use_lock_within(limit_ms: u64, handle: &Redlock, name: &str) {
    let lease = within(limit_ms, || try_lock(handle, name)).expect("a free lock");
    assert_held(&lease);
    within(SOON_MS, || lease.unlock()).expect("a release");
    assert_eq!(servers::keys(name.as_bytes()), 0, "the key of {name} is left");
}

/// Takes a lock that extends itself.
#[track_caller]
fn hold(handle: &Redlock, name: &str) -> Lease {
    handle.lock(&LockRequest { ttl_ms: TTL_MS, wait_ms: 0, auto_extend: true, ..request(name) }).expect("a free lock")
}

#[track_caller]
fn assert_held(lease: &Lease) {
    assert_eq!(lease.state(), LeaseState::Held, "{:?}", lease.check());
    let master = cluster::owner(slot::for_key(lease.resource()));
    assert!(servers::has_key(master, lease.resource()), "{} lacks the key", address(master));
}

/// Checks that the leases outlast two TTLs, and releases them.
#[track_caller]
fn assert_survive(leases: &[Lease]) {
    sleep_ms(2 * TTL_MS);
    for lease in leases {
        assert_held(lease);
        lease.unlock().expect("a release");
        assert_eq!(servers::keys(lease.resource()), 0, "a key is left");
    }
}

/// Checks that a message has this master's address.
#[track_caller]
fn assert_names(message: impl ToString, master: usize) {
    // An error begins with the node's URL, which may have the address by chance.
    let message = message.to_string().replace(&url(master), "");
    assert!(message.contains(&address(master)), "{} is missing: {message}", address(master));
}

/// Moves a slot in the steps of `redis-cli --cluster reshard`.
fn migrate(slot: HashSlot, to: usize) {
    let from = cluster::owner(slot);
    cluster::begin_migration(slot, to);
    stagger();
    while cluster::migrate_key(slot, to) {
        stagger();
    }
    for server in [to, from] {
        cluster::assign(server, slot, to);
        stagger();
    }
    cluster::move_slot(slot, to);
}

/// Starts a thread that moves the name's slot a few times, at once or in steps, between these masters.
fn keep_moving(name: &str, masters: &[usize]) -> thread::JoinHandle<()> {
    keep_moving_with_pauses(name, masters, 0)
}

/// Like [`keep_moving`], with a pause after each move.
fn keep_moving_with_pauses(name: &str, masters: &[usize], pause_ms: u64) -> thread::JoinHandle<()> {
    let (slot, masters) = (slot_of(name), masters.to_vec());
    thread::spawn(move || {
        for _ in 0..=below(3) {
            stagger();
            let others: Vec<_> = masters.iter().filter(|&&master| master != cluster::owner(slot)).collect();
            let to = *others[below(others.len() as u64) as usize];
            if below(2) == 0 {
                migrate(slot, to)
            } else {
                cluster::move_slot(slot, to)
            }
            sleep_ms(pause_ms);
        }
    })
}
