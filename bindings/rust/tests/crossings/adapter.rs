//! The adapter for `tests/conformance/crossings`: `crossings tokio|blocking FORM NAME`.

use std::io::stdin;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use libredlock::{Client, Error, ErrorKind, Guard, Lease, Lock, block_on};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;

const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a cancelled caller still waits for its release.
const CANCEL_AFTER: Duration = Duration::from_millis(100);
const EXTENSION: Duration = Duration::from_secs(600);

/// A way of waiting.
enum Way {
    Tokio(Runtime),
    Blocking,
}

impl Way {
    fn wait_for<F: IntoFuture>(&self, future: F) -> F::Output {
        match self {
            Way::Tokio(runtime) => runtime.block_on(future.into_future()),
            Way::Blocking => block_on(future),
        }
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        match self {
            Way::Tokio(runtime) => drop(runtime.spawn(task)),
            Way::Blocking => drop(thread::spawn(|| block_on(task))),
        }
    }
}

/// What the work has been ordered to do.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Order {
    Continue,
    End,
    Cancel,
}

/// The work under the lock. It hands its lease to the thread that takes the orders, and goes on until it is ended.
#[derive(Clone)]
struct Work {
    leases: mpsc::Sender<Lease>,
    order: watch::Receiver<Order>,
}

impl Work {
    async fn run(mut self, lease: Lease) {
        // The receiver is dropped after the first lease.
        if self.leases.send(lease).is_err() {
            println!("result again");
            return std::future::pending().await;
        }
        self.order.wait_for(|&order| order != Order::Continue).await.expect("the sender is never dropped");
    }

    async fn cancellation(mut self) {
        self.order.wait_for(|&order| order == Order::Cancel).await.expect("the sender is never dropped");
        tokio::time::sleep(CANCEL_AFTER).await;
    }
}

fn main() {
    let [way, form, name] = std::env::args().skip(1).collect::<Vec<_>>().try_into().expect("three arguments");
    let way = match &*way {
        "tokio" => Way::Tokio(Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime")),
        "blocking" => Way::Blocking,
        _ => panic!("no such way of waiting: {way}"),
    };
    let locks = Client::builder().servers_from_env().close_timeout(CLOSE_TIMEOUT).build().expect("a client");

    if form == "calls" { make_calls(&way, &locks, &name) } else { hold(&way, &locks, form, &name) }
}

fn orders() -> impl Iterator<Item = String> {
    stdin().lines().map_while(Result::ok)
}

fn report(result: Result<(), Error>) {
    let Err(error) = result else { return println!("result ok") };
    let word = match error.kind() {
        ErrorKind::NoQuorum | ErrorKind::Unknown => "unconfirmed",
        ErrorKind::Lost => "lost",
        ErrorKind::Closed => "closed",
        _ => "error",
    };
    println!("result {word} {error}");
}

fn make_calls(way: &Way, locks: &Client, name: &str) {
    let mut guard: Option<Guard> = None;
    for order in orders() {
        let held = || guard.as_ref().expect("a held lock");
        report(match &*order {
            "acquire" => way.wait_for(locks.lock(name).auto_extend(false)).map(|granted| guard = Some(granted)),
            "extend" => way.wait_for(held().extend(EXTENSION)),
            "release" => way.wait_for(guard.take().expect("a held lock").unlock()),
            "extend-token" => way.wait_for(locks.extend_token(name, held().token(), EXTENSION)),
            "unlock-token" => way.wait_for(locks.unlock_token(name, held().token())),
            "inspect" => way.wait_for(locks.inspect(name)).map(|found| assert!(found.is_held())),
            "force-unlock" => way.wait_for(locks.force_unlock(name)).map(|count| assert_eq!(count, 1)),
            _ => panic!("no such call: {order}"),
        });
    }
}

/// Holds the lock in a task or a thread, while this thread takes the orders.
fn hold(way: &Way, locks: &Client, form: String, name: &str) {
    let (leases, first_lease) = mpsc::channel();
    let (orders_for_work, order) = watch::channel(Order::Continue);
    let work = Work { leases, order };
    let lock = locks.lock(name);
    match way {
        Way::Tokio(_) => way.spawn(async move {
            tokio::select! {
                result = hold_in_task(lock, &form, work.clone()) => report(result),
                () = work.cancellation() => println!("result aborted"),
            }
        }),
        Way::Blocking => drop(thread::spawn(move || report(hold_in_thread(lock, &form, work)))),
    }

    let lease = first_lease.recv().expect("the lock");
    drop(first_lease);
    println!("held");

    for order in orders() {
        match &*order {
            "watch" => way.spawn(tell_of_loss(lease.clone())),
            "check" => println!("checked {}", if lease.check().is_ok() { "held" } else { "lost" }),
            "close-keep" => way.wait_for(locks.close()).expect("a close that waits for no release"),
            "end" => _ = orders_for_work.send_replace(Order::End),
            "cancel" => _ = orders_for_work.send_replace(Order::Cancel),
            _ => panic!("no such order: {order}"),
        }
    }
    std::process::exit(0);
}

async fn tell_of_loss(lease: Lease) {
    lease.lost().await;
    println!("told");
}

async fn hold_in_task(lock: Lock, form: &str, work: Work) -> Result<(), Error> {
    match form {
        "block" => lock.run_with(|lease| work.run(lease)).await,
        "leader" => lock.lead_with(|lease| work.clone().run(lease)).await,
        "lease" => {
            let guard = lock.await?;
            work.run(guard.lease().clone()).await;
            guard.unlock().await
        }
        _ => panic!("no such form: {form}"),
    }
}

fn hold_in_thread(lock: Lock, form: &str, work: Work) -> Result<(), Error> {
    let run = |lease: &Lease| block_on(work.clone().run(lease.clone()));
    match form {
        "block" => lock.blocking_run(run),
        "leader" => lock.blocking_lead(run),
        "lease" => {
            let guard = lock.blocking()?;
            run(guard.lease());
            guard.blocking_unlock()
        }
        _ => panic!("no such form: {form}"),
    }
}
