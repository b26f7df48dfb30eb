//! Starts and stops the servers, proxies and client processes of a run.

use std::fs::File;
use std::path::PathBuf;
use std::process::{Child, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use redlock::engine::Options;

use crate::client::{Orders, patience_ms};
use crate::failovers::{PROBE_SUFFIX, Replicated};
use crate::nemesis::{Counts, Nemesis};
use crate::plan::{self, CALM_WAIT_MS, COUNTER_SUFFIX, MAX_TTL_MS, NODES, Plan, RESOURCES, Route};
use crate::program::Program;
use crate::record::{self, Entry, now_ns};
use crate::stalls::Heartbeat;
use crate::store::{Register, Store, Update};
use support::{Cluster, Node, Proxy, TempDir, spawn, wait_for};

/// All clients connect within this time.
const START: Duration = Duration::from_secs(30);
/// Every client locks every resource once more within this time.
const CALM: Duration = Duration::from_millis(CALM_WAIT_MS as u64 * RESOURCES as u64 + 20_000);

/// One client and its incarnations.
pub struct Slot {
    program: Program,
    pub is_mortal: bool,
    /// One per node, or none.
    pub proxies: Vec<Proxy>,
    pub child: Option<Child>,
    pub incarnation: u64,
    /// When the client was stopped and continued.
    pub pauses: Vec<(u64, u64)>,
    /// When the client was killed.
    pub deaths: Vec<u64>,
    orders: Orders,
}

/// All processes of a run.
pub struct Rig {
    /// The independent masters; none if there is one node with replicas instead.
    pub cluster: Cluster,
    pub replicated: Option<Arc<Replicated>>,
    pub slots: Vec<Slot>,
    pub plan: Plan,
    store: Node,
    /// The records of all processes.
    pub dir: Arc<TempDir>,
    calm: PathBuf,
}

/// All data that a run left for the checker.
pub struct Evidence {
    pub plan: Plan,
    /// The records of all processes.
    pub dir: Arc<TempDir>,
    pub faults: Counts,
    /// The language of each client.
    pub languages: Vec<String>,
    /// The entries of each client's incarnations, in order.
    pub entries: Vec<Vec<Entry>>,
    pub pauses: Vec<Vec<(u64, u64)>>,
    pub deaths: Vec<Vec<u64>>,
    /// When the machine ran nothing of this test.
    pub stalls: Vec<(u64, u64)>,
    /// One list per resource.
    pub plain: Vec<Vec<Update>>,
    pub fenced: Vec<Vec<Update>>,
    pub fenced_values: Vec<u64>,
    /// Errors that were found without a client's record.
    pub findings: Vec<String>,
}

impl Rig {
    /// Starts all processes. When this returns, all clients are connected to all nodes.
    pub fn start(plan: Plan) -> Rig {
        let replicated = Replicated::start(plan.topology).map(Arc::new);
        let cluster = Cluster::start(if replicated.is_some() { 0 } else { NODES });
        let dir = Arc::new(TempDir::new());
        let calm = dir.path().join("calm");
        let store = Node::start(&[]);
        let scripts = Store::open(store.port(), true).load_scripts();
        let ours = plan::characters().into_iter().take(plan.clients);
        let ours = ours.map(|character| (Program::ours(), character.route, character.is_mortal));
        let others = if plan.has_faults { Program::others() } else { Vec::new() };
        let others = others.into_iter().map(|program| (program, Route::Proxies, true));
        let slots = ours.chain(others).enumerate().map(|(client, (program, route, is_mortal))| {
            let proxies: Vec<Proxy> = match route {
                Route::Proxies => cluster.iter().map(|node| Proxy::to(node.port())).collect(),
                Route::Tcp | Route::UnixSockets => Vec::new(),
            };
            let urls = match route {
                Route::Proxies => proxies.iter().map(Proxy::url).collect(),
                Route::Tcp => cluster.urls(),
                Route::UnixSockets => {
                    cluster.iter().map(|node| format!("unix://{}", node.socket_path().display())).collect()
                }
            };
            let urls = replicated.as_ref().map_or(urls, |replicated| vec![replicated.url()]);
            let orders = Orders {
                client,
                incarnation: 0,
                seed: plan.seed,
                urls,
                key_prefix: plan.topology.key_prefix().into(),
                store_port: store.port(),
                log: PathBuf::new(),
                calm: calm.clone(),
                scripts: scripts.clone(),
                patience_ms: patience_ms(&Options::default(), replicated.is_some()),
                defect: plan.defect,
                is_guarded: plan.has_faults,
            };
            let (child, pauses, deaths) = (None, Vec::new(), Vec::new());
            Slot { program, is_mortal, proxies, child, incarnation: 0, pauses, deaths, orders }
        });
        let slots = slots.collect();
        let mut rig = Rig { cluster, replicated, slots, plan, store, dir, calm };
        (0..rig.slots.len()).for_each(|client| rig.start_client(client));
        let is_ready = |client| record::read(&rig.log_of(client, 1)).first() == Some(&Entry::Ready);
        let all_ready = wait_for(START, || {
            std::thread::sleep(Duration::from_millis(20));
            (0..rig.slots.len()).all(is_ready)
        });
        assert!(all_ready, "not all clients connect: {}", rig.complaints());
        rig
    }

    /// Injects the faults, stops all processes, and collects the evidence.
    pub fn run(mut self) -> Evidence {
        let mut findings = Vec::new();
        let heartbeat = Heartbeat::start();
        let faults = Nemesis::new(&mut self).rage(&mut findings);
        File::create(&self.calm).expect("a writable directory");
        self.await_clients(&mut findings);
        self.await_forgetting(&mut findings);
        self.collect(faults, heartbeat.end(), findings)
    }

    pub fn start_client(&mut self, client: usize) {
        self.slots[client].incarnation += 1;
        let incarnation = self.slots[client].incarnation;
        let orders = Orders { incarnation, log: self.log_of(client, incarnation), ..self.slots[client].orders.clone() };
        let mut command = self.slots[client].program.command();
        command.envs(orders.to_variables()).stdin(Stdio::null()).stdout(Stdio::null());
        let errors = File::options().create(true).append(true).open(self.dir.path().join(format!("errors-{client}")));
        command.stderr(errors.expect("a writable directory"));
        self.slots[client].child = Some(spawn::spawn(command).expect("an executable program"));
    }

    /// Sends SIGKILL and waits for the process to end.
    pub fn kill_client(&mut self, client: usize) {
        let slot = &mut self.slots[client];
        if let Some(mut child) = slot.child.take() {
            let _ = child.kill();
            let _ = child.wait();
            slot.deaths.push(now_ns());
        }
    }

    pub fn signal_client(&self, client: usize, signal: libc::c_int) {
        if let Some(child) = &self.slots[client].child {
            // SAFETY: the call accesses no memory. The child has not been waited for, so its process id has not been
            // reused.
            let result = unsafe { libc::kill(child.id() as libc::pid_t, signal) };
            assert_eq!(result, 0, "{}", std::io::Error::last_os_error());
        }
    }

    /// Finds clients that ended without being told to.
    pub fn find_deserters(&mut self, findings: &mut Vec<String>) {
        for (client, slot) in self.slots.iter_mut().enumerate() {
            if let Some(child) = &mut slot.child
                && let Ok(Some(status)) = child.try_wait()
            {
                slot.child = None;
                findings.push(format!("client {client} ended by itself: {status}"));
            }
        }
    }

    fn await_clients(&mut self, findings: &mut Vec<String>) {
        let end = Instant::now() + CALM;
        for (client, slot) in self.slots.iter_mut().enumerate() {
            let Some(mut child) = slot.child.take() else { continue };
            let mut status: Option<ExitStatus> = None;
            let is_over = wait_for(end.saturating_duration_since(Instant::now()), || {
                std::thread::sleep(Duration::from_millis(5));
                status = child.try_wait().expect("it is our child");
                status.is_some()
            });
            if !is_over {
                let _ = child.kill();
                let _ = child.wait();
                findings.push(format!("client {client} does not end"));
            } else if !status.is_some_and(|status| status.success()) {
                findings.push(format!("client {client} failed: {status:?}"));
            }
        }
    }

    /// Waits until all lock keys have expired, at most for the longest ttl.
    fn await_forgetting(&self, findings: &mut Vec<String>) {
        let mut left = Vec::new();
        let is_clean = wait_for(Duration::from_millis(MAX_TTL_MS + 500), || {
            std::thread::sleep(Duration::from_millis(50));
            left = self.keys();
            left.is_empty()
        });
        if !is_clean {
            findings.push(format!("keys are left after the longest ttl: {left:?}"));
        }
    }

    /// Returns every lock key on every node, and every fencing counter that would never expire.
    fn keys(&self) -> Vec<String> {
        let mut left = Vec::new();
        let masters = self.replicated.iter().flat_map(|replicated| replicated.masters());
        for (at, node) in self.cluster.iter().chain(masters).enumerate() {
            for key in node.cli(&["KEYS", "*"]).lines().filter(|key| !key.ends_with(PROBE_SUFFIX)) {
                let pttl_ms = node.pttl_ms(key);
                if pttl_ms == -1 || !key.ends_with(COUNTER_SUFFIX) {
                    left.push(format!("{key} on node {at} ({pttl_ms} ms)"));
                }
            }
        }
        left
    }

    fn collect(mut self, faults: Counts, stalls: Vec<(u64, u64)>, mut findings: Vec<String>) -> Evidence {
        let complaints = self.complaints();
        if !complaints.is_empty() {
            findings.push(format!("errors of clients:\n{complaints}"));
        }
        let entries = (0..self.slots.len()).map(|client| {
            let incarnations = 1..=self.slots[client].incarnation;
            incarnations.flat_map(|incarnation| record::read(&self.log_of(client, incarnation))).collect()
        });
        let entries = entries.collect();
        let mut store = Store::open(self.store.port(), true);
        let mut updates = |register| (0..RESOURCES).map(|resource| store.updates(register, resource)).collect();
        let (plain, fenced) = (updates(Register::Plain), updates(Register::Fenced));
        let fenced_values = (0..RESOURCES).map(|resource| store.value(Register::Fenced, resource)).collect();
        let languages = self.slots.iter().map(|slot| slot.program.language.clone()).collect();
        let pauses = self.slots.iter_mut().map(|slot| std::mem::take(&mut slot.pauses)).collect();
        let deaths = self.slots.iter_mut().map(|slot| std::mem::take(&mut slot.deaths)).collect();
        let dir = Arc::clone(&self.dir);
        Evidence {
            plan: self.plan,
            dir,
            faults,
            languages,
            entries,
            pauses,
            deaths,
            stalls,
            plain,
            fenced,
            fenced_values,
            findings,
        }
    }

    fn complaints(&self) -> String {
        let read = |client| std::fs::read_to_string(self.dir.path().join(format!("errors-{client}")));
        (0..self.slots.len()).filter_map(|client| read(client).ok()).filter(|text| !text.is_empty()).collect()
    }

    fn log_of(&self, client: usize, incarnation: u64) -> PathBuf {
        self.dir.path().join(format!("client-{client}-{incarnation}"))
    }
}

impl Drop for Rig {
    fn drop(&mut self) {
        (0..self.slots.len()).for_each(|client| self.kill_client(client));
    }
}
