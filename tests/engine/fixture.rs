//! The part of the interface of `tests/support` that the model can offer. The items are documented there.
//!
//! What is missing here needs a real server, so a test that uses it does not compile in `tests/locks/behaviour`.

use std::cell::Cell;
use std::ops::{Index, Range};
use std::os::fd::RawFd;
use std::thread::sleep;
use std::time::{Duration, Instant};

use keyspace::Answer;

use crate::net::sys::{Interest, PollFd, Polled, below, poll};
use crate::servers::{self, ProxyState, cluster, resharding};

pub use std::thread::drivers as library_threads;

pub use crate::net::sys::open_files as open_descriptors;

pub const IS_TIME_VIRTUAL: bool = true;

/// How many masters a node has while slots move.
const MASTERS: usize = 3;

std::thread_local! {
    /// Whether a test's only node is a Redis Cluster whose slots keep moving.
    pub(crate) static SLOTS_MOVE: Cell<bool> = const { Cell::new(false) };
    /// The test has done something that makes no sense on such a node.
    pub(crate) static NEEDS_STANDALONE: Cell<bool> = const { Cell::new(false) };
}

/// Every schedule has a kernel of its own, so no test needs another process.
pub fn ran_in_own_process() -> bool {
    false
}

/// Whether the URLs of all servers have `min_replicas=1`, as the variable `REDLOCK_TEST_MIN_REPLICAS` asks. Every server of the
/// model has a replica.
pub fn waits_for_replicas() -> bool {
    std::env::var_os("REDLOCK_TEST_MIN_REPLICAS").is_some_and(|count| count == "1")
}

fn parameters() -> &'static str {
    if waits_for_replicas() { "?min_replicas=1" } else { "" }
}

pub fn is_readable(fd: RawFd, timeout_ms: u64) -> bool {
    matches!(poll(&mut [PollFd::new(fd, Interest::READ)], Some(timeout_ms * 1_000_000)), Ok(Polled::Ready(1)))
}

pub fn resource(name: &str) -> String {
    format!("{name}-{:x}", below(1 << 32))
}

pub fn wait_for(timeout: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let end = Instant::now() + timeout;
    while !condition() {
        if Instant::now() >= end {
            return false;
        }
        sleep(Duration::from_millis(2));
    }
    true
}

pub struct Cluster(Vec<Node>);

impl Cluster {
    pub fn start(count: usize) -> Cluster {
        if count != 1 {
            NEEDS_STANDALONE.set(true);
        }
        Cluster::given_or_start(count)
    }

    pub fn given_or_start(count: usize) -> Cluster {
        if !SLOTS_MOVE.get() {
            return Cluster((0..count).map(|_| Node(servers::add())).collect());
        }
        // A call waits for one new master to settle, and would fail if its slot then moved to another.
        servers::add_only_settled();
        let first = cluster::form(MASTERS)[0];
        resharding::begin();
        Cluster(vec![Node(first)])
    }

    pub fn urls(&self) -> Vec<String> {
        self.iter().map(Node::url).collect()
    }

    #[allow(clippy::len_without_is_empty, reason = "as in tests/support")]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn iter(&self) -> std::slice::Iter<'_, Node> {
        self.0.iter()
    }

    pub fn holding(&self, key: &str) -> usize {
        self.iter().filter(|node| servers::is_running(node.0) && node.get(key).is_some()).count()
    }
}

impl Index<usize> for Cluster {
    type Output = Node;

    fn index(&self, index: usize) -> &Node {
        &self.0[index]
    }
}

pub struct Reply(Answer);

impl Reply {
    pub fn text(&self) -> String {
        match &self.0 {
            Answer::Okay => "OK".to_owned(),
            Answer::Nil => String::new(),
            Answer::Number(number) => number.to_string(),
            Answer::Text(text) => String::from_utf8_lossy(text).into_owned(),
            Answer::List(list) => list.iter().map(|one| Reply(one.clone()).text()).collect::<Vec<_>>().join("\n"),
            Answer::Error(text) => text.clone(),
        }
    }

    pub fn int(&self) -> i64 {
        self.text().parse().expect("a number")
    }
}

/// While slots move, this stands for all masters. What happens to the node happens to each of them.
pub struct Node(usize);

impl Node {
    fn servers(&self) -> Range<usize> {
        self.0..self.0 + if SLOTS_MOVE.get() { MASTERS } else { 1 }
    }

    pub fn url(&self) -> String {
        format!("{}:6379{}", servers::urls()[self.0], parameters())
    }

    pub fn port(&self) -> u16 {
        self.0 as u16
    }

    pub fn stop(&self) {
        await_delivery();
        self.servers().for_each(|server| servers::pause(server, true));
    }

    pub fn cont(&self) {
        self.servers().for_each(|server| servers::pause(server, false));
        await_delivery();
    }

    pub fn kill(&self) {
        await_delivery();
        self.servers().for_each(servers::stop);
        await_delivery();
    }

    pub fn restart(&self) {
        self.kill();
        self.servers().for_each(servers::start_empty);
        sleep(Duration::from_millis(20));
    }

    pub fn query(&self, command: &[&[u8]]) -> Reply {
        await_delivery();
        if matches!(command, [b"INFO" | b"DEL" | b"FLUSHALL" | b"FLUSHDB", ..] | [b"CLIENT", b"LIST"]) {
            // A move adds commands and connections, and a holder restores a missing key after it, as after a failover.
            NEEDS_STANDALONE.set(true);
        }
        let member = SLOTS_MOVE.get().then(|| servers::member_for(command)).flatten();
        let asked = member.map_or(self.servers(), |member| member..member + 1);
        let answer = asked.map(|server| servers::administer(server, command)).reduce(combined);
        await_delivery();
        Reply(answer.expect("a server"))
    }

    pub fn cli(&self, command: &[&str]) -> String {
        self.query(&command.iter().map(|word| word.as_bytes()).collect::<Vec<_>>()).text()
    }

    pub fn get(&self, key: &str) -> Option<Vec<u8>> {
        match self.query(&[b"GET", key.as_bytes()]).0 {
            Answer::Text(text) => Some(text),
            _ => None,
        }
    }

    pub fn pttl_ms(&self, key: &str) -> i64 {
        self.query(&[b"PTTL", key.as_bytes()]).int()
    }

    pub fn client_list(&self) -> Vec<String> {
        self.cli(&["CLIENT", "LIST"]).lines().map(str::to_owned).collect()
    }
}

/// The answer of two masters together.
fn combined(one: Answer, other: Answer) -> Answer {
    match (one, other) {
        (Answer::Number(one), Answer::Number(other)) => Answer::Number(one + other),
        (Answer::List(one), Answer::List(other)) => Answer::List([one, other].concat()),
        (one, _) => one,
    }
}

/// Waits until everything that has been sent so far has arrived.
fn await_delivery() {
    sleep(Duration::from_nanos(servers::LATENCY_NS + 50_000));
}

pub struct Proxy(usize);

impl Proxy {
    pub fn to(port: u16) -> Proxy {
        Proxy(servers::add_proxy(port.into()))
    }

    pub fn url(&self) -> String {
        format!("redis://10.0.2.{}:6379{}", self.0 + 1, parameters())
    }

    fn change(&self, change: impl FnOnce(&mut ProxyState)) {
        servers::change_proxy(self.0, change);
    }

    pub fn delay(&self, ms: u64) {
        self.delay_to_server(ms);
        self.delay_to_client(ms);
    }

    pub fn delay_to_server(&self, ms: u64) {
        self.change(|proxy| proxy.to_server.delay_ns = ms * 1_000_000);
    }

    pub fn delay_to_client(&self, ms: u64) {
        self.change(|proxy| proxy.to_client.delay_ns = ms * 1_000_000);
    }

    pub fn hold_to_server(&self) {
        self.change(|proxy| proxy.to_server.is_held = true);
    }

    pub fn hold_to_client(&self) {
        self.change(|proxy| proxy.to_client.is_held = true);
    }

    pub fn drop_to_server(&self) {
        self.change(|proxy| proxy.to_server.is_dropped = true);
    }

    pub fn drop_to_client(&self) {
        self.change(|proxy| proxy.to_client.is_dropped = true);
    }

    pub fn drop_pushes(&self) {
        self.change(|proxy| proxy.drops_pushes = true);
    }

    pub fn drop_commands(&self) {
        self.change(|proxy| proxy.drops_commands = true);
    }

    /// Every second connection leads nowhere, beginning with the next one.
    pub fn alternate(&self) {
        self.change(|proxy| proxy.alternation = Some(true));
    }

    /// New connections go to this server, as after a load balancer's next choice.
    pub fn lead_to(&self, node: &Node) {
        self.change(|proxy| proxy.node = node.port().into());
    }

    pub fn release(&self) {
        self.change(|proxy| {
            proxy.drops_commands = false;
            for direction in [&mut proxy.to_server, &mut proxy.to_client] {
                (direction.is_held, direction.is_dropped) = (false, false);
            }
        });
    }

    pub fn refuse_new(&self, is_refusing: bool) {
        self.change(|proxy| proxy.is_refusing = is_refusing);
    }

    pub fn reset_all(&self) {
        servers::cut_proxy(self.0);
        await_delivery();
    }

    pub fn hang_up(&self) {
        servers::hang_up_proxy(self.0);
        await_delivery();
    }
}
