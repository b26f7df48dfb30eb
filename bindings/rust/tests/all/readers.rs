//! A read lock inside another one passes a waiting writer.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::thread::{self, JoinHandle};

use libredlock::{Client, Lock};
use support::{Cluster, wait_for};

use crate::{PATIENCE, connect, soon};

fn read(client: &Client) -> Lock {
    client.lock("index").shared()
}

fn let_writer_wait(cluster: &Cluster) -> JoinHandle<()> {
    let client = connect(cluster);
    let writer = thread::spawn(move || drop(client.lock("index").blocking().expect("its turn")));
    assert!(wait_for(PATIENCE, || cluster.holding("index:redlock-queue:a-writer-waiting") == 1));
    writer
}

#[tokio::test]
async fn only_the_task_of_the_outer_lock_passes() {
    let cluster = Cluster::start(1);
    let client = connect(&cluster);
    let outer = read(&client).await.expect("no writer");
    let writer = let_writer_wait(&cluster);

    assert!(tokio::spawn(read(&client).if_free()).await.expect("no panic").expect("an answer").is_none());
    let inner = soon(read(&client)).await.expect("it passes");
    drop(outer);
    assert!(read(&client).if_free().await.expect("an answer").is_none(), "a chain would starve the writer");
    drop(inner);
    writer.join().expect("no panic");
}

#[tokio::test]
async fn work_passes_even_in_a_future_with_a_waker_of_its_own() {
    struct Relay(Waker);

    impl Wake for Relay {
        fn wake(self: Arc<Relay>) {
            self.0.wake_by_ref();
        }
    }

    let cluster = Cluster::start(1);
    let client = connect(&cluster);
    let work = async {
        let writer = let_writer_wait(&cluster);
        let mut inner = pin!(read(&client).if_free());
        let relayed = poll_fn(|context| {
            let waker = Waker::from(Arc::new(Relay(context.waker().clone())));
            inner.as_mut().poll(&mut Context::from_waker(&waker))
        });
        assert!(relayed.await.expect("an answer").is_some());
        writer
    };
    read(&client).run(work).await.expect("no loss").join().expect("no panic");
}

#[test]
fn only_the_thread_of_the_outer_lock_passes() {
    let cluster = Cluster::start(1);
    let client = connect(&cluster);
    let is_admitted = || read(&client).blocking_if_free().expect("an answer").is_some();
    let work = |_: &_| {
        let writer = let_writer_wait(&cluster);
        assert!(!thread::scope(|scope| scope.spawn(is_admitted).join().expect("no panic")));
        assert!(is_admitted());
        writer
    };
    read(&client).blocking_run(work).expect("no loss").join().expect("no panic");
}
