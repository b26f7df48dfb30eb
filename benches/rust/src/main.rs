//! The Rust contestants of `benches/languages`, which describes the protocol. They run on Tokio's multi-threaded runtime.

use std::env::{args, var};
use std::io::stdin;
use std::time::{Duration, Instant};

use libredlock::Client;
use rslock::{LockError, LockManager};
use tokio::runtime::Runtime;
use tokio::time::sleep;

const TTL: Duration = Duration::from_secs(10);

#[derive(Clone)]
enum Contestant {
    Ours(Client),
    Rslock(LockManager),
}

impl Contestant {
    /// Returns the contestant with this name, and its description.
    fn named(name: &str) -> (Contestant, &'static str) {
        match name {
            "run" => (Contestant::Ours(Client::from_env().expect("servers in REDLOCK_SERVERS")), "libredlock"),
            "rslock" => {
                let urls = var("REDLOCK_NODES").expect("servers in REDLOCK_NODES");
                let mut locks = LockManager::new(urls.split(',').collect());
                if let Ok(average_ms) = var("BENCH_RETRY_MS").unwrap_or_default().parse::<u64>() {
                    // It pauses for a random whole number of milliseconds below this limit.
                    locks.set_retry(u32::MAX, Duration::from_millis(2 * average_ms + 1));
                }
                (Contestant::Rslock(locks), "rslock 0.10.0")
            }
            _ => panic!("no contestant is named {name:?}"),
        }
    }

    /// Waits for the lock, runs the work, and releases the lock.
    async fn hold(&self, name: &str, work: impl Future<Output = ()>) {
        match self {
            Contestant::Ours(locks) => locks.lock(name).run(work).await.expect("a lock"),
            Contestant::Rslock(locks) => {
                let lock = loop {
                    match locks.lock(name, TTL).await {
                        Err(LockError::Unavailable) => {}
                        locked => break locked.expect("a lock"),
                    }
                };
                work.await;
                locks.unlock(&lock).await;
            }
        }
    }

    async fn free(self, prefix: String, callers: usize, length: Duration) -> Vec<f64> {
        let begun = Instant::now();
        let repeat = |caller| {
            let (contestant, name) = (self.clone(), format!("{prefix}/{caller}"));
            tokio::spawn(async move {
                let mut locks = 0_u32;
                while locks == 0 || begun.elapsed() < length {
                    contestant.hold(&name, tokio::task::yield_now()).await;
                    locks += 1;
                }
                locks
            })
        };
        let mut locks = 0;
        for task in (0..callers).map(repeat).collect::<Vec<_>>() {
            locks += task.await.expect("no failure");
        }
        vec![locks.into(), begun.elapsed().as_secs_f64()]
    }

    async fn contended(self, name: String, pause: Duration, length: Duration) -> Vec<f64> {
        let (begun, mut times) = (Instant::now(), Vec::new());
        while times.is_empty() || begun.elapsed() < length {
            times.push(begun.elapsed().as_secs_f64());
            let work = async {
                times.push(begun.elapsed().as_secs_f64());
                sleep(pause).await;
            };
            self.hold(&name, work).await;
            sleep(pause).await;
        }
        times
    }
}

fn main() {
    let runtime = Runtime::new().expect("a runtime");
    let _context = runtime.enter();
    let (contestant, description) = Contestant::named(&args().nth(1).expect("the name of a contestant"));
    println!("{description}");
    let duration = |seconds: &str| Duration::from_secs_f64(seconds.parse().expect("a number of seconds"));
    for line in stdin().lines() {
        let (line, contestant) = (line.expect("a request"), contestant.clone());
        let round = match line.split(' ').collect::<Vec<_>>()[..] {
            ["free", name, callers, seconds] => {
                runtime.spawn(contestant.free(name.into(), callers.parse().expect("a number"), duration(seconds)))
            }
            ["contended", name, pause, seconds] => {
                runtime.spawn(contestant.contended(name.into(), duration(pause), duration(seconds)))
            }
            _ => panic!("unknown request {line:?}"),
        };
        let numbers = runtime.block_on(round).expect("no failure");
        println!("{}", numbers.iter().map(f64::to_string).collect::<Vec<_>>().join(" "));
    }
}
