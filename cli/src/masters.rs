//! Finds the masters of a cluster whose locks are spread over all of them.
//!
//! The library notices a topology change only when it affects a lock, so the library's list of masters is just the
//! starting point. Each master is asked for its own hash slots. An unreachable master is included if another master
//! lists it with a slot that no answering master claims.

use std::collections::{BTreeMap, BTreeSet};

use redlock::core::slot::{self, HASH_SLOTS, HashSlot};
use redlock::engine::{ClusterView, Error, ListedMaster, MasterContact};
use serde_json::{Value, json};

use crate::client::Client;
use crate::nodes;
use crate::probe::{Probe, ProbeResult, code, is_refusal};

/// The maximum number of further discovery rounds, each of which queries the masters named in the round before. A
/// failover or a new master needs one such round.
const STEPS_MAX: usize = 3;
/// How many keys [`detect_redirections`] tries. The keys are in different hash slots, so every master with a fair share
/// of the slots owns some of them.
const SAMPLES: usize = 32;

/// A master that has slots.
pub struct Master {
    /// The master's host and port, or its id if the cluster does not know them.
    pub address: String,
    pub contact: Option<MasterContact>,
    /// The master's replicas. The list is empty if the master has not answered.
    pub replicas: Vec<MasterContact>,
    pub share: Share,
    id: String,
}

/// The hash slots for which a master may store keys.
#[derive(Default, PartialEq, Eq)]
pub struct Share {
    /// The master's own slots, in ascending order.
    pub slots: Vec<HashSlot>,
    /// The hash slots that the master is importing or migrating, each with the ID of the other master.
    moving: BTreeMap<HashSlot, String>,
}

/// A server's answer to `CLUSTER NODES`.
pub struct Report {
    pub view: ClusterView,
    pub share: Share,
}

/// The masters that the library knows. There are none unless it spreads the locks over a cluster.
pub fn known(client: &Client) -> Result<Vec<MasterContact>, Error> {
    Ok(client.contacts()?.pop().unwrap_or_default().masters)
}

/// The masters behind a proxy that passes `CLUSTER NODES` on. Locks go through the proxy, but a
/// search cannot, because each master has its own cursor for SCAN.
pub fn behind_proxy(client: &Client, probe: &mut Probe) -> Vec<MasterContact> {
    let Ok(report) = read_report(client, probe) else { return Vec::new() };
    report.view.masters.into_iter().filter_map(|master| master.contact).collect()
}

/// Whether the cluster has other masters that the library cannot discover, because the user may not call
/// `CLUSTER NODES`. Only redirections reveal such masters.
pub fn detect_hidden(probe: &mut Probe, prefix: &[u8]) -> bool {
    slot::hash_tag(prefix).is_none() && detect_redirections(probe, prefix) == Some(true) && is_listing_refused(probe)
}

/// Whether the server redirects some keys with this prefix to another server. Returns `None` if the replies are
/// inconclusive, for example because the user may not access those keys.
pub fn detect_redirections(probe: &mut Probe, prefix: &[u8]) -> Option<bool> {
    let keys: Vec<_> = (0..SAMPLES).map(|number| [prefix, format!("redlock:{number}").as_bytes()].concat()).collect();
    let answers = probe.ask_all::<i64, 2>(&Vec::from_iter(keys.iter().map(|key| [b"PTTL", &key[..]]))).ok()?;

    if answers.iter().any(|answer| answer.as_ref().is_err_and(|error| code(error) == "MOVED")) {
        Some(true)
    } else if answers.iter().all(Result::is_ok) {
        Some(false)
    } else {
        None
    }
}

/// Whether the user may not call `CLUSTER NODES`.
pub fn is_listing_refused(probe: &mut Probe) -> bool {
    probe.ask::<String>(&["CLUSTER", "NODES"]).is_err_and(|error| is_refusal(&error))
}

/// Like [`discover`], for a command that visits the masters only once.
pub fn discover_once(client: &Client, known: Vec<MasterContact>) -> Vec<(Master, ProbeResult<Probe>)> {
    discover(client, known.into_iter().map(|master| (master, None)).collect(), |probe| probe)
}

/// Returns the current masters, sorted by address, each with a connection or the reason why it has none. The discovery begins
/// with the `known` servers, and keeps their connections. `wrap` makes a new connection from a probe.
pub fn discover<C: AsMut<Probe> + Send>(
    client: &Client,
    mut known: Vec<(MasterContact, Option<C>)>,
    wrap: impl Fn(Probe) -> C + Sync,
) -> Vec<(Master, ProbeResult<C>)> {
    let query = |server: &MasterContact, connection: Option<C>| -> ProbeResult<(Report, C)> {
        let mut connection = match connection {
            Some(connection) => connection,
            None => wrap(Probe::open(&server.contact, client.timeouts())?),
        };
        let report = read_report(client, connection.as_mut())?;
        Ok((report, connection))
    };
    let visit = |(server, connection)| {
        let answer = query(&server, connection);
        (server, answer)
    };

    let mut answered = Vec::new();
    let mut failed = BTreeMap::new();
    let mut missing = Vec::new();
    // Several masters may announce the same name and port, such as those of a load balancer, so only ids tell them apart.
    let mut sought_ids = BTreeSet::new();
    for _ in 0..=STEPS_MAX {
        known.retain(|(server, _)| !failed.contains_key(&server.address));
        if known.is_empty() {
            break;
        }

        for (server, answer) in nodes::in_parallel(known.drain(..), visit) {
            match answer {
                Ok((report, connection)) => answered.push((server, report, connection)),
                Err(error) => {
                    failed.insert(server.address.clone(), (server, error));
                }
            }
        }

        missing = missing_masters(&Vec::from_iter(answered.iter().map(|(_, report, _)| report)));
        for master in &missing {
            let Some(contact) = &master.contact else { continue };
            let is_new = sought_ids.insert(master.id.clone());
            if is_new {
                known.push((contact.clone(), None));
            }
        }
    }

    list_masters(answered, failed, missing)
}

/// Builds the result of [`discover`]. `failed` has the error at each address, and `missing` the masters that have not answered.
fn list_masters<C>(
    answered: Vec<(MasterContact, Report, C)>,
    mut failed: BTreeMap<String, (MasterContact, String)>,
    missing: Vec<ListedMaster>,
) -> Vec<(Master, ProbeResult<C>)> {
    let mut masters: Vec<(Master, ProbeResult<C>)> = Vec::new();
    for (server, Report { view, share }, connection) in answered {
        if share == Share::default() {
            failed.insert(server.address.clone(), (server, "has no slots".to_owned()));
        } else if masters.iter().all(|(master, _)| master.id != view.own_id) {
            // A server that is known under two addresses is listed only once.
            let master = Master { replicas: view.replicas, share, ..Master::at(Some(server), view.own_id) };
            masters.push((master, Ok(connection)));
        }
    }

    for ListedMaster { id, contact, slots, .. } in missing {
        let master = Master { share: Share { slots, ..Share::default() }, ..Master::at(contact, id) };
        let error = failed.get(&master.address).map_or("the cluster does not know where it is", |(_, error)| error);
        masters.push((master, Err(error.to_owned())));
    }

    if masters.is_empty() {
        // No server has reported any masters, so list every failed server as a possible master.
        let unheard = |(server, error)| (Master::at(Some(server), String::new()), Err(error));
        masters.extend(failed.into_values().map(unheard));
    }

    masters.sort_by_cached_key(|(master, _)| (master.address.len(), master.address.clone()));
    masters
}

/// Returns the masters that have not answered, but are listed with a hash slot that no answering master claims.
fn missing_masters(reports: &[&Report]) -> Vec<ListedMaster> {
    let mut is_claimed = vec![false; HASH_SLOTS.into()];
    for &slot in reports.iter().flat_map(|report| &report.share.slots) {
        is_claimed[usize::from(slot)] = true;
    }

    let mut seen: BTreeSet<&str> = reports.iter().map(|report| report.view.own_id.as_str()).collect();
    let mut missing = Vec::new();
    for master in reports.iter().flat_map(|report| &report.view.masters) {
        let is_needed = master.slots.iter().any(|&slot| !is_claimed[usize::from(slot)]);
        if is_needed && seen.insert(&master.id) {
            missing.push(master.clone());
        }
    }
    missing
}

/// Asks a member of the client's cluster for `CLUSTER NODES`.
pub fn read_report(client: &Client, probe: &mut Probe) -> ProbeResult<Report> {
    let answer: String = probe.ask(&["CLUSTER", "NODES"])?;
    let view = client.cluster_view(&answer).map_err(|error| error.message.clone())?;

    let own = view.masters.iter().find(|master| master.id == view.own_id);
    let slots = own.map(|master| master.slots.clone()).unwrap_or_default();
    Ok(Report { share: Share { slots, moving: view.open_slots.iter().cloned().collect() }, view })
}

impl Master {
    fn at(contact: Option<MasterContact>, id: String) -> Master {
        let address = contact.as_ref().map_or(&id, |contact| &contact.address).clone();
        Master { address, contact, replicas: Vec::new(), share: Share::default(), id }
    }
}

impl Share {
    pub fn owns(&self, slot: HashSlot) -> bool {
        self.slots.binary_search(&slot).is_ok()
    }

    /// Whether the master owns this slot, and is not giving it away.
    pub fn keeps(&self, slot: HashSlot) -> bool {
        self.owns(slot) && !self.moving.contains_key(&slot)
    }

    /// Whether the master may have keys of this slot.
    pub fn includes(&self, slot: HashSlot) -> bool {
        self.owns(slot) || self.moving.contains_key(&slot)
    }

    pub fn is_moving(&self) -> bool {
        !self.moving.is_empty()
    }
}

/// Returns a hash slot that is migrating to a new master. That master is missing from `masters`, because it owns no
/// slots yet.
pub fn slot_moving_to_unlisted_master(masters: &[Master]) -> Option<HashSlot> {
    for Master { share, .. } in masters {
        for (&slot, importer_id) in &share.moving {
            if share.owns(slot) && masters.iter().all(|master| master.id != *importer_id) {
                return Some(slot);
            }
        }
    }
    None
}

/// Combines the masters' answers into one answer for the cluster. If any masters have failed, returns their errors with
/// their addresses.
pub fn all_answers<'a, T>(answers: impl IntoIterator<Item = (&'a str, &'a ProbeResult<T>)>) -> ProbeResult<Vec<&'a T>> {
    let mut values = Vec::new();
    let mut errors = Vec::new();
    for (address, answer) in answers {
        match answer {
            Ok(value) => values.push(value),
            Err(error) => errors.push(format!("master {address}: {error}")),
        }
    }
    if errors.is_empty() { Ok(values) } else { Err(errors.join("; ")) }
}

/// Builds the JSON object for a node or a master. It contains `field: name`, and either the answer's `fields` or the
/// error.
pub fn to_json<T>((field, name): (&str, &str), answer: &ProbeResult<T>, fields: impl Fn(&T) -> Value) -> Value {
    let mut object = answer.as_ref().map_or_else(|error| json!({ "error": error }), fields);
    object[field] = name.into();
    object
}
