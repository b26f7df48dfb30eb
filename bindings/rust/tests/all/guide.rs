//! The examples of `docs/rust.md` and `docs/existing-clients.md`, word for word.
#![cfg(feature = "redis-rs")]
#![allow(unused_variables, reason = "some examples only create a client")]

use std::time::Duration;

use libredlock::{Client, Error, ErrorKind, Lease};
use support::Node;

use crate::in_child;

type Outcome = Result<(), Box<dyn std::error::Error>>;

#[test]
fn every_example_of_the_guide_is_here_and_runs() {
    let squeezed = |text: &str| text.split_whitespace().collect::<String>();
    let pages = concat!(include_str!("../../../../docs/rust.md"), include_str!("../../../../docs/existing-clients.md"));
    for example in pages.split("```rust\n").skip(1).filter_map(|rest| rest.split("```").next()) {
        assert!(squeezed(include_str!("guide.rs")).contains(&squeezed(example)), "not in guide.rs:\n{example}");
    }
    let node = Node::start(&[]);
    let url = node.url();
    in_child("guide::the_examples_run", &[("REDIS_URL", &url), ("REDLOCK_SERVERS", &format!("{url}?timeout=2s"))]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs variables"]
async fn the_examples_run() -> Outcome {
    run().await?;
    spawned(Client::from_env()?).await?;
    guard(Client::from_env()?).await?;
    existing_client()?;
    skip(Client::from_env()?).await?;
    once(Client::from_env()?).await?;
    fencing(Client::from_env()?).await?;
    Ok(())
}

async fn run() -> Outcome {
    let locks = Client::from_env()?;
    locks.ready(Duration::from_secs(5)).await?;
    locks.lock("orders/42").run_with(|_lease| ship_order(42)).await?;
    Ok(())
}

async fn spawned(locks: Client) -> Outcome {
    let guard = locks.lock("archive").await?;
    let job = tokio::task::spawn_blocking(move || {
        compress();
        guard.check()
    });
    job.await??;
    Ok(())
}

async fn guard(locks: Client) -> Outcome {
    let guard = locks.lock("orders/42").await?;
    ship_order(42).await;
    match guard.unlock().await {
        Err(error) if error.kind() != ErrorKind::Lost => eprintln!("warning: {error}"),
        result => result?,
    }
    Ok(())
}

fn existing_client() -> Outcome {
    let redis = redis::Client::open(std::env::var("REDIS_URL")?)?;
    let locks = Client::builder().server_of(&redis).build()?;
    Ok(())
}

async fn skip(locks: Client) -> Outcome {
    if let Some(_guard) = locks.lock("orders/42").if_free().await? {
        ship_order(42).await;
    }
    Ok(())
}

async fn once(locks: Client) -> Outcome {
    locks.lock("report").once(Duration::from_hours(24), write_report()).await??;
    Ok(())
}

async fn fencing(locks: Client) -> Outcome {
    let export = |lease: Lease| async move {
        for page in 0..10 {
            lease.check()?;
            write_page(page, lease.fence()).await;
        }
        Ok::<(), Error>(())
    };
    locks.lock("export").fenced().run_with(export).await??;
    Ok(())
}

async fn ship_order(_: u64) {}
async fn write_report() -> std::io::Result<()> {
    Ok(())
}
async fn write_page(_: u32, _: Option<u64>) {}
fn compress() {}
