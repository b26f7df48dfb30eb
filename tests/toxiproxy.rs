//! Locks through Toxiproxy: toxics on one node, a minority and a majority of five, in each phase of a lock.
//!
//! The tests check that toxics on a minority delay a call by no more than the node timeout and some slack; that a
//! majority which cannot work causes an error in time that names the nodes; that every reported success is true on a
//! quorum of the servers; and that once the network works again, the handle works as before and no keys are left on any
//! server.
//!
//! A call that must succeed has timeouts that a busy machine does not exceed. One that may fail has short ones.

mod locks {
    pub mod locking;
}

use std::thread;
use std::time::{Duration, Instant};

use locks::locking::{self, pending_releases, up_count};
use redlock::core::report::Status;
use redlock::engine::{Error, Lease, LeaseState, LockRequest, Options, Redlock};
use support::{Certificates, Cluster, Node, SOON, ToxicProxy, Toxiproxy, resource, spawn, wait_for};

const NODES: usize = 5;
const QUORUM: usize = 3;
/// One node, a minority, a majority.
const HIT: [usize; 3] = [1, 2, 3];

/// The timeouts of calls that may fail.
const NODE_TIMEOUT_MS: u64 = 150;
const STALL_TIMEOUT_MS: u64 = 300;
const CONNECT_TIMEOUT_MS: u64 = 400;
/// Delays on a busy machine: threads of this process, the proxy and five servers that have to wait for a processor.
const SLACK_MS: u64 = 2_000;
const SUCCESS_LIMIT_MS: u64 = 3_000 + SLACK_MS;
/// An attempt whose connections ended is repeated once, and may wait for one connection that is being made. It waits a
/// little longer than the connection, to learn why it was not made.
const FAILURE_LIMIT_MS: u64 = 2 * NODE_TIMEOUT_MS + CONNECT_TIMEOUT_MS * 5 / 4 + SLACK_MS;
/// How long a waiter waits for a lock that it may not get.
const WAIT_MS: u64 = 500;
/// Long enough that no lock expires during a test.
const TTL_MS: u64 = 60_000;
const LONGER_TTL_MS: u64 = 200_000;

/// What Toxiproxy can do to a connection, and how that affects a lock.
struct Toxic {
    name: &'static str,
    kind: Kind,
    /// Slow or unusual, but a lock works even if all nodes are affected.
    is_harmless: bool,
    /// An affected node cannot answer within the node timeout.
    is_fatal: bool,
}

enum Kind {
    /// The proxy refuses new connections and closes open ones.
    Down,
    /// A toxic of this type, in these directions, with these attributes.
    In(&'static str, &'static [&'static str], &'static str),
}
use Kind::{Down, In};

const BOTH: &[&str] = &["upstream", "downstream"];
const TO_SERVER: &[&str] = &["upstream"];
const TO_CLIENT: &[&str] = &["downstream"];

const fn harmless(name: &'static str, kind: Kind) -> Toxic {
    Toxic { name, kind, is_harmless: true, is_fatal: false }
}

const fn fatal(name: &'static str, kind: Kind) -> Toxic {
    Toxic { name, kind, is_harmless: false, is_fatal: true }
}

/// Whether an answer gets through depends on its size and on the traffic before it.
const fn doubtful(name: &'static str, kind: Kind) -> Toxic {
    Toxic { name, kind, is_harmless: false, is_fatal: false }
}

const TOXICS: &[Toxic] = &[
    harmless("latency of 10 ms with jitter of 5", In("latency", BOTH, r#""latency":10,"jitter":5"#)),
    fatal("latency of 8 s with jitter of 1", In("latency", BOTH, r#""latency":8000,"jitter":1000"#)),
    doubtful("bandwidth of 1 kB/s", In("bandwidth", BOTH, r#""rate":1"#)),
    harmless("slow_close of 500 ms", In("slow_close", BOTH, r#""delay":500"#)),
    fatal("timeout without end, to the server", In("timeout", TO_SERVER, r#""timeout":0"#)),
    fatal("timeout without end, to the client", In("timeout", TO_CLIENT, r#""timeout":0"#)),
    fatal("timeout after 50 ms", In("timeout", BOTH, r#""timeout":50"#)),
    fatal("reset_peer at once", In("reset_peer", BOTH, r#""timeout":0"#)),
    fatal("reset_peer after 50 ms, to the client", In("reset_peer", TO_CLIENT, r#""timeout":50"#)),
    harmless("slicer of 16 bytes", In("slicer", BOTH, r#""average_size":16,"size_variation":8,"delay":20"#)),
    doubtful("limit_data of 60 bytes to the server", In("limit_data", TO_SERVER, r#""bytes":60"#)),
    doubtful("limit_data of 600 bytes to the client", In("limit_data", TO_CLIENT, r#""bytes":600"#)),
    fatal("limit_data of 2 bytes to the client", In("limit_data", TO_CLIENT, r#""bytes":2"#)),
    fatal("down", Down),
];

impl Toxic {
    /// Returns false if this version of Toxiproxy does not support the type.
    fn put(&self, toxiproxy: &Toxiproxy, proxy: &ToxicProxy) -> bool {
        match self.kind {
            Down => {
                toxiproxy.down(proxy);
                true
            }
            In(kind, streams, attributes) => {
                streams.iter().all(|stream| toxiproxy.add(proxy, kind, stream, attributes))
            }
        }
    }
}

struct Rig {
    toxiproxy: Toxiproxy,
    proxies: Vec<ToxicProxy>,
    cluster: Cluster,
    urls: Vec<String>,
    options: Options,
    _certificates: Option<Certificates>,
}

impl Rig {
    fn plain() -> Rig {
        if let Some((toxiproxy, proxies)) = Toxiproxy::given() {
            let cluster = Cluster::given_or_start(NODES);
            assert_eq!((cluster.len(), proxies.len()), (NODES, NODES), "REDLOCK_TEST_NODES and REDLOCK_TOXIPROXY");
            toxiproxy.heal();
            return Rig::of(toxiproxy, proxies, cluster, "redis://127.0.0.1", locking::options(), None);
        }
        let cluster = Cluster::start(NODES);
        let ports: Vec<u16> = cluster.iter().map(Node::port).collect();
        Rig::behind(cluster, &ports, "redis://127.0.0.1", locking::options(), None)
    }

    /// Servers with TLS, or `None` if the server program does not support it.
    fn tls() -> Option<Rig> {
        if !support::tls::server_has_tls() {
            return None;
        }
        let certificates = Certificates::make();
        let mut ports = Vec::new();
        let nodes = (0..NODES).map(|_| {
            let port = spawn::free_port();
            ports.push(port);
            let arguments = certificates.server_arguments(port, false);
            Node::start(&arguments.iter().map(String::as_str).collect::<Vec<_>>())
        });
        let cluster = Cluster::from_nodes(nodes.collect());
        let options = Options { tls_ca_file: Some(certificates.path("ca.pem")), ..locking::options() };
        Some(Rig::behind(cluster, &ports, "rediss://127.0.0.1", options, Some(certificates)))
    }

    fn behind(
        cluster: Cluster,
        ports: &[u16],
        scheme: &str,
        options: Options,
        certificates: Option<Certificates>,
    ) -> Rig {
        let toxiproxy = Toxiproxy::start();
        let proxies = ports.iter().enumerate().map(|(i, &port)| toxiproxy.proxy_to(&format!("redis{i}"), port));
        let proxies = proxies.collect();
        Rig::of(toxiproxy, proxies, cluster, scheme, options, certificates)
    }

    fn of(
        toxiproxy: Toxiproxy,
        proxies: Vec<ToxicProxy>,
        cluster: Cluster,
        scheme: &str,
        options: Options,
        _certificates: Option<Certificates>,
    ) -> Rig {
        let urls = proxies.iter().map(|proxy| format!("{scheme}:{}", proxy.port)).collect();
        Rig { toxiproxy, proxies, cluster, urls, options, _certificates }
    }

    /// A handle that connects without the proxies, for other clients' locks.
    fn direct(&self) -> Redlock {
        Redlock::new(&self.cluster.urls(), &locking::options()).expect("valid options")
    }

    /// Returns false if this version of Toxiproxy does not support the toxic.
    fn poison(&self, toxic: &Toxic, hit: usize) -> bool {
        self.proxies[..hit].iter().all(|proxy| toxic.put(&self.toxiproxy, proxy))
    }
}

fn request(key: &str, wait_ms: u64) -> LockRequest {
    LockRequest { resource: key.into(), ttl_ms: TTL_MS, wait_ms: wait_ms as i64, ..LockRequest::default() }
}

/// One toxic on a number of nodes, in one phase.
struct Case<'a> {
    rig: &'a Rig,
    toxic: &'a Toxic,
    hit: usize,
    key: String,
}

/// The result of the call under the toxic, and how long it took.
struct Tried<T> {
    result: Result<T, Error>,
    took: Duration,
}

fn timed<T>(call: impl FnOnce() -> Result<T, Error>) -> Tried<T> {
    let begun = Instant::now();
    let result = call();
    Tried { result, took: begun.elapsed() }
}

impl Case<'_> {
    fn must_succeed(&self) -> bool {
        self.hit < QUORUM || self.toxic.is_harmless
    }

    fn handle(&self) -> Redlock {
        let mut options = self.rig.options.clone();
        if !self.must_succeed() {
            options.node_timeout_ms = NODE_TIMEOUT_MS;
            options.stall_timeout_ms = STALL_TIMEOUT_MS;
            options.connect_timeout_ms = CONNECT_TIMEOUT_MS;
        }
        Redlock::new(&self.rig.urls, &options).expect("valid options")
    }

    /// A handle with a working connection to every node.
    fn ready(&self) -> Redlock {
        let handle = self.handle();
        assert!(wait_for(SOON, || up_count(&handle) == NODES), "not all nodes come up");
        handle
    }

    /// A lease that all five nodes hold, so that the tests can tell whether an operation reached a quorum.
    fn held_everywhere(&self) -> (Redlock, Lease) {
        let handle = self.ready();
        let lease = handle.lock(&request(&self.key, SOON.as_millis() as u64)).expect("a healthy network");
        // An extension sets the key on a node that has missed the short timeout.
        let is_everywhere = || self.rig.cluster.holding(&self.key) == NODES;
        assert!(wait_for(SOON, || is_everywhere() || lease.extend(TTL_MS).is_ok() && is_everywhere()));
        (handle, lease)
    }

    fn poison(&self) {
        assert!(self.rig.poison(self.toxic, self.hit), "{self}: the proxy exists");
    }

    /// Checks one call by the class of the fault. `waits_ms` is the wait that the call was given.
    fn judge<T>(&self, tried: &Tried<T>, waits_ms: u64) {
        let took_ms = tried.took.as_millis() as u64;
        let limit_ms = if self.must_succeed() { SUCCESS_LIMIT_MS } else { waits_ms + FAILURE_LIMIT_MS };
        assert!(took_ms <= limit_ms, "{self}: took {took_ms} ms of {limit_ms}: {}", said(&tried.result));
        match &tried.result {
            Ok(_) => assert!(self.hit < QUORUM || !self.toxic.is_fatal, "{self}: no node can have answered"),
            Err(error) => {
                assert!(!self.must_succeed(), "{self}: {error}");
                let is_honest = matches!(error.status, Status::NoQuorum | Status::Unknown)
                    || waits_ms > 0 && error.status == Status::NotAcquired;
                assert!(is_honest, "{self}: {:?}: {error}", error.status);
                // Under a doubtful toxic, node 1 may have answered. A wait may have ended before the toxic took effect.
                let named = if self.toxic.is_fatal { "node 1: " } else { "node " };
                assert!(error.message.contains(named) || tried.took.is_zero(), "{self}: {error}");
            }
        }
    }

    /// A lock that was reported as acquired is held on a quorum, and excludes other clients.
    fn check_held(&self, lease: &Lease) {
        assert_eq!(lease.state(), LeaseState::Held, "{self}");
        assert!(self.rig.cluster.holding(&self.key) >= QUORUM, "{self}: reported as held");
        let other = self.rig.direct().lock(&request(&self.key, 0));
        assert!(matches!(&other, Err(error) if error.status == Status::NotAcquired), "{self}: {}", said(&other));
    }

    /// Judges a call that locks, and heals the network. Returns how long the call took.
    fn end_locking(&self, handle: &Redlock, tried: &Tried<Lease>, waits_ms: u64) -> Duration {
        self.judge(tried, waits_ms);
        let lease = tried.result.as_ref().ok();
        lease.inspect(|lease| self.check_held(lease));
        self.heal(handle, lease);
        tried.took
    }

    /// Removes the toxics. The handle must then reach every node, have no pending releases, work, and leave no keys.
    fn heal(&self, handle: &Redlock, lease: Option<&Lease>) {
        self.rig.toxiproxy.heal();
        if let Some(lease) = lease {
            let released = lease.unlock();
            assert!(released.is_ok() || !self.must_succeed(), "{self}: unlock after healing: {}", said(&released));
        }
        let is_settled = || up_count(handle) == NODES && pending_releases(handle) == 0;
        assert!(
            wait_for(SOON, is_settled),
            "{self}: not healed: {} up, {} owed",
            up_count(handle),
            pending_releases(handle)
        );
        let is_clean = || self.rig.cluster.iter().all(|node| node.get(&self.key).is_none());
        assert!(wait_for(SOON, is_clean), "{self}: the key remains on {}", self.rig.cluster.holding(&self.key));
        let again = || handle.lock(&request(&self.key, 0))?.unlock();
        let result = again();
        let works = result.is_ok() || !self.must_succeed() && wait_for(SOON, || again().is_ok());
        assert!(works, "{self}: after healing: {}", said(&result));
        assert!(wait_for(SOON, is_clean), "{self}: the key remains after it was healed");
    }
}

impl std::fmt::Display for Case<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} on {} of {NODES}", self.toxic.name, self.hit)
    }
}

fn said<T>(result: &Result<T, Error>) -> String {
    result.as_ref().map_or_else(ToString::to_string, |_| "ok".into())
}

/// Runs all toxics on all numbers of nodes and prints the times. `phase` returns how long its call took.
fn every_case(name: &str, rig: &Rig, phase: impl Fn(&Case<'_>) -> Duration) {
    let (mut cases, mut slowest, mut missing) = (0, [Duration::ZERO; 2], Vec::new());
    for toxic in TOXICS {
        let is_known = rig.poison(toxic, 1);
        rig.toxiproxy.heal();
        if !is_known {
            missing.push(toxic.name);
            continue;
        }
        for hit in HIT {
            let took = phase(&Case { rig, toxic, hit, key: resource(name) });
            let class = &mut slowest[usize::from(hit >= QUORUM)];
            *class = (*class).max(took);
            cases += 1;
        }
    }
    let own = std::env::var("REDLOCK_TOXIPROXY").is_err();
    assert!(missing.is_empty() || !own, "toxics that this version must know: {missing:?}");
    for node in rig.cluster.iter().filter(|_| own) {
        // A lock would stay for much longer, but a place in the queue expires soon if its connection was cut.
        assert!(wait_for(SOON, || node.cli(&["KEYS", "*"]).is_empty()), "left: {}", node.cli(&["KEYS", "*"]));
    }
    println!(
        "toxiproxy {name}: {cases} cases, slowest call {} ms with a minority hit, {} ms with a majority",
        slowest[0].as_millis(),
        slowest[1].as_millis()
    );
    missing.iter().for_each(|toxic| println!("missing: {toxic}, in the Toxiproxy that was given"));
}

#[test]
fn lock() {
    let rig = Rig::plain();
    every_case("lock", &rig, |case| {
        let handle = case.ready();
        case.poison();
        let tried = timed(|| handle.lock(&request(&case.key, 0)));
        case.end_locking(&handle, &tried, 0)
    });
}

#[test]
fn extend() {
    let rig = Rig::plain();
    every_case("extend", &rig, |case| {
        let (handle, lease) = case.held_everywhere();
        case.poison();
        let tried = timed(|| lease.extend(LONGER_TTL_MS));
        case.judge(&tried, 0);
        case.check_held(&lease);
        if tried.result.is_ok() {
            let extended = rig.cluster.iter().filter(|node| node.pttl_ms(&case.key) > TTL_MS as i64).count();
            assert!(extended >= QUORUM, "{case}: extended on {extended}");
            assert!(lease.remaining_ms() > TTL_MS as i64, "{case}");
        } else {
            assert!(lease.remaining_ms() <= TTL_MS as i64, "{case}: a failed extension does not extend the lease");
        }
        case.heal(&handle, Some(&lease));
        tried.took
    });
}

#[test]
fn unlock() {
    let rig = Rig::plain();
    every_case("unlock", &rig, |case| {
        let (handle, lease) = case.held_everywhere();
        case.poison();
        let tried = timed(|| lease.unlock());
        case.judge(&tried, 0);
        assert_ne!(lease.state(), LeaseState::Held, "{case}: the lease is over");
        if tried.result.is_ok() {
            let holding = rig.cluster.holding(&case.key);
            assert!(holding <= NODES - QUORUM, "{case}: reported as released, held on {holding}");
        }
        case.heal(&handle, None);
        tried.took
    });
}

#[test]
fn wait() {
    let rig = Rig::plain();
    let holder = rig.direct();
    every_case("wait", &rig, |case| {
        let handle = case.ready();
        let held = holder.lock(&request(&case.key, 0)).expect("a healthy network");
        let wait_ms = if case.must_succeed() { SOON.as_millis() as u64 } else { WAIT_MS };
        let tried = thread::scope(|scope| {
            let waiter = scope.spawn(|| {
                let tried = timed(|| handle.lock(&request(&case.key, wait_ms)));
                (tried, Instant::now())
            });
            let is_waiting = || waiter.is_finished() || !handle.wait_reports(0).expect("an open handle").is_empty();
            assert!(wait_for(SOON, is_waiting), "{case}");
            case.poison();
            thread::sleep(Duration::from_millis(50));
            let freed = Instant::now();
            held.unlock().expect("the holder's network is healthy");
            let (tried, ended) = waiter.join().expect("the waiter");
            // Only the time after the release of the lock counts.
            Tried { took: ended.saturating_duration_since(freed), ..tried }
        });
        case.end_locking(&handle, &tried, wait_ms)
    });
}

fn first_lock_of_a_handle(name: &str, rig: &Rig) {
    every_case(name, rig, |case| {
        case.poison();
        let handle = case.handle();
        let tried = timed(|| handle.lock(&request(&case.key, 0)));
        case.end_locking(&handle, &tried, 0)
    });
}

#[test]
fn handshake() {
    first_lock_of_a_handle("handshake", &Rig::plain());
}

#[test]
fn tls_handshake() {
    match Rig::tls() {
        _ if std::env::var("REDLOCK_TOXIPROXY").is_ok() => println!("missing: TLS servers behind the Toxiproxy given"),
        Some(rig) => first_lock_of_a_handle("TLS handshake", &rig),
        None => println!("missing: TLS in the server program"),
    }
}
