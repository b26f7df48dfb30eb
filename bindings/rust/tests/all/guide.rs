//! The examples of `docs/rust.md`, word for word.
#![cfg(feature = "redis-rs")]
#![allow(unused_variables, reason = "some examples only create a client")]

use std::time::Duration;

use libredlock::{Client, Credentials, Error, ErrorKind, Lease, Observer, TestMode};
use support::Node;

use crate::in_child;

type Outcome = Result<(), Box<dyn std::error::Error>>;

#[test]
fn every_example_of_the_guide_is_here_and_runs() {
    let squeezed = |text: &str| text.split_whitespace().collect::<String>();
    let page = include_str!("../../../../docs/rust.md");
    let examples = page.split("```rust\n").skip(1).filter_map(|rest| rest.split("```").next());
    // tests/leaders runs the leader.
    for example in examples.filter(|example| !example.contains(".lead(")) {
        assert!(squeezed(include_str!("guide.rs")).contains(&squeezed(example)), "not in guide.rs:\n{example}");
    }
    let node = Node::start(&[]);
    node.cli(&["ACL", "SETUSER", "app", "on", ">token", "~*", "+@all"]);
    let url = node.url();
    in_child("guide::the_examples_run", &[("REDIS_URL", &url), ("REDLOCK_SERVERS", &format!("{url}?timeout=2s"))]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs variables"]
async fn the_examples_run() -> Outcome {
    run().await?;
    spawned(Client::from_env()?).await?;
    guard(Client::from_env()?).await?;
    builder().await?;
    existing_client()?;
    provider().await?;
    wait(Client::from_env()?).await?;
    fencing(Client::from_env()?).await?;
    metrics()?;
    testing().await?;
    Ok(())
}

async fn run() -> Outcome {
    let locks = Client::from_env()?;
    locks.ready(Duration::from_secs(5)).await?;
    locks.lock("orders/42").run_with(|_lease| ship_order(42)).await?;
    Ok(())
}

async fn spawned(locks: Client) -> Outcome {
    let lock = locks.lock("migrations");
    tokio::task::spawn_blocking(|| lock.blocking_run(|_lease| migrate())).await??;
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

async fn builder() -> Outcome {
    let locks = Client::builder().servers_from_env().label("web-3:812").key_prefix("shop:").build()?;
    locks.ready(Duration::from_secs(5)).await?;
    Ok(())
}

fn existing_client() -> Outcome {
    let redis = redis::Client::open(std::env::var("REDIS_URL")?)?;
    let locks = Client::builder().server_of(&redis).defaults_from_env().build()?;
    Ok(())
}

async fn provider() -> Outcome {
    let provider = async || -> std::io::Result<Credentials> {
        let token = fetch_token().await?;
        Ok(Credentials::new(token).username("app").expires_in(Duration::from_secs(900)))
    };
    let locks = Client::builder().servers_from_env().async_credential_provider(provider).build()?;
    locks.ready(crate::PATIENCE).await?;
    Ok(())
}

async fn wait(locks: Client) -> Outcome {
    let report = locks
        .lock("report")
        .wait(Duration::from_secs(5))
        .min_hold(Duration::from_secs(50))
        .max_hold(Duration::from_secs(3600));
    match report.run(write_report()).await {
        Err(error) if error.kind() == ErrorKind::NotAcquired => println!("busy: {error}"),
        other => other?,
    }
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

fn metrics() -> Outcome {
    struct Metrics;

    impl Observer for Metrics {
        fn acquired(&self, name: &str, waited: Duration) {
            println!("waited {waited:?} for {name}");
        }
    }

    let locks = Client::builder().servers_from_env().observer(Metrics).build()?;
    for node in locks.stats()?.nodes() {
        println!("{}: {} timeouts, {}", node.url(), node.timeouts(), node.note().unwrap_or("healthy"));
    }
    Ok(())
}

async fn testing() -> Outcome {
    let locks = Client::builder().test_mode(TestMode::Bypass).build()?;
    let guard = locks.lock("orders/43").await?;
    locks.lose_lock("orders/43")?;
    assert_eq!(guard.lost().await.kind(), ErrorKind::Lost);
    Ok(())
}

async fn ship_order(_: u64) {}
async fn write_report() {}
async fn write_page(_: u32, _: Option<u64>) {}
fn migrate() {}

async fn fetch_token() -> std::io::Result<String> {
    Ok("token".to_owned())
}
