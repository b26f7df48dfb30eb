//! Long work with a lock that is extended automatically, and with a fencing token that grows from holder to holder.
//! If a write depends on a read, store the token before that read.
//!
//! Run it on your own server, or on temporary ones, which `tools/servers` lists in `REDLOCK_NODES`:
//!
//! ```sh
//! REDIS_URL=redis://127.0.0.1:7001 cargo run --example long_work
//! tools/servers run 3 -- cargo run --example long_work
//! ```

use std::time::Duration;

use redlock::core::report::Status;
use redlock::engine::{Error, LeaseState, LockRequest, Options, Redlock};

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
    let lease = locks.lock(&LockRequest {
        resource: b"reports/nightly".to_vec(),
        ttl_ms: 3_000,
        wait_ms: -1,
        auto_extend: true,
        fence: true,
        ..LockRequest::default()
    })?;
    let fence = lease.fence().expect("the request asks for a fencing token");

    // The work takes longer than the ttl. Without extensions, the lock would end after the third step.
    for step in 1..=5 {
        if lease.state() != LeaseState::Held {
            println!("lock lost: stopped before step {step}");
            return lease.unlock(); // Fails, and says why.
        }
        std::thread::sleep(Duration::from_millis(800));
        println!("step {step}, written with fence {fence}");
    }
    // Only a lost lock is a failure. After an unconfirmed release, a retry would do the work twice.
    match lease.unlock() {
        Ok(()) => println!("done"),
        Err(error) if error.status == Status::Lost => return Err(error),
        Err(error) => eprintln!("warning: {error}"),
    }
    Ok(())
}
