//! The two clients with which `redlock doctor` connects to a node and takes test locks there.

use redlock::core::report::Outcome;
use redlock::core::request::Fault;
use redlock::engine::{Options, RestartGuard};

use crate::client::Client;
use crate::nodes;
use crate::probe::Answer;
use crate::settings::Settings;

/// How often a waiting call tries again if the server does not notify it.
const RETRY_DELAY_MS: u64 = 30;
/// How long each client waits for its last releases.
const CLOSE_MS: u64 = 100;

/// Two clients that use only the examined node, so they get the timeouts for a node that the quorum needs.
pub struct Clients {
    pub holder: Client,
    /// A second client that competes with the holder. Two calls of one client would queue locally, without asking the
    /// server.
    pub rival: Client,
    /// Why the node cannot be used.
    pub fault: Option<Fault>,
}

impl Clients {
    pub fn connect(url: &str, settings: &Settings) -> Answer<Clients> {
        // The trial's locks protect nothing, so a server that has just started may grant them.
        let options = Options {
            restart_guard: RestartGuard::Off,
            max_ttl_ms: None,
            retry_delay_ms: RETRY_DELAY_MS,
            retry_jitter_ms: 0,
            ..settings.options.clone()
        };
        let create =
            || Client::new(&[url.to_owned()], &options, &settings.extra, true).map_err(|error| error.to_string());
        let holder = create()?;
        let rival = create()?;

        let faults = nodes::in_parallel([&holder, &rival], await_connection);
        let holders_fault = faults.into_iter().next().flatten();
        Ok(Clients { holder, rival, fault: holders_fault })
    }
}

impl Drop for Clients {
    /// Closes the clients with a short timeout, because the test locks' releases have already been awaited. A normal
    /// close would spend seconds retrying releases that the server refuses.
    fn drop(&mut self) {
        for client in [&self.holder, &self.rival] {
            let _ = client.close_briefly(CLOSE_MS);
        }
    }
}

/// Waits until the client is connected, or returns why it is not.
fn await_connection(client: &Client) -> Option<Fault> {
    let error = nodes::await_quorum(client).err()?;
    match &error.nodes.first()?.outcome {
        Outcome::Failed(fault) => Some(fault.clone()),
        _ => None,
    }
}
