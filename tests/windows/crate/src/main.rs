//! Uses the crate on Tokio, with the server in `REDIS_URL`.

use std::error::Error;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use libredlock::{Client, ErrorKind};
use tokio::time::{sleep, timeout};

const PATIENCE: Duration = Duration::from_secs(60);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let server = redis::Client::open(std::env::var("REDIS_URL")?)?;
    let locks = Client::builder().server_of(&server).node_timeout(Duration::from_secs(4)).build()?;
    tasks_take_turns(&locks).await?;
    a_dropped_wait_leaves_no_lock(&locks).await?;
    a_lock_is_extended_and_its_loss_ends_the_work(&locks, &server).await;
    Ok(())
}

async fn tasks_take_turns(locks: &Client) -> Result<(), Box<dyn Error>> {
    static IS_INSIDE: AtomicBool = AtomicBool::new(false);
    let work = || async {
        assert!(!IS_INSIDE.swap(true, Ordering::SeqCst));
        sleep(Duration::from_millis(1)).await;
        IS_INSIDE.store(false, Ordering::SeqCst);
    };
    let tasks: Vec<_> = (0..100).map(|_| tokio::spawn(locks.lock("windows/turns").run(work()))).collect();
    for task in tasks {
        task.await??;
    }
    Ok(())
}

async fn a_dropped_wait_leaves_no_lock(locks: &Client) -> Result<(), Box<dyn Error>> {
    let lock = || locks.lock("windows/dropped").ttl(2 * PATIENCE);
    let guard = lock().await?;
    assert!(timeout(Duration::from_millis(100), lock()).await.is_err());
    guard.unlock().await?;
    Ok(lock().wait(PATIENCE).await?.unlock().await?)
}

async fn a_lock_is_extended_and_its_loss_ends_the_work(locks: &Client, server: &redis::Client) {
    const TTL: Duration = Duration::from_secs(4);
    let mut has_outlived_its_ttl = false;
    let work = async {
        sleep(TTL + Duration::from_secs(1)).await;
        let mut connection = server.get_connection().expect("the server is up");
        has_outlived_its_ttl = redis::cmd("DEL").arg("windows/lost").query(&mut connection).expect("a reply");
        sleep(PATIENCE).await;
    };
    let error = locks.lock("windows/lost").ttl(TTL).run(work).await.expect_err("the lock was deleted");
    assert!(has_outlived_its_ttl && error.kind() == ErrorKind::Lost, "{error}");
}
