//! Acquires a lock, checks that it excludes other clients, and releases it. `REDLOCK_NODES` lists the nodes, separated
//! by commas:
//!
//! ```sh
//! tools/servers run 3 -- cargo run --example lock
//! ```

use redlock::core::report::Status;
use redlock::engine::{Error, LockRequest, Options, Redlock};

fn main() -> Result<(), String> {
    let nodes = std::env::var("REDLOCK_NODES").map_err(|_| "REDLOCK_NODES is not set".to_owned())?;
    let nodes: Vec<&str> = nodes.split(',').collect();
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
