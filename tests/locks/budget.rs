//! What locks cost a server while they are held and waited for. docs/internals/protocol.md states these budgets.

use std::thread;
use std::time::Duration;

use crate::locking::*;
use redlock::engine::{LockRequest, Options, Redlock};
use support::{Node, wait_for};

/// Commands, including those that scripts run, and bytes sent to each replica.
#[derive(Debug, Clone, Copy)]
struct Cost {
    commands: f64,
    bytes: f64,
}

/// For one automatic extension of one name.
const EXTENSION: Cost = Cost { commands: 16.0, bytes: 500.0 };
/// For one second of one waiter.
const WAITING: Cost = Cost { commands: 25.0, bytes: 700.0 };
/// For one second of the one waiter that asks more often than the others: the first for a semaphore, or else the second.
const WAITING_ALERT: Cost = Cost { commands: 55.0, bytes: 1_500.0 };

const MEASURED: Duration = Duration::from_secs(3);

fn number(info: &str, name: &str) -> f64 {
    let value = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.and_then(|value| value.trim().parse().ok()).unwrap_or_else(|| panic!("INFO has no {name}"))
}

/// What the server does while `work` runs, divided by `units`, which gets the seconds that have passed. The counters
/// and the time come from the same replies, so a delay of this thread cannot add commands without adding time.
fn cost(node: &Node, work: impl FnOnce(), units: impl FnOnce(f64) -> f64) -> Cost {
    let before = node.cli(&["INFO"]);
    work();
    let after = node.cli(&["INFO"]);
    let growth = |name| number(&after, name) - number(&before, name);
    let units = units(growth("server_time_usec") / 1e6);
    Cost { commands: growth("total_commands_processed") / units, bytes: growth("master_repl_offset") / units }
}

#[track_caller]
fn assert_within(what: &str, cost: Cost, budget: Cost) {
    println!("{what}: {:.1} commands, {:.0} bytes", cost.commands, cost.bytes);
    assert!(cost.commands <= budget.commands && cost.bytes <= budget.bytes, "{what}: {cost:?}");
}

fn client(node: &Node) -> Redlock {
    connect_with(&[node.url()], &options())
}

fn check_holding(node: &Node, kind: &str, held: &LockRequest) {
    let holder = client(node);
    let lease = holder.lock(&LockRequest { ttl_ms: 3_000, auto_extend: true, ..held.clone() }).expect("it is free");
    let extended = || holder.stats().expect("an open handle").extended;
    let await_extension = |count| assert!(wait_for(Duration::from_secs(30), || extended() >= count));
    await_extension(1);
    let names = 1 + held.more_resources.len() as u64;
    let before = extended();
    let measured = cost(node, || await_extension(before + 3), |_| ((extended() - before) * names) as f64);
    assert_within(&format!("{kind}, per extension"), measured, EXTENSION);
    lease.drop_min_hold().and_then(|()| lease.unlock()).expect("it is still held");
}

fn check_waiting(node: &Node, kind: &str, held: &LockRequest, wanted: &LockRequest) {
    let holder = client(node);
    let _leases: Vec<_> = (0..held.limit).map(|_| holder.lock(held).expect("there is room")).collect();
    let options = Options { retry_delay_ms: Options::default().retry_delay_ms, ..options() };
    let clients: Vec<Redlock> = (0..100).map(|_| Redlock::new(&[node.url()], &options).expect("valid")).collect();
    let wanted = LockRequest { wait_ms: -1, ..wanted.clone() };
    let queued = || node.get("held:redlock-queue").map_or(0, |tickets| tickets.len() / 16);
    let names = 1 + wanted.more_resources.len();
    let measured = thread::scope(|scope| {
        let _close = OnDrop(|| clients.iter().for_each(|waiter| _ = waiter.close(false, 0)));
        [0..1, 1..2, 2..100].map(|more| {
            let count = more.end;
            clients[more].iter().for_each(|waiter| _ = scope.spawn(|| waiter.lock(&wanted).map(drop)));
            let have_queued = wait_for(Duration::from_secs(30), || queued() == count);
            (count, have_queued, cost(node, || thread::sleep(MEASURED), |seconds| seconds * names as f64))
        })
    });
    let [one, two, hundred] = measured.map(|(count, have_queued, cost)| {
        assert!(have_queued, "{kind}: not all of {count} waiters have queued");
        cost
    });
    let each_added = |fewer: Cost, more: Cost, added: f64| Cost {
        commands: (more.commands - fewer.commands) / added,
        bytes: (more.bytes - fewer.bytes) / added,
    };
    let (first, second) = if wanted.limit > 1 { (WAITING_ALERT, WAITING) } else { (WAITING, WAITING_ALERT) };
    assert_within(&format!("{kind}, per second of the first waiter"), one, first);
    assert_within(&format!("{kind}, per second of the second waiter"), each_added(one, two, 1.0), second);
    assert_within(&format!("{kind}, per second of each later waiter"), each_added(two, hundred, 98.0), WAITING);
}

fn check(kind: &str, held: &LockRequest, wanted: &LockRequest) {
    let master = Node::start(&["--repl-diskless-sync-delay", "0"]);
    let _replica = Node::start(&["--replicaof", "127.0.0.1", &master.port().to_string()]);
    master.await_replica();
    check_holding(&master, kind, held);
    check_waiting(&master, kind, held, wanted);
}

fn plain() -> LockRequest {
    LockRequest { ttl_ms: 600_000, ..request("held", 0) }
}

fn shared() -> LockRequest {
    LockRequest { shared: true, ..plain() }
}

fn several() -> LockRequest {
    LockRequest { more_resources: vec![b"held too".to_vec()], ..plain() }
}

#[test]
fn a_plain_lock_keeps_its_budget() {
    check("plain", &plain(), &plain());
}

#[test]
fn a_lock_with_a_fencing_token_and_a_minimum_keeps_its_budget() {
    let fenced = LockRequest { fence: true, min_hold_ms: 100, ..plain() };
    check("fenced", &fenced, &fenced);
}

#[test]
fn writers_behind_a_reader_keep_their_budget() {
    check("writers behind a reader", &shared(), &plain());
}

#[test]
fn readers_behind_a_writer_keep_their_budget() {
    check("readers behind a writer", &plain(), &shared());
}

#[test]
fn a_semaphore_keeps_its_budget() {
    let semaphore = LockRequest { limit: 2, ..plain() };
    check("semaphore", &semaphore, &semaphore);
}

#[test]
fn a_multi_lock_keeps_its_budget() {
    check("multi-lock", &several(), &several());
}

#[test]
fn the_server_forgets_that_it_watched_a_lock_when_the_lock_is_gone() {
    let node = Node::start(&[]);
    let (holder, waiter) = (client(&node), client(&node));
    let kinds = [(plain(), plain()), (shared(), plain()), (plain(), shared()), (several(), several())];
    for (held, wanted) in kinds {
        let lease = holder.lock(&held).expect("it is free");
        assert!(!lease.wait_lost(0, None).expect("an open handle"), "the holder watches its lock, too");
        let scripts = calls(&node, "eval");
        thread::scope(|scope| {
            let waiting = scope.spawn(|| waiter.lock(&LockRequest { wait_ms: 30_000, ..wanted.clone() }));
            // The attempt or the place in the queue, and then the scripts that read the lock.
            let has_read = wait_for(Duration::from_secs(30), || calls(&node, "eval") >= scripts + 3);
            lease.unlock().expect("it is still held");
            waiting.join().expect("no panic").expect("it was released").unlock().expect("it is still held");
            assert!(has_read);
        });
    }
    let watched = || number(&node.cli(&["INFO"]), "tracking_total_keys");
    // A place in the queue may be read once more after it was left, and is forgotten when it expires.
    assert!(wait_for(Duration::from_secs(10), || watched() == 0.0), "{} keys are still watched", watched());
}
