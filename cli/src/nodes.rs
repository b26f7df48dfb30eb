//! Finds the servers to examine. The library makes the first connection, through Sentinels and redirections, so every
//! command reaches the server that a lock would reach, with the same TLS names, login and timeouts.

use std::panic::resume_unwind;
use std::sync::Mutex;
use std::thread::{self, Builder, Scope};

use redlock::core::report::Outcome;
use redlock::engine::{Contact, Error};

use crate::client::Client;
use crate::probe::ProbeResult;

/// The server that has a node's locks.
pub struct Server {
    pub contact: Contact,
    /// How often the library has reconnected to the node.
    pub reconnects: u64,
}

/// Returns the server of each node, or why a lock could not use that node now.
pub fn find_servers(client: &Client) -> Result<Vec<ProbeResult<Server>>, Error> {
    // Inspect a lock to make the library connect. The name does not matter, because even a refusal shows that the
    // server is reachable.
    let outcomes: Vec<Outcome> = match client.inspect(b"redlock") {
        Ok(seen) => seen.nodes.into_iter().map(|node| node.outcome).collect(),
        Err(error) if error.nodes.is_empty() => return Err(error),
        Err(error) => error.nodes.iter().map(|node| node.outcome.clone()).collect(),
    };

    let nodes = outcomes.into_iter().zip(client.contacts()?).zip(client.stats()?.nodes);
    let servers = nodes.map(|((outcome, contacts), stats)| match (outcome, contacts.server) {
        (Outcome::Failed(fault), _) if stats.is_up == 0 => Err(fault.text.into()),
        (_, Some(contact)) => Ok(Server { contact, reconnects: stats.reconnects }),
        (_, None) => Err("not connected".to_owned()),
    });
    Ok(servers.collect())
}

/// Waits until a quorum is connected, and then calls [`find_servers`]. The wait is limited to the time of one lock
/// attempt plus a connect timeout, in which the library diagnoses silent ports. A cluster with several masters needs no
/// quorum here, only the addresses of its masters.
pub fn await_quorum(client: &Client) -> Result<Vec<ProbeResult<Server>>, Error> {
    let found = find_servers(client)?;
    if found.iter().flatten().count() > found.len() / 2 || is_spread(client)? {
        return Ok(found);
    }

    match client.wait_ready(i64::try_from(client.timeouts().dial_ms).unwrap_or(i64::MAX), None) {
        Err(error) if !is_spread(client)? => Err(error),
        _ => find_servers(client),
    }
}

/// Whether the locks are spread over the masters of a cluster. `masters.rs` then finds the servers to examine.
pub fn is_spread(client: &Client) -> Result<bool, Error> {
    Ok(client.contacts()?.iter().any(|node| !node.masters.is_empty()))
}

/// Does the work for all nodes at the same time, or in turn if the system allows no more threads.
pub fn in_parallel<T: Send, R: Send>(nodes: impl IntoIterator<Item = T>, work: impl Fn(T) -> R + Sync) -> Vec<R> {
    // A failed spawn drops its closure, so the inputs stay outside of the closures.
    let inputs: Vec<_> = nodes.into_iter().map(|node| Mutex::new(Some(node))).collect();
    let run = |input: &Mutex<Option<T>>| {
        let node = input.lock().ok()?.take()?;
        Some(work(node))
    };

    thread::scope(|scope| {
        let joins: Vec<_> = inputs.iter().map(|input| spawn_or_defer(scope, move || run(input))).collect();
        joins.into_iter().filter_map(|join| join()).collect()
    })
}

/// Starts the work in a thread, and returns a function that waits for its result. If the system allows no more threads,
/// that function does the work itself.
pub fn spawn_or_defer<'scope, R: Send + 'scope>(
    scope: &'scope Scope<'scope, '_>,
    work: impl FnOnce() -> R + Copy + Send + 'scope,
) -> impl FnOnce() -> R {
    let spawned = Builder::new().spawn_scoped(scope, work);
    move || match spawned {
        Ok(thread) => thread.join().unwrap_or_else(|panic| resume_unwind(panic)),
        Err(_) => work(),
    }
}
