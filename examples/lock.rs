//! Acquires a lock, checks that it excludes other clients, and releases it.
//!
//! Run it on your own server, or on temporary ones, which `tools/servers` lists in `REDLOCK_NODES`:
//!
//! ```sh
//! REDIS_URL=redis://127.0.0.1:7001 cargo run --example lock
//! tools/servers run 3 -- cargo run --example lock
//! ```

use redlock::core::report::Status;
use redlock::engine::{Error, LockRequest, Options, Redlock};

fn main() -> Result<(), String> {
    let nodes = match std::env::var("REDLOCK_NODES") {
        Ok(list) => list.split(',').map(str::to_owned).collect(),
        Err(_) => vec![std::env::var("REDIS_URL").map_err(|_| "REDIS_URL is not set")?],
    };
    let locks = Redlock::new(&nodes, &Options::default()).map_err(|error| error.to_string())?;
    let result = run(&locks);
    // The timeout lets the release outlast a restart or a failover.
    if let Err(error) = locks.close(false, 15_000) {
        eprintln!("warning: {error}");
    }
    result.map_err(|error| error.to_string())
}

fn run(locks: &Redlock) -> Result<(), Error> {
    let request =
        LockRequest { resource: b"orders/42".to_vec(), ttl_ms: 10_000, wait_ms: 5_000, ..LockRequest::default() };
    let lease = locks.lock(&request)?;
    println!("locked on {} of {} nodes", lease.node_count_held(), locks.node_count());

    // One attempt. It fails, because this program already holds the lock.
    let second = locks.lock(&LockRequest { wait_ms: 0, ..request });
    assert!(matches!(second, Err(ref error) if error.status == Status::NotAcquired), "the second lock succeeded");

    // Check this before each step of long work: once the time is over, another client may hold the lock.
    assert!(lease.remaining_ms() > 0, "the lease is over");
    // Only a lost lock is a failure. After an unconfirmed release, a retry would do the work twice.
    match lease.unlock() {
        Ok(()) => println!("released"),
        Err(error) if error.status == Status::Lost => return Err(error),
        Err(error) => eprintln!("warning: {error}"),
    }
    Ok(())
}
