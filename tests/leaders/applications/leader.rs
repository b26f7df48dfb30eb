use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

static IS_SHUTTING_DOWN: AtomicBool = AtomicBool::new(false);

#[tokio::main(worker_threads = 1)]
async fn main() -> Result<(), libredlock::Error> {
    // The crate's tests build Tokio without its support for signals.
    // SAFETY: the handler only stores a flag.
    unsafe { libc::signal(libc::SIGTERM, note_signal as extern "C" fn(libc::c_int) as libc::sighandler_t) };
    let locks = libredlock::Client::from_env()?;
    // The recipe goes here.
    locks.close().await
}

extern "C" fn note_signal(_: libc::c_int) {
    IS_SHUTTING_DOWN.store(true, Ordering::Relaxed);
}

async fn serve_until_shutdown() {
    while !IS_SHUTTING_DOWN.load(Ordering::Relaxed) {
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

async fn run_due_jobs() -> std::io::Result<()> {
    println!("begins {}", std::process::id());
    let _job = Job;
    while Path::new("busy").exists() {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    if Path::new("outage").exists() { Err(std::io::Error::other("no database")) } else { Ok(()) }
}

/// Reports the end of a job, also if it is cancelled.
struct Job;

impl Drop for Job {
    fn drop(&mut self) {
        // A standby would begin during this pause if the lock had been released already.
        std::thread::sleep(Duration::from_millis(200));
        println!("ends {}", std::process::id());
    }
}
