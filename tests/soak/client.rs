//! A client process: locks, reads, waits, writes, unlocks, and records what it did.

use std::borrow::Borrow;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use redlock::engine::{Error, Lease, LockRequest, Options, Redlock};

use crate::face::Face;
use crate::plan::{self, CALM_WAIT_MS, COMPANION, Character, Defect, LIMIT, LIMITED, MAX_TTL_MS, RESOURCES, SLACK_MS};
use crate::record::{Entry, LeaseId, Log, now_ns};
use crate::store::{Register, Store};
use support::rng::Rng;
use support::wait_for;

/// How often a holder checks its lease.
const LOOK_MS: u64 = 10;

/// The client's configuration, which the rig passes in environment variables.
#[derive(Debug, Clone)]
pub struct Orders {
    pub client: usize,
    pub incarnation: u64,
    pub seed: u64,
    pub urls: Vec<String>,
    pub key_prefix: String,
    pub store_port: u16,
    pub log: PathBuf,
    /// This file exists once the faults are over.
    pub calm: PathBuf,
    /// The SHA1 digests of the store's scripts, for clients in other languages.
    pub scripts: [String; 2],
    /// How much longer than its wait a call may take in a client with the default options.
    pub patience_ms: u64,
    pub defect: Defect,
    pub is_guarded: bool,
}

const VARIABLE: &str = "REDLOCK_SOAK_CLIENT";
/// The prefix has a variable of its own, because it may be empty.
const PREFIX_VARIABLE: &str = "REDLOCK_SOAK_PREFIX";

impl Orders {
    /// The variables and their values. Clients in other languages read the prefix and the first ten fields of the other.
    pub fn to_variables(&self) -> [(&'static str, String); 2] {
        let (log, calm) = (self.log.to_string_lossy(), self.calm.to_string_lossy());
        let urls = self.urls.join(",");
        let (client, incarnation, seed, port) = (self.client, self.incarnation, self.seed, self.store_port);
        let ([read, write], patience_ms) = (&self.scripts, self.patience_ms);
        let common = format!("{client} {incarnation} {seed} {urls} {port} {log} {calm} {read} {write} {patience_ms}");
        let fields = format!("{common} {} {}", self.defect.name(), self.is_guarded);
        [(VARIABLE, fields), (PREFIX_VARIABLE, self.key_prefix.clone())]
    }

    /// `None` if this process is not a client.
    pub fn from_variable() -> Option<Orders> {
        let text = std::env::var(VARIABLE).ok()?;
        let mut fields = text.split(' ');
        let mut next = || fields.next().expect("twelve fields");
        Some(Orders {
            client: next().parse().expect("a number"),
            incarnation: next().parse().expect("a number"),
            seed: next().parse().expect("a number"),
            urls: next().split(',').map(str::to_owned).collect(),
            key_prefix: std::env::var(PREFIX_VARIABLE).expect("it is set with the other"),
            store_port: next().parse().expect("a number"),
            log: next().into(),
            calm: next().into(),
            scripts: [next().into(), next().into()],
            patience_ms: next().parse().expect("a number"),
            defect: Defect::named(next()),
            is_guarded: next().parse().expect("a truth value"),
        })
    }
}

struct Client {
    orders: Orders,
    character: Character,
    handle: Redlock,
    log: Log,
    serial: AtomicU64,
}

/// Runs a client process from start to end.
pub fn live(orders: Orders) {
    let mut character = plan::characters().remove(orders.client);
    character.options.key_prefix = orders.key_prefix.clone().into();
    if !orders.is_guarded {
        character = character.without_faults();
    }
    if orders.urls.len() == 1 {
        character = character.relying_on_replicas();
    }
    let handle = Redlock::new(&orders.urls, &character.options).expect("valid options");
    let client = Client { log: Log::create(&orders.log), orders, character, handle, serial: AtomicU64::new(1) };
    client.get_ready();
    thread::scope(|scope| {
        for worker in 0..client.character.threads {
            let client = &client;
            scope.spawn(move || client.work(worker));
        }
    });
    client.calm();
    client.handle.end();
    client.log.write(&Entry::Done);
}

impl Client {
    /// The first incarnation starts before any fault. Later ones start whatever the state of the nodes.
    fn get_ready(&self) {
        let is_up = || {
            let _ = self.handle.inspect(b"nobody's");
            let stats = self.handle.stats().expect("a handle of this process");
            stats.nodes.iter().map(|node| node.is_up as usize).sum::<usize>() == self.handle.node_count()
        };
        let patience = if self.orders.incarnation == 1 { Duration::from_secs(20) } else { Duration::ZERO };
        let _ = wait_for(patience, is_up);
        self.log.write(&Entry::Ready);
    }

    fn is_calm(&self) -> bool {
        self.orders.calm.exists()
    }

    fn work(&self, worker: u64) {
        let Orders { client, incarnation, seed, .. } = self.orders;
        let mut rng = Rng::new(seed ^ (client as u64) << 48 ^ incarnation << 8 ^ worker);
        let mut store = Store::open(self.orders.store_port, self.orders.defect != Defect::IgnoredTokens);
        let face = Face::new(&self.handle, self.character.is_loop);
        while !self.is_calm() {
            self.round(&mut rng, &mut store, &face);
            face.pause(Duration::from_millis(rng.below(20)));
        }
    }

    fn round(&self, rng: &mut Rng, store: &mut Store, face: &Face<'_>) {
        let character = &self.character;
        let resource = rng.index(RESOURCES);
        let cancels = rng.one_in(character.cancel_one_in);
        let request = LockRequest {
            resource: name(resource),
            ttl_ms: rng.pick(&character.ttls_ms),
            wait_ms: rng.pick(&character.waits_ms),
            auto_extend: rng.one_in(character.auto_extend_one_in),
            report_remaining: rng.one_in(character.explain_one_in),
            fence: !rng.one_in(8),
            tag: if cancels { rng.bits() | 1 } else { 0 },
            ..LockRequest::default()
        };
        let request = if self.ignores_deadlines() { request } else { self.of_any_kind(rng, resource, request) };
        let resource = if request.limit > 1 { LIMITED } else { resource };
        let cancel_ms = cancels.then(|| rng.below(1 + request.wait_ms as u64));
        let called_ns = now_ns();
        let result = face.lock(&request, cancel_ms);
        let ended_ns = now_ns();
        let kind = if cancels { "cancelled-lock" } else { "lock" };
        self.log_call(kind, called_ns, ended_ns, self.bound_ms(request.wait_ms), result.as_ref().map(|_| ()));
        if let Ok(lease) = result {
            let Orders { client, incarnation, .. } = self.orders;
            let id = LeaseId::new(client, incarnation, self.serial.fetch_add(1, Ordering::Relaxed));
            let hold = Hold { id, resource, fence: lease.fence().unwrap_or(0), request, lease };
            let (fence, valid_until_ns) = (hold.fence, self.valid_until_ns(&hold.lease));
            self.log.write(&Entry::Lease { id, resource, called_ns, ended_ns, valid_until_ns, fence });
            let LockRequest { ref more_resources, shared: is_shared, min_hold_ms, .. } = hold.request;
            let number = |other: &Vec<u8>| (0..RESOURCES).find(|&number| name(number) == *other).unwrap_or(COMPANION);
            let others = more_resources.iter().fold(0, |bits, other| bits | 1 << number(other));
            self.log.write(&Entry::Terms { id, others, is_shared, min_hold_ms });
            if hold.request.shared || hold.request.limit > 1 {
                // Others may be at work.
                self.think(rng, face, &hold);
            } else {
                self.hold(rng, store, face, &hold);
            }
            self.give_back(rng, face, &hold);
        }
    }

    /// Often leaves the request for a plain lock as it is. Otherwise it shall lock all resources, share one, be one of several
    /// holders, or keep the lock for a while.
    fn of_any_kind(&self, rng: &mut Rng, resource: usize, request: LockRequest) -> LockRequest {
        match rng.below(16) {
            // Without a tag in the prefix, the resources are in different slots.
            0 if self.orders.key_prefix.is_empty() => {
                LockRequest { more_resources: vec![format!("{{resource/{resource}}}:companion").into()], ..request }
            }
            // Only one in seven of these succeeds, because it needs all resources at once.
            0 | 5 | 6 if !self.orders.key_prefix.is_empty() => {
                let others = (0..RESOURCES).filter(|&other| other != resource);
                LockRequest { more_resources: others.map(name).collect(), ..request }
            }
            1 | 2 => LockRequest { shared: true, fence: false, ..request },
            3 => LockRequest { resource: name(LIMITED), limit: LIMIT, fence: false, ..request },
            4 => LockRequest { min_hold_ms: rng.between(1, 300), ..request },
            _ => request,
        }
    }

    /// The critical section: reads both registers, lets time pass, and writes both if the lease is still valid.
    fn hold(&self, rng: &mut Rng, store: &mut Store, face: &Face<'_>, hold: &Hold) {
        let &Hold { id, resource, fence, ref lease, .. } = hold;
        let plain = store.read(Register::Plain, resource, 0).expect("the store answers").expect("it takes anything");
        let fenced = match fence {
            0 => None,
            fence => store.read(Register::Fenced, resource, fence).expect("the store answers"),
        };
        let is_good = self.think(rng, face, hold);
        // As in any program, some work lies between the last check of the lease and the write.
        let effort_ms = rng.pick(&[0, 0, 20, 100, hold.request.ttl_ms / 3]);
        let is_enough = lease.remaining_ms() > effort_ms as i64 + 5;
        if self.ignores_deadlines() || (is_good && is_enough) {
            self.log.write(&Entry::Write { id, valid_until_ns: self.valid_until_ns(lease) });
            face.pause(Duration::from_millis(effort_ms));
            store.write(Register::Plain, resource, 0, id, plain).expect("the store answers");
            let is_stored = match fenced {
                Some(seen) => store.write(Register::Fenced, resource, fence, id, seen).expect("the store answers"),
                None => fence == 0,
            };
            self.log.write(&Entry::Wrote { id, at_ns: now_ns(), is_refused: !is_stored });
        }
    }

    /// Usually a moment, sometimes nearly the whole ttl, or more if the lease is extended.
    fn thinking_ms(&self, rng: &mut Rng, request: &LockRequest) -> u64 {
        if self.ignores_deadlines() {
            return request.ttl_ms * 3 / 2;
        }
        match rng.below(16) {
            0 if request.auto_extend => rng.between(request.ttl_ms, 2 * request.ttl_ms),
            0 => rng.below(request.ttl_ms),
            1..=3 => rng.below(200),
            _ => rng.below(20),
        }
    }

    /// Checks the lease at short intervals, as a careful holder does. Returns false when the lease is over.
    fn think(&self, rng: &mut Rng, face: &Face<'_>, hold: &Hold) -> bool {
        let &Hold { id, ref lease, .. } = hold;
        let mut valid_until_ns = self.valid_until_ns(lease);
        let end_ns = now_ns() + self.thinking_ms(rng, &hold.request) * 1_000_000;
        loop {
            if rng.one_in(20) && !self.ignores_deadlines() {
                let ttl_ms = rng.between(hold.request.ttl_ms, MAX_TTL_MS);
                let called_ns = now_ns();
                let result = face.extend(lease, ttl_ms);
                self.log_call("extend", called_ns, now_ns(), self.bound_ms(0), result);
            }
            let seen_ns = self.valid_until_ns(lease);
            if seen_ns == 0 {
                return false;
            }
            if seen_ns > valid_until_ns {
                valid_until_ns = seen_ns;
                self.log.write(&Entry::Until { id, valid_until_ns });
            }
            let now_ns = now_ns();
            if now_ns >= end_ns {
                return true;
            }
            face.pause(Duration::from_nanos(end_ns - now_ns).min(Duration::from_millis(LOOK_MS)));
        }
    }

    fn give_back(&self, rng: &mut Rng, face: &Face<'_>, hold: &Hold) {
        let &Hold { id, ref lease, .. } = hold;
        let called_ns = now_ns();
        self.log.write(&Entry::Over { id, at_ns: called_ns });
        let (kind, result) = match rng.below(40) {
            0 => return,
            1..=4 => {
                let _ = lease.unlock_nowait();
                ("release", Ok(()))
            }
            5 | 6 => ("unlock-token", face.unlock_token(lease)),
            _ => ("unlock", face.unlock(lease)),
        };
        self.log_call(kind, called_ns, now_ns(), self.bound_ms(0), result);
    }

    /// After the faults, every resource can be locked again.
    fn calm(&self) {
        for resource in 0..RESOURCES {
            let ttl_ms = self.character.ttls_ms[1];
            let request =
                LockRequest { resource: name(resource), ttl_ms, wait_ms: CALM_WAIT_MS, ..LockRequest::default() };
            let request = LockRequest { retries: Some(u64::MAX), ..request };
            let called_ns = now_ns();
            let result = self.handle.lock(&request);
            self.log.write(&Entry::Calm { resource, status: status(&result) });
            if let Err(error) = &result {
                eprintln!("after the faults: {error}");
            }
            self.log_call("calm-lock", called_ns, now_ns(), self.bound_ms(CALM_WAIT_MS), result.as_ref().map(|_| ()));
            if let Ok(lease) = result {
                let called_ns = now_ns();
                let result = lease.unlock();
                self.log_call("calm-unlock", called_ns, now_ns(), self.bound_ms(0), result);
            }
        }
    }

    fn log_call<E: Borrow<Error>>(
        &self,
        kind: &str,
        called_ns: u64,
        ended_ns: u64,
        bound_ms: u64,
        result: Result<(), E>,
    ) {
        let status = status(&result);
        self.log.write(&Entry::Call { kind: kind.to_owned(), called_ns, ended_ns, bound_ms, status });
    }

    fn bound_ms(&self, wait_ms: i64) -> u64 {
        wait_ms as u64 + patience_ms(&self.character.options, self.orders.urls.len() == 1)
    }

    fn ignores_deadlines(&self) -> bool {
        self.orders.defect != Defect::None
    }

    /// The time until which this client regards the lease as valid, or 0 if it is over.
    fn valid_until_ns(&self, lease: &Lease) -> u64 {
        if self.ignores_deadlines() { u64::MAX } else { lease.valid_until_ns() }
    }
}

/// How much longer than its wait a call may take. A call ends when its wait ends, or with the attempt in progress at
/// that time, which makes at most two connections and two rounds of requests (the same bound as in the simulator).
/// A connection to a node with replicas may pass two other servers, and its answers may take 200 ms longer.
pub fn patience_ms(options: &Options, has_replicas: bool) -> u64 {
    let detours_ms = if has_replicas { 2 * options.connect_timeout_ms + 200 } else { 0 };
    2 * (options.connect_timeout_ms + options.node_timeout_ms + detours_ms) + SLACK_MS
}

/// A lease that this client holds.
struct Hold {
    id: LeaseId,
    resource: usize,
    /// 0 if no token was requested.
    fence: u64,
    request: LockRequest,
    lease: Lease,
}

fn status<T, E: Borrow<Error>>(result: &Result<T, E>) -> String {
    result.as_ref().map_or_else(|error| format!("{:?}", error.borrow().status), |_| "Ok".to_owned())
}

fn name(resource: usize) -> Vec<u8> {
    format!("resource/{resource}").into()
}
