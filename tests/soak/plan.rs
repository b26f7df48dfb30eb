//! The parameters of a run: its duration, its numbers of processes, and the behaviour of each client.

use std::time::Duration;

use redlock::engine::{Options, Protocol, RestartGuard};

pub const NODES: usize = 5;
pub const QUORUM: usize = NODES / 2 + 1;
pub const RESOURCES: usize = 3;
/// The number of a lock that several clients may hold at once, after those of the other resources.
pub const LIMITED: usize = RESOURCES;
/// The number of every name that is only ever locked together with the resource in whose slot it is.
pub const COMPANION: usize = LIMITED + 1;
pub const LIMIT: u64 = 3;
/// The hash tag puts all locks into one slot of a cluster.
pub const TAGGED_PREFIX: &str = "{soak}:";
/// The suffix of the keys of fencing counters, which outlive the locks on purpose.
pub const COUNTER_SUFFIX: &str = ":redlock-fence";
/// The longest ttl of any client. All clients know it.
pub const MAX_TTL_MS: u64 = 3_000;
/// How long a client waits for a lock after the faults. The restart guard may still exclude two nodes; the others are
/// enough.
pub const CALM_WAIT_MS: i64 = 20_000;
/// How much a busy machine may delay a process.
pub const SLACK_MS: u64 = 2_000;

/// A defect that a run must detect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Defect {
    None,
    /// Clients continue after the end of their leases.
    IgnoredDeadlines,
    /// As above, and the fenced registers accept every token.
    IgnoredTokens,
}

impl Defect {
    pub fn name(self) -> &'static str {
        match self {
            Defect::None => "none",
            Defect::IgnoredDeadlines => "ignored-deadlines",
            Defect::IgnoredTokens => "ignored-tokens",
        }
    }

    pub fn named(name: &str) -> Defect {
        let all = [Defect::None, Defect::IgnoredDeadlines, Defect::IgnoredTokens];
        all.into_iter().find(|defect| defect.name() == name).unwrap_or_else(|| panic!("no such defect: {name}"))
    }
}

/// How the servers are arranged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Topology {
    /// [`NODES`] independent masters.
    Masters,
    /// One node: a master, its replica and a Sentinel.
    Sentinel,
    /// One node: a cluster of three masters with a replica each. A hash tag puts all locks on one of them.
    TaggedCluster,
    /// The same without a key prefix, so that each lock is on the master of its own slot.
    Cluster,
}

impl Topology {
    pub fn key_prefix(self) -> &'static str {
        if self == Topology::Cluster { "" } else { TAGGED_PREFIX }
    }
}

/// The parameters of one run.
#[derive(Debug, Clone, Copy)]
pub struct Plan {
    pub seed: u64,
    pub topology: Topology,
    /// How long faults are injected. Start, calm phase and end take about 20 s more.
    pub stormy: Duration,
    pub clients: usize,
    pub has_faults: bool,
    pub defect: Defect,
}

/// How a client reaches the nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Route {
    /// Through the client's own proxies.
    Proxies,
    Tcp,
    UnixSockets,
}

/// The behaviour of one client, in all its incarnations.
#[derive(Debug, Clone)]
pub struct Character {
    pub options: Options,
    pub route: Route,
    pub threads: u64,
    /// The client has one thread, which runs an event loop.
    pub is_loop: bool,
    pub ttls_ms: [u64; 3],
    pub waits_ms: [i64; 3],
    /// One lock in this many extends itself; 0 means none.
    pub auto_extend_one_in: u64,
    pub cancel_one_in: u64,
    pub explain_one_in: u64,
    /// The client may be killed. With the `seen` guard it may not, because that guard knows nothing from before its
    /// process started.
    pub is_mortal: bool,
}

/// All behaviours that a client of a run can have.
pub fn characters() -> Vec<Character> {
    let options = Options {
        max_ttl_ms: Some(MAX_TTL_MS),
        restart_guard: RestartGuard::Strict,
        connect_timeout_ms: 300,
        stall_timeout_ms: 1_000,
        ..Options::default()
    };
    let usual = Character {
        options: options.clone(),
        route: Route::Proxies,
        threads: 1,
        is_loop: false,
        ttls_ms: [300, 1_000, 3_000],
        waits_ms: [0, 500, 2_500],
        auto_extend_one_in: 0,
        cancel_one_in: 0,
        explain_one_in: 4,
        is_mortal: true,
    };
    let seen = Options { restart_guard: RestartGuard::Seen, ..options.clone() };
    vec![
        Character { threads: 2, ttls_ms: [300, 400, 800], ..usual.clone() },
        Character { ttls_ms: [400, 1_000, 3_000], auto_extend_one_in: 2, ..usual.clone() },
        Character {
            options: Options {
                wake: false,
                protocol: Protocol::Resp2,
                retry_delay_ms: 30,
                retry_jitter_ms: 30,
                node_timeout_ms: 50,
                stall_timeout_ms: 500,
                ..options.clone()
            },
            ..usual.clone()
        },
        Character { options: seen.clone(), cancel_one_in: 3, is_mortal: false, ..usual.clone() },
        Character {
            options: Options { avoid_lua: false, spin_us: 50, node_timeout_ms: 250, ..seen },
            route: Route::Tcp,
            auto_extend_one_in: 4,
            is_mortal: false,
            ..usual.clone()
        },
        Character { is_loop: true, auto_extend_one_in: 3, cancel_one_in: 6, ..usual.clone() },
        Character {
            options: Options { interruptible: false, retry_count: Some(3), ..options },
            route: Route::UnixSockets,
            threads: 2,
            cancel_one_in: 6,
            auto_extend_one_in: 6,
            ..usual
        },
    ]
}

impl Character {
    /// For a node with replicas. Without a guard, only their confirmations keep a second holder away after a failover.
    pub fn relying_on_replicas(mut self) -> Character {
        self.options.restart_guard = RestartGuard::Off;
        self
    }

    /// For runs without faults. No server restarts, so no client waits for the guard, and all times are short.
    pub fn without_faults(mut self) -> Character {
        self.options.restart_guard = RestartGuard::Off;
        self.ttls_ms = [200, 300, 400];
        self.waits_ms = [1_000, 2_000, 3_000];
        self
    }
}
