//! Injects faults in an order that depends only on the seed.
//!
//! The faults stay within the assumptions of the algorithm: fewer than a quorum of the servers lose their data within
//! the longest ttl (with the restart guard on), an administrator deletes the keys of a lease only if every node holds
//! it and only on a minority, and clients with the `seen` guard live longer than any server.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::io::Write;
use std::time::{Duration, Instant};

use crate::packets::{self, Lost};
use crate::plan::{MAX_TTL_MS, NODES, QUORUM, RESOURCES, TAGGED_PREFIX};
use crate::record::now_ns;
use crate::rig::Rig;
use support::Reply;
use support::rng::Rng;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    ServerKilled,
    ServerStopped,
    ServerAsleep,
    ClientKilled,
    ClientStopped,
    ConnectionsKilled,
    ConnectionsReset,
    ScriptsFlushed,
    KeysDeleted,
    RequestsHeld,
    RepliesHeld,
    BothHeld,
    ClientCutOff,
    ServerCutOff,
    Slow,
    PacketsDropped,
    // `failovers.rs` injects the following ones.
    MasterKilled,
    MasterStopped,
    PlannedFailover,
    ReplicaStopped,
    SlotMoved,
}

/// Pauses of clients are listed most often, because fencing exists for them.
const FAULTS: [Fault; 18] = [
    Fault::ServerKilled,
    Fault::ServerStopped,
    Fault::ServerAsleep,
    Fault::ClientKilled,
    Fault::ClientStopped,
    Fault::ClientStopped,
    Fault::ClientStopped,
    Fault::ConnectionsKilled,
    Fault::ConnectionsReset,
    Fault::ScriptsFlushed,
    Fault::KeysDeleted,
    Fault::RequestsHeld,
    Fault::RepliesHeld,
    Fault::BothHeld,
    Fault::ClientCutOff,
    Fault::ServerCutOff,
    Fault::Slow,
    Fault::PacketsDropped,
];

/// The faults beside those of a node with replicas.
const CLIENT_FAULTS: [Fault; 2] = [Fault::ClientKilled, Fault::ClientStopped];

/// How long a server counts as one that lost its data after it restarted without it: the guard's time, plus the time
/// that reconnecting may take.
const FORGETFUL: Duration = Duration::from_millis(MAX_TTL_MS + 1_500);

const COMPARE_AND_DELETE: &str =
    "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0";

/// How often each fault was injected.
#[derive(Debug, Clone, Default)]
pub struct Counts(BTreeMap<Fault, u64>);

impl Counts {
    pub fn total(&self) -> u64 {
        self.0.values().sum()
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} faults:", self.total())?;
        self.0.iter().try_for_each(|(fault, count)| write!(f, " {fault:?} {count}"))
    }
}

#[derive(Debug)]
enum End {
    RestartServer(usize),
    ResumeServer(usize),
    WakeServer(usize),
    RestartClient(usize),
    /// The client, and the time at which it was stopped.
    ResumeClient(usize, u64),
    ReleaseProxy(usize, usize),
    Welcome(usize, usize),
    PassPackets(usize),
}

pub struct Nemesis<'a> {
    rig: &'a mut Rig,
    rng: Rng,
    active: Vec<(Instant, End)>,
    /// Servers and clients with an active fault that another fault must not disturb.
    busy_servers: [bool; NODES],
    busy_clients: Vec<bool>,
    /// Until when a server counts as one that lost its data.
    forgetful_until: [Option<Instant>; NODES],
    counts: Counts,
    story: File,
}

impl Nemesis<'_> {
    pub fn new(rig: &mut Rig) -> Nemesis<'_> {
        let busy_clients = vec![false; rig.slots.len()];
        let rng = Rng::new(rig.plan.seed);
        let story = File::create(rig.dir.path().join("faults")).expect("a writable directory");
        Nemesis {
            rig,
            rng,
            active: Vec::new(),
            busy_servers: [false; NODES],
            busy_clients,
            forgetful_until: [None; NODES],
            counts: Counts::default(),
            story,
        }
    }

    /// Injects faults for the duration in the plan, then ends all of them.
    pub fn rage(mut self, findings: &mut Vec<String>) -> Counts {
        let end = Instant::now() + self.rig.plan.stormy;
        let (seed, replicated) = (self.rig.plan.seed, self.rig.replicated.clone());
        let faults = if replicated.is_some() { &CLIENT_FAULTS[..] } else { &FAULTS };
        // With so few kinds of faults, the clients would otherwise hardly ever run.
        let pause_ms = if replicated.is_some() { 4_000 } else { 600 };
        let failovers = replicated.map(|replicated| std::thread::spawn(move || replicated.rage(seed, end)));
        let mut next = Instant::now();
        while Instant::now() < end || failovers.as_ref().is_some_and(|failovers| !failovers.is_finished()) {
            std::thread::sleep(Duration::from_millis(5));
            self.end_faults(Instant::now());
            self.rig.find_deserters(findings);
            if self.rig.plan.has_faults && Instant::now() >= next {
                let fault = self.rng.pick(faults);
                let duration = Duration::from_millis(self.rng.spread(30, 2_500));
                if let Some(target) = self.inject(fault, duration) {
                    *self.counts.0.entry(fault).or_default() += 1;
                    self.tell(format_args!("{fault:?} {target} for {} ms", duration.as_millis()));
                }
                next = Instant::now() + Duration::from_millis(self.rng.spread(pause_ms / 60, pause_ms));
            }
        }
        self.end_faults(end + Duration::from_secs(3_600));
        for fault in failovers.into_iter().flat_map(|failovers| failovers.join().expect("the servers recover")) {
            *self.counts.0.entry(fault).or_default() += 1;
        }
        self.counts
    }

    /// Logs a fault, to help find the cause of a violation.
    fn tell(&mut self, what: fmt::Arguments<'_>) {
        writeln!(self.story, "{} {what}", now_ns()).expect("room on the disk");
    }

    /// Returns the target of the fault, or `None` if the fault is not possible now.
    fn inject(&mut self, fault: Fault, duration: Duration) -> Option<String> {
        let end = Instant::now() + duration;
        Some(match fault {
            Fault::ServerKilled => {
                let server = self.idle_server()?;
                if !self.may_forget(&[server]) {
                    return None;
                }
                self.rig.cluster[server].kill();
                self.forgetful_until[server] = Some(end + FORGETFUL);
                self.keep_busy(server, end, End::RestartServer(server));
                format!("server {server}")
            }
            Fault::ServerStopped => {
                let server = self.idle_server()?;
                self.rig.cluster[server].stop();
                self.keep_busy(server, end, End::ResumeServer(server));
                format!("server {server}")
            }
            Fault::ServerAsleep => {
                let server = self.idle_server()?;
                let seconds = format!("{}", duration.as_secs_f64());
                self.rig.cluster[server].connect().send(&[b"DEBUG", b"SLEEP", seconds.as_bytes()]).ok()?;
                self.keep_busy(server, end, End::WakeServer(server));
                format!("server {server}")
            }
            Fault::ClientKilled => {
                let client = self.idle_client()?;
                if !self.rig.slots[client].is_mortal {
                    return None;
                }
                self.rig.kill_client(client);
                self.busy_clients[client] = true;
                self.active.push((end, End::RestartClient(client)));
                format!("client {client}")
            }
            Fault::ClientStopped => {
                let client = self.idle_client()?;
                let stopped_ns = now_ns();
                self.rig.signal_client(client, libc::SIGSTOP);
                self.busy_clients[client] = true;
                // Usually longer than the rest of a lease.
                self.active.push((end + 2 * duration, End::ResumeClient(client, stopped_ns)));
                format!("client {client}")
            }
            Fault::ConnectionsKilled => {
                let server = self.idle_server()?;
                self.rig.cluster[server].cli(&["CLIENT", "KILL", "TYPE", "normal", "SKIPME", "yes"]);
                format!("server {server}")
            }
            Fault::ScriptsFlushed => {
                let server = self.idle_server()?;
                self.rig.cluster[server].cli(&["SCRIPT", "FLUSH"]);
                format!("server {server}")
            }
            Fault::KeysDeleted => self.delete_keys()?,
            Fault::ConnectionsReset => {
                let (client, node) = self.proxy()?;
                self.rig.slots[client].proxies[node].refuse_new(true);
                self.rig.slots[client].proxies[node].reset_all();
                self.active.push((end, End::Welcome(client, node)));
                format!("client {client} server {node}")
            }
            Fault::RequestsHeld | Fault::RepliesHeld | Fault::BothHeld => {
                let (client, node) = self.proxy()?;
                self.hold(client, node, fault, end);
                format!("client {client} server {node}")
            }
            Fault::ClientCutOff => {
                let (client, _) = self.proxy()?;
                // From one node, a minority, a majority, or all nodes.
                let first = self.rng.index(NODES);
                let count = 1 + self.rng.index(NODES);
                let how = self.rng.pick(&[Fault::RequestsHeld, Fault::RepliesHeld, Fault::BothHeld]);
                (first..first + count).for_each(|node| self.hold(client, node % NODES, how, end));
                format!("client {client} from {count} servers after {first}, {how:?}")
            }
            Fault::ServerCutOff => {
                let node = self.rng.index(NODES);
                let how = self.rng.pick(&[Fault::RequestsHeld, Fault::RepliesHeld, Fault::BothHeld]);
                for client in 0..self.rig.slots.len() {
                    if !self.rig.slots[client].proxies.is_empty() {
                        self.hold(client, node, how, end);
                    }
                }
                format!("server {node}, {how:?}")
            }
            Fault::PacketsDropped => {
                let server = self.idle_server().filter(|_| packets::is_ours())?;
                let lost = self.rng.pick(&[Lost::Requests, Lost::Replies, Lost::All, Lost::Some]);
                packets::drop_some(self.rig.cluster[server].port(), lost);
                self.keep_busy(server, end, End::PassPackets(server));
                format!("server {server}, {lost:?}")
            }
            Fault::MasterKilled
            | Fault::MasterStopped
            | Fault::PlannedFailover
            | Fault::ReplicaStopped
            | Fault::SlotMoved => return None,
            Fault::Slow => {
                let (client, node) = self.proxy()?;
                let delay_ms = self.rng.spread(1, 150);
                self.rig.slots[client].proxies[node].delay(delay_ms);
                self.active.push((end, End::ReleaseProxy(client, node)));
                format!("client {client} server {node}")
            }
        })
    }

    /// Deletes the keys of a lease that all nodes hold, on a minority of the nodes, as an administrator might.
    fn delete_keys(&mut self) -> Option<String> {
        if self.busy_servers.contains(&true) {
            return None;
        }
        let key = format!("{TAGGED_PREFIX}resource/{}", self.rng.index(RESOURCES));
        let mut tokens = self.rig.cluster.iter().map(|node| node.get(&key));
        let token = tokens.next()??;
        if !tokens.all(|other| other.as_ref() == Some(&token)) {
            return None;
        }
        let first = self.rng.index(NODES);
        let count = 1 + self.rng.index(NODES - QUORUM);
        let servers: Vec<usize> = (first..first + count).map(|server| server % NODES).collect();
        if !self.may_forget(&servers) {
            return None;
        }
        let mut deleted = 0;
        for server in servers {
            let command: [&[u8]; 5] = [b"EVAL", COMPARE_AND_DELETE.as_bytes(), b"1", key.as_bytes(), &token];
            deleted += i64::from(self.rig.cluster[server].query(&command) == Reply::Int(1));
            self.forgetful_until[server] = Some(Instant::now() + FORGETFUL);
        }
        (deleted > 0).then(|| format!("{key} on {count} servers after {first}"))
    }

    /// Whether the servers that lose data are still a minority if these do, too. Locks survive no more.
    fn may_forget(&self, servers: &[usize]) -> bool {
        let now = Instant::now();
        let has_lost = |until: Option<Instant>| until.is_some_and(|until| until > now);
        (0..NODES).filter(|server| servers.contains(server) || has_lost(self.forgetful_until[*server])).count() < QUORUM
    }

    fn hold(&mut self, client: usize, node: usize, how: Fault, end: Instant) {
        let proxy = &self.rig.slots[client].proxies[node];
        if how != Fault::RepliesHeld {
            proxy.hold_to_server();
        }
        if how != Fault::RequestsHeld {
            proxy.hold_to_client();
        }
        self.active.push((end, End::ReleaseProxy(client, node)));
    }

    fn end_faults(&mut self, now: Instant) {
        let active = std::mem::take(&mut self.active).into_iter();
        let (over, active): (Vec<_>, Vec<_>) = active.partition(|&(end, _)| end <= now);
        self.active = active;
        for (_, end) in over {
            self.tell(format_args!("end of {end:?}"));
            match end {
                End::RestartServer(server) => {
                    self.rig.cluster[server].restart();
                    self.forgetful_until[server] = Some(Instant::now() + FORGETFUL);
                    self.busy_servers[server] = false;
                }
                End::ResumeServer(server) => {
                    self.rig.cluster[server].cont();
                    self.busy_servers[server] = false;
                }
                End::WakeServer(server) => {
                    // The server wakes by itself. This waits for the rest of its sleep.
                    let _ = self.rig.cluster[server].connect().query(&[b"PING"]);
                    self.busy_servers[server] = false;
                }
                End::RestartClient(client) => {
                    self.rig.start_client(client);
                    self.busy_clients[client] = false;
                }
                End::ResumeClient(client, stopped_ns) => {
                    self.rig.signal_client(client, libc::SIGCONT);
                    self.rig.slots[client].pauses.push((stopped_ns, now_ns()));
                    self.busy_clients[client] = false;
                }
                End::ReleaseProxy(client, node) => {
                    let proxy = &self.rig.slots[client].proxies[node];
                    proxy.release();
                    proxy.delay(0);
                }
                End::PassPackets(server) => {
                    packets::pass(self.rig.cluster[server].port());
                    self.busy_servers[server] = false;
                }
                End::Welcome(client, node) => self.rig.slots[client].proxies[node].refuse_new(false),
            }
        }
    }

    fn keep_busy(&mut self, server: usize, until: Instant, end: End) {
        self.busy_servers[server] = true;
        self.active.push((until, end));
    }

    fn idle_server(&mut self) -> Option<usize> {
        let server = self.rng.index(NODES);
        (!self.busy_servers[server]).then_some(server)
    }

    fn idle_client(&mut self) -> Option<usize> {
        let client = self.rng.index(self.rig.slots.len());
        (!self.busy_clients[client] && self.rig.slots[client].child.is_some()).then_some(client)
    }

    fn proxy(&mut self) -> Option<(usize, usize)> {
        let (client, node) = (self.rng.index(self.rig.slots.len()), self.rng.index(NODES));
        (!self.rig.slots[client].proxies.is_empty()).then_some((client, node))
    }
}
