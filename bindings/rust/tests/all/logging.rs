//! The events for `tracing`.
#![cfg(feature = "tracing")]

use std::sync::{Arc, Mutex};

use support::Cluster;
use tracing::field::Field;
use tracing::{Event, Metadata, Subscriber, span};

use crate::{LONG, connect, in_child, patient, soon, until};

#[derive(Clone, Default)]
struct Lines(Arc<Mutex<Vec<String>>>);

impl Subscriber for Lines {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target() == "libredlock"
    }

    fn event(&self, event: &Event<'_>) {
        let level = event.metadata().level();
        let mut line = level.to_string();
        event.record(&mut |field: &Field, value: &dyn std::fmt::Debug| match field.name() {
            "message" => line += &format!(" {value:?}"),
            name => line += &format!(" {name}={value:?}"),
        });
        self.0.lock().unwrap().push(line);
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

#[test]
fn a_long_wait_and_a_loss_are_logged() {
    in_child("logging::a_subscriber_listens", &[]);
}

#[tokio::test]
#[ignore = "changes its process"]
async fn a_subscriber_listens() {
    let (cluster, lines) = (Cluster::start(1), Lines::default());
    tracing::subscriber::set_global_default(lines.clone()).expect("the first one");
    let has = |begin: &str| lines.0.lock().unwrap().iter().any(|line| line.starts_with(begin));
    let holder = patient().servers(cluster.urls()).label("web-3").build().expect("a client");
    let guard = holder.lock("a").ttl(LONG).await.expect("a lock");
    let waiting = tokio::spawn(connect(&cluster).lock("a").run(async {}));
    until("the wait is logged", || has("INFO waiting for the lock \"a\", which is held by web-3")).await;
    cluster[0].cli(&["DEL", "a"]);
    soon(guard.lost()).await;
    soon(waiting).await.expect("no panic").expect("the lock");
    assert!(has("WARN lock lost: \"a\"") && has("DEBUG released the lock \"a\""), "{:?}", lines.0);

    let leader = tokio::spawn(holder.lock("b").lead(|_| std::future::pending::<()>()));
    until("the term is logged", || has("INFO leading \"b\" lock=\"b\"")).await;
    leader.abort();
    until("its end is logged", || has("INFO no longer leading \"b\" lock=\"b\"")).await;
}
