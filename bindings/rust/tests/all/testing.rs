//! The test mode. The shared scenarios cover its basics.

use std::future::pending;
use std::time::Duration;

use libredlock::{Client, ErrorKind, TestMode};
use support::Peer;

use crate::{LONG, soon, until};

fn client(mode: TestMode) -> Client {
    Client::builder().test_mode(mode).label("web-3").build().expect("a client")
}

#[tokio::test]
async fn servers_logins_and_files_are_left_alone() {
    let server = Peer::silent();
    let builder = Client::builder().server(server.url()).password_file("missing").tls_ca_file("missing");
    let builder = builder.credential_provider(|| -> Result<_, String> { std::process::abort() });
    let locks = builder.test_mode(TestMode::Bypass).build().expect("a client");
    locks.ready(Duration::ZERO).await.expect("always ready");
    assert_eq!(locks.lock("a").run(async { 7 }).await.expect("a lock"), 7);
    assert_eq!(locks.stats().expect("counters").nodes().len(), 0);
    locks.close().await.expect("a close");
    assert_eq!(server.connections(), 0);
    assert_eq!(locks.lock("a").await.expect_err("closed").kind(), ErrorKind::Closed);
}

#[tokio::test]
async fn a_guard_has_tokens_and_time_and_can_be_handed_on() {
    let locks = client(TestMode::Bypass);
    let (first, second) = (locks.lock("a").fenced().await.unwrap(), locks.lock("a").fenced().await.unwrap());
    assert!(first.fence().is_some() && first.fence() < second.fence() && first.token() != second.token());
    first.extend(LONG).await.expect("an extension");
    assert_eq!((first.remaining(), second.remaining()), (LONG, Duration::from_secs(10)));
    assert_eq!(first.extend(Duration::ZERO).await.expect_err("too short").kind(), ErrorKind::Invalid);
    let found = locks.inspect("a").await.expect("an answer");
    assert_eq!((found.holders().len(), found.holder().and_then(|holder| holder.label())), (2, Some("web-3")));
    assert_eq!(locks.inspect("").await.expect_err("no name").kind(), ErrorKind::Invalid);

    locks.unlock_token("a", first.token()).await.expect("a release");
    assert_eq!((first.check().is_ok(), second.check().is_ok()), (false, true));
    let lease = second.lease().clone();
    let (why, token) = soon(async { tokio::join!(biased; lease.lost(), async { second.detach() }) }).await;
    assert_eq!(why.kind(), ErrorKind::Lost);
    locks.extend_token("a", &token, LONG).await.expect("an extension");
    locks.unlock_token("a", &token).await.expect("a release");
}

#[tokio::test]
async fn work_stops_when_one_of_its_names_is_lost_or_the_client_is_closed() {
    let locks = client(TestMode::Bypass);
    assert_eq!(locks.lose_lock("b").expect_err("not held").kind(), ErrorKind::Invalid);
    let run = locks.lock("a").and("b").run(pending::<()>());
    let (result, lost) = soon(async { tokio::join!(biased; run, async { locks.lose_lock("b") }) }).await;
    assert_eq!((result.expect_err("lost").kind(), lost.is_ok()), (ErrorKind::Lost, true));

    let (begun, mut terms) = tokio::sync::mpsc::unbounded_channel();
    let leader = tokio::spawn(locks.lock("a").lead(move |_| (begun.send(()), pending::<()>()).1));
    soon(terms.recv()).await;
    locks.lose_lock("a").expect("the leader holds it");
    until("the next term begins", || terms.try_recv().is_ok()).await;
    locks.close().await.expect("a close");
    assert_eq!(soon(leader).await.expect("no panic").expect_err("closed").kind(), ErrorKind::Closed);
}

#[tokio::test]
async fn in_the_mode_fail_another_client_has_every_lock() {
    let locks = client(TestMode::Fail);
    assert!(locks.inspect("a").await.expect("an answer").is_held());
    assert_eq!(locks.unlock_token("a", "token").await.expect_err("not ours").kind(), ErrorKind::Lost);
    assert_eq!(soon(locks.lock("a").lead(async |_| ())).await.expect_err("no term").kind(), ErrorKind::NotAcquired);
}

#[test]
fn a_client_with_servers_cannot_be_told_to_lose_a_lock() {
    let nobody = Peer::refusing();
    let error = Client::new([nobody.url()]).expect("a client").lose_lock("a").expect_err("no test mode");
    assert!(error.kind() == ErrorKind::Invalid && error.to_string().contains("test_mode"), "{error}");
}

#[test]
fn losing_a_lock_in_memory_names_the_calls_that_work() {
    let locks = Client::builder().server("memory://per-process/lose").build().expect("a client");
    let message = locks.lose_lock("job").expect_err("no test mode").to_string();
    assert!(message.contains("use reset_memory or unlock_token"), "{message}");
}
