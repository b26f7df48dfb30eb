//! A TCP proxy in front of a real server. It can delay, hold, drop and reset data, separately for each direction.

use std::collections::VecDeque;
use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, AtomicUsize, Ordering::SeqCst};
use std::sync::{Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use super::{SOON, wait_for};

/// A direction that holds this much data stops reading, so that the sender is blocked.
const MAX_HELD_BYTES: usize = 16 << 20;
/// How soon a direction without traffic notices a new setting.
const TICK: Duration = Duration::from_millis(5);

/// The treatment of data in one direction.
#[derive(Default)]
struct Direction {
    delay_us: AtomicU64,
    is_held: AtomicBool,
    is_dropped: AtomicBool,
    drops_pushes: AtomicBool,
    hates: Mutex<Vec<&'static str>>,
    rewrite: Mutex<Option<(&'static str, &'static str)>>,
    bytes: AtomicU64,
    injected: Mutex<Injected>,
}

/// Injected data, numbered so that every connection sends each piece once.
#[derive(Default)]
struct Injected {
    serial: u64,
    bytes: Vec<u8>,
}

impl Direction {
    fn rewrite(&self, arrived: &mut [u8]) {
        let Some((old, new)) = *self.rewrite.lock().unwrap_or_else(PoisonError::into_inner) else { return };
        for at in 0..arrived.len() {
            if arrived[at..].starts_with(old.as_bytes()) {
                arrived[at..at + old.len()].copy_from_slice(new.as_bytes());
            }
        }
    }

    /// Whether the received data contains one of the forbidden commands. Those of a handshake arrive in one piece.
    fn hates(&self, arrived: &[u8]) -> bool {
        let hates = self.hates.lock().unwrap_or_else(PoisonError::into_inner);
        hates.iter().any(|command| {
            let word = format!("*\r\n{command}\r\n");
            arrived.windows(word.len() - 1).any(|part| part == &word.as_bytes()[1..])
        })
    }
}

#[derive(Default)]
struct Shared {
    ended: AtomicBool,
    /// How many of the next connections are reset.
    refusals: AtomicU64,
    server_port: AtomicU16,
    /// The server of every second connection, or 0.
    second_port: AtomicU16,
    resets: AtomicU64,
    hang_ups: AtomicU64,
    open: AtomicUsize,
    accepted: AtomicU64,
    to_server: Direction,
    to_client: Direction,
}

pub struct Proxy {
    port: u16,
    shared: Arc<Shared>,
    acceptor: Option<JoinHandle<()>>,
}

impl Proxy {
    /// Listens on a new port, and connects to 127.0.0.1:`server_port` for each client.
    pub fn to(server_port: u16) -> Proxy {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a loopback port");
        let port = listener.local_addr().expect("a bound socket").port();
        let shared = Arc::<Shared>::default();
        shared.server_port.store(server_port, SeqCst);
        let acceptor = {
            let shared = Arc::clone(&shared);
            thread::spawn(move || accept(&listener, &shared))
        };
        Proxy { port, shared, acceptor: Some(acceptor) }
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    pub fn url(&self) -> String {
        format!("redis://127.0.0.1:{}", self.port)
    }

    /// Adds this latency to each direction, and thus twice as much to a round trip. 0 disables it.
    pub fn delay(&self, ms: u64) {
        self.delay_to_server(ms);
        self.delay_to_client(ms);
    }

    pub fn delay_to_server(&self, ms: u64) {
        self.shared.to_server.delay_us.store(ms * 1000, SeqCst);
    }

    pub fn delay_to_client(&self, ms: u64) {
        self.shared.to_client.delay_us.store(ms * 1000, SeqCst);
    }

    /// Holds data from clients until [`Proxy::release`], even if the client has closed the connection in the meantime,
    /// as a network may.
    pub fn hold_to_server(&self) {
        self.shared.to_server.is_held.store(true, SeqCst);
    }

    /// Holds data from clients for this long, as if the server were busy. It returns at once.
    pub fn pause(&self, ms: u64) {
        self.hold_to_server();
        let shared = Arc::clone(&self.shared);
        thread::spawn(move || {
            thread::sleep(Duration::from_millis(ms));
            shared.to_server.is_held.store(false, SeqCst);
        });
    }

    /// Holds data from the server until [`Proxy::release`].
    pub fn hold_to_client(&self) {
        self.shared.to_client.is_held.store(true, SeqCst);
    }

    /// Discards data from clients from now on, and keeps the connection open. [`Proxy::release`] ends this.
    pub fn drop_to_server(&self) {
        self.shared.to_server.is_dropped.store(true, SeqCst);
    }

    /// Discards data from the server from now on. [`Proxy::release`] ends this.
    pub fn drop_to_client(&self) {
        self.shared.to_client.is_dropped.store(true, SeqCst);
    }

    /// Resets a connection that sends one of these commands, like proxies that do not know them.
    pub fn close_over(&self, commands: &[&'static str]) {
        *self.shared.to_server.hates.lock().unwrap_or_else(PoisonError::into_inner) = commands.to_vec();
    }

    /// Leads every second connection to another server, like a load balancer.
    pub fn alternate_with(&self, server_port: u16) {
        self.shared.second_port.store(server_port, SeqCst);
    }

    /// Replaces a text in requests that arrive in one piece by another of the same length.
    pub fn rewrite_requests(&self, old: &'static str, new: &'static str) {
        assert_eq!(old.len(), new.len());
        *self.shared.to_server.rewrite.lock().unwrap_or_else(PoisonError::into_inner) = Some((old, new));
    }

    /// Removes invalidation pushes from the server's data. All replies pass.
    pub fn drop_pushes(&self) {
        self.shared.to_client.drops_pushes.store(true, SeqCst);
    }

    /// Stops holding and dropping, and delivers held data in order. Latency stays.
    pub fn release(&self) {
        for direction in [&self.shared.to_server, &self.shared.to_client] {
            direction.is_dropped.store(false, SeqCst);
            direction.is_held.store(false, SeqCst);
        }
    }

    /// Sends these bytes to every connected client as if they came from the server.
    pub fn inject_to_client(&self, bytes: &[u8]) {
        inject(&self.shared.to_client, bytes);
    }

    /// Makes the server execute a command on every connection as if the client had sent it, but without an answer. It
    /// returns at once.
    pub fn execute_unseen(&self, command: &[u8]) {
        inject(&self.shared.to_server, &[b"CLIENT REPLY SKIP\r\n", command].concat());
    }

    /// Resets (RST) every connection on both sides and discards held data. When this returns, the connections are
    /// closed.
    pub fn reset_all(&self) {
        let old = self.shared.open.load(SeqCst);
        let accepted = self.shared.accepted.load(SeqCst);
        self.shared.resets.fetch_add(1, SeqCst);
        // A client may already have reconnected: wait until as many connections have ended as there were.
        let gone = || self.shared.open.load(SeqCst) <= (self.shared.accepted.load(SeqCst) - accepted) as usize;
        assert!(wait_for(SOON, gone), "{old} connections do not end");
    }

    /// Closes every connection only towards its client (FIN). Data in flight to the server still arrives there.
    pub fn hang_up(&self) {
        self.shared.hang_ups.fetch_add(1, SeqCst);
    }

    /// Resets new connections as soon as they are accepted, until this is set to false.
    pub fn refuse_new(&self, is_refusing: bool) {
        self.refuse_next(if is_refusing { u64::MAX } else { 0 });
    }

    /// Resets so many new connections, like a proxy whose server does not listen yet.
    pub fn refuse_next(&self, count: u64) {
        self.shared.refusals.store(count, SeqCst);
    }

    /// New connections lead to this port. Open ones stay where they are, as those to a managed service do in a failover.
    pub fn lead_to(&self, server_port: u16) {
        self.shared.server_port.store(server_port, SeqCst);
    }

    /// The number of open connections.
    pub fn open(&self) -> usize {
        self.shared.open.load(SeqCst)
    }

    /// The number of accepted connections.
    pub fn accepted(&self) -> u64 {
        self.shared.accepted.load(SeqCst)
    }

    /// The number of bytes that reached the client.
    pub fn bytes_to_client(&self) -> u64 {
        self.shared.to_client.bytes.load(SeqCst)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.ended.store(true, SeqCst);
        let _ = TcpStream::connect(("127.0.0.1", self.port));
        if let Some(acceptor) = self.acceptor.take() {
            let _ = acceptor.join();
        }
    }
}

fn inject(direction: &Direction, bytes: &[u8]) {
    let mut injected = direction.injected.lock().unwrap_or_else(PoisonError::into_inner);
    injected.serial += 1;
    injected.bytes = bytes.to_vec();
}

fn accept(listener: &TcpListener, shared: &Arc<Shared>) {
    let mut pairs: Vec<JoinHandle<()>> = Vec::new();
    for client in listener.incoming() {
        if shared.ended.load(SeqCst) {
            break;
        }
        let Ok(client) = client else { continue };
        pairs.retain(|pair| !pair.is_finished());
        let port = match shared.second_port.load(SeqCst) {
            second @ 1.. if shared.accepted.load(SeqCst) % 2 == 1 => second,
            _ => shared.server_port.load(SeqCst),
        };
        let server = TcpStream::connect(("127.0.0.1", port));
        let left = shared.refusals.load(SeqCst);
        let is_refused = left > 0;
        // If a test has set another number in the meantime, that number stays.
        let _ = shared.refusals.compare_exchange(left, left.saturating_sub(1), SeqCst, SeqCst);
        let (false, Ok(server)) = (is_refused, server) else {
            linger_zero(&client);
            continue;
        };
        shared.accepted.fetch_add(1, SeqCst);
        shared.open.fetch_add(1, SeqCst);
        let shared = Arc::clone(shared);
        pairs.push(thread::spawn(move || {
            carry(&client, &server, &shared);
            drop((client, server));
            shared.open.fetch_sub(1, SeqCst);
        }));
    }
    for pair in pairs {
        let _ = pair.join();
    }
}

/// Forwards both directions of one connection until both have ended or everything is reset.
fn carry(client: &TcpStream, server: &TcpStream, shared: &Shared) {
    for stream in [client, server] {
        let _ = stream.set_nodelay(true);
        let _ = stream.set_nonblocking(true);
    }
    let (resets, hang_ups) = (shared.resets.load(SeqCst), shared.hang_ups.load(SeqCst));
    thread::scope(|scope| {
        let there = scope.spawn(|| pump(client, server, &shared.to_server, || shared.is_over(resets)));
        let back = pump(server, client, &shared.to_client, || {
            let hung_up = (shared.hang_ups.load(SeqCst) != hang_ups).then_some(Ending::Closed);
            shared.is_over(resets).or(hung_up)
        });
        let there = there.join().unwrap_or(Ending::Reset);
        if matches!((there, back), (Ending::Reset, _) | (_, Ending::Reset)) {
            linger_zero(client);
            linger_zero(server);
        }
    });
}

enum Ending {
    /// The sender closed the connection and all its data was delivered; or this is simulated.
    Closed,
    Reset,
}

impl Shared {
    /// Whether connections made before this reset have ended.
    fn is_over(&self, resets: u64) -> Option<Ending> {
        (self.ended.load(SeqCst) || self.resets.load(SeqCst) != resets).then_some(Ending::Reset)
    }
}

fn pump(
    mut from: &TcpStream,
    mut to: &TcpStream,
    direction: &Direction,
    is_over: impl Fn() -> Option<Ending>,
) -> Ending {
    let mut held: VecDeque<(Instant, Vec<u8>)> = VecDeque::new();
    let mut held_bytes = 0;
    let mut ending = None;
    let mut seen = direction.injected.lock().unwrap_or_else(PoisonError::into_inner).serial;
    let mut buffer = vec![0; 64 * 1024];
    loop {
        if let Some(ending) = is_over() {
            if matches!(ending, Ending::Closed) {
                let _ = to.shutdown(Shutdown::Write);
            }
            return ending;
        }
        if ending.is_none() && held_bytes < MAX_HELD_BYTES {
            match from.read(&mut buffer) {
                Ok(0) => ending = Some(Ending::Closed),
                Ok(count) if direction.hates(&buffer[..count]) => {
                    for stream in [from, to] {
                        let _ = stream.shutdown(Shutdown::Both);
                    }
                    return Ending::Reset;
                }
                Ok(count) if !direction.is_dropped.load(SeqCst) => {
                    let due = Instant::now() + Duration::from_micros(direction.delay_us.load(SeqCst));
                    let mut bytes = buffer[..count].to_vec();
                    direction.rewrite(&mut bytes);
                    if direction.drops_pushes.load(SeqCst) {
                        cut_pushes(&mut bytes);
                    }
                    held_bytes += bytes.len();
                    if !bytes.is_empty() {
                        held.push_back((due, bytes));
                    }
                }
                Ok(_) => {}
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
                Err(_) => ending = Some(Ending::Reset),
            }
        }
        {
            let injected = direction.injected.lock().unwrap_or_else(PoisonError::into_inner);
            if injected.serial != seen {
                seen = injected.serial;
                held_bytes += injected.bytes.len();
                held.push_back((Instant::now(), injected.bytes.clone()));
            }
        }
        let is_held = direction.is_held.load(SeqCst);
        let now = Instant::now();
        while let Some((due, bytes)) = held.front_mut()
            && !is_held
            && *due <= now
        {
            match to.write(bytes) {
                Ok(count) => {
                    direction.bytes.fetch_add(count as u64, SeqCst);
                    held_bytes -= count;
                    bytes.drain(..count);
                    if bytes.is_empty() {
                        held.pop_front();
                    }
                }
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => break,
                Err(_) => return Ending::Reset,
            }
        }
        if held.is_empty()
            && let Some(ending) = ending.take()
        {
            if matches!(ending, Ending::Closed) {
                let _ = to.shutdown(Shutdown::Write);
            }
            return ending;
        }
        let due = held.front().map(|(due, _)| due.saturating_duration_since(Instant::now()));
        let blocked = due == Some(Duration::ZERO) && !is_held;
        let wait = due.filter(|_| !is_held && !blocked).unwrap_or(TICK).min(TICK);
        let reads = ending.is_none() && held_bytes < MAX_HELD_BYTES;
        poll(from, reads, to, blocked, wait);
    }
}

/// Removes every complete invalidation of a single key. Servers write them in one piece, and no token looks like one.
fn cut_pushes(bytes: &mut Vec<u8>) {
    const HEAD: &[u8] = b">2\r\n$10\r\ninvalidate\r\n*1\r\n$";
    while let Some(at) = bytes.windows(HEAD.len()).position(|window| window == HEAD) {
        let rest = &bytes[at + HEAD.len()..];
        let digits = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        let length: usize = std::str::from_utf8(&rest[..digits]).ok().and_then(|text| text.parse().ok()).unwrap_or(0);
        let end = (at + HEAD.len() + digits + 2 + length + 2).min(bytes.len());
        bytes.drain(at..end);
    }
}

/// Waits until there is data to read or room to write, for at most `wait`.
fn poll(from: &TcpStream, reads: bool, to: &TcpStream, writes: bool, wait: Duration) {
    // A negative descriptor is ignored by poll(2).
    let fd = |stream: &TcpStream, wanted: bool| if wanted { stream.as_raw_fd() } else { -1 };
    let mut fds = [
        libc::pollfd { fd: fd(from, reads), events: libc::POLLIN, revents: 0 },
        libc::pollfd { fd: fd(to, writes), events: libc::POLLOUT, revents: 0 },
    ];
    let timeout = libc::timespec { tv_sec: 0, tv_nsec: wait.as_nanos().min(999_999_999) as libc::c_long };
    // SAFETY: both descriptors are open as long as the borrowed streams, and the array has two elements.
    unsafe {
        #[cfg(target_os = "linux")]
        libc::ppoll(fds.as_mut_ptr(), 2, &timeout, std::ptr::null());
        #[cfg(not(target_os = "linux"))]
        libc::poll(fds.as_mut_ptr(), 2, (timeout.tv_nsec / 1_000_000 + 1) as libc::c_int);
    }
}

/// Makes the next close send RST instead of FIN.
fn linger_zero(stream: &TcpStream) {
    let linger = libc::linger { l_onoff: 1, l_linger: 0 };
    let size = size_of_val(&linger) as libc::socklen_t;
    // SAFETY: the option value is a linger structure of that size.
    unsafe {
        libc::setsockopt(stream.as_raw_fd(), libc::SOL_SOCKET, libc::SO_LINGER, (&raw const linger).cast(), size)
    };
}
