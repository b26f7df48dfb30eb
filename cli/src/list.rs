//! `redlock status` without a name: lists the locks that are held.

mod search;

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::process::ExitCode;

use redlock::core::report::{Outcome as NodeOutcome, Status};
use redlock::core::request::FaultKind;
use redlock::engine::{Event, Inspection, Redlock, Value};
use serde_json::json;

use crate::args::Connection;
use crate::exit::{self, Failure, Outcome};
use crate::holders::{State, is_blocked, rows, state, to_json};
use crate::probe::{Probe, is_refusal};
use crate::session::{Session, Wake};
use crate::settings::Settings;
use search::{Candidates, without_braces};

/// How many locks are inspected at the same time. All of their replies must arrive within the node timeout.
const BATCH: usize = 64;

/// The inspections of the held locks, by name.
type Locks = BTreeMap<Vec<u8>, Inspection>;
/// Why nodes could not be searched, by their index.
type Errors = BTreeMap<usize, String>;

pub fn list(connection: &Connection, keys_max: u64) -> Outcome {
    let settings = Settings::gather(connection)?;
    let redlock = settings.connect()?;
    // The library explains best why a node cannot be used.
    redlock.wait_ready(i64::try_from(2 * settings.options.connect_timeout_ms).unwrap_or(i64::MAX), None)?;
    let (candidates, errors) = search(&settings, &redlock, keys_max)?;
    let urls: Vec<String> =
        (0..redlock.node_count()).filter_map(|node| redlock.node_url(node)).map(str::to_owned).collect();
    let locks = held(&mut Session::new(redlock)?, &candidates)?;
    let mut out = io::stdout().lock();
    if connection.json {
        let locks: Vec<_> = locks.iter().map(|(name, seen)| to_json(&String::from_utf8_lossy(name), seen)).collect();
        let node =
            |(node, url)| json!({ "url": url, "answered": !errors.contains_key(&node), "error": errors.get(&node) });
        let nodes: Vec<_> = urls.iter().enumerate().map(node).collect();
        writeln!(out, "{}", json!({ "locks": locks, "complete": !candidates.is_cut, "nodes": nodes }))?;
    } else if !locks.is_empty() {
        draw(&mut out, &locks)?;
    } else if !connection.quiet && !candidates.is_cut {
        writeln!(out, "no locks are held")?;
    }
    if !connection.quiet {
        for (&node, error) in &errors {
            exit::tell(format_args!("node {} {} could not be searched: {error}", node + 1, urls[node]));
        }
    }
    if candidates.is_cut {
        exit::tell(format_args!(
            "the list may be incomplete, because the search stopped after about {keys_max} keys: raise --max-keys"
        ));
    }
    Ok(ExitCode::SUCCESS)
}

/// Searches all nodes. A quorum of them is enough, because it shares a node with the quorum of every held lock.
fn search(settings: &Settings, redlock: &Redlock, keys_max: u64) -> Result<(Candidates, Errors), Failure> {
    let prefix = String::from_utf8_lossy(&settings.options.key_prefix);
    let mut candidates = Candidates::default();
    let mut errors = silent_nodes(redlock);
    for (node, url) in settings.servers.iter().enumerate() {
        if !errors.contains_key(&node)
            && let Err(error) = Probe::open_at_locks(url, &settings.options)
                .and_then(|mut probe| candidates.search(&mut probe, &prefix, keys_max))
        {
            errors.insert(node, error);
        }
    }
    if redlock.node_count() - errors.len() > redlock.node_count() / 2 {
        return Ok((candidates, errors));
    }
    let reasons: Vec<String> = errors.iter().map(|(node, error)| format!("node {}: {error}", node + 1)).collect();
    let (code, advice) = match errors.values().any(|error| is_refusal(error)) {
        true => (exit::CONFIG, "; the user needs +scan and +getrange"),
        false => (exit::NO_QUORUM, ""),
    };
    Err(Failure::new(code, format!("cannot list the locks: {}{advice}", reasons.join("; "))))
}

/// Finds the nodes that do not answer within the library's timeouts, which are much shorter than those of a probe.
/// Any name will do for this: a refusal is an answer too.
fn silent_nodes(redlock: &Redlock) -> Errors {
    let outcomes: Vec<NodeOutcome> = match redlock.inspect(b"redlock") {
        Ok(seen) => seen.nodes.into_iter().map(|node| node.outcome).collect(),
        Err(error) => error.nodes.iter().map(|node| node.outcome.clone()).collect(),
    };
    let silence = |(node, outcome)| match outcome {
        NodeOutcome::Failed(fault) if matches!(fault.kind, FaultKind::Timeout | FaultKind::Unreachable) => {
            Some((node, fault.text.into()))
        }
        _ => None,
    };
    outcomes.into_iter().enumerate().filter_map(silence).collect()
}

/// Inspects the candidates, and returns those that are locks and may be held, or are blocked.
fn held(session: &mut Session, candidates: &Candidates) -> Result<Locks, Failure> {
    let mut locks = Locks::new();
    let names: Vec<&Vec<u8>> = candidates.names.iter().collect();
    for batch in names.chunks(BATCH) {
        let mut asked = BTreeMap::new();
        for (tag, &name) in (0..).zip(batch) {
            match session.redlock.submit_inspect(name, tag) {
                Ok(()) => asked.insert(tag, name),
                // No lock can have this name.
                Err(error) if error.status == Status::Invalid => continue,
                Err(error) => return Err(error.into()),
            };
        }
        while !asked.is_empty() {
            match session.next(None)? {
                Wake::Event(Event::Done { tag, result, .. }) => {
                    if let (Some(name), Value::Inspection(seen)) = (asked.remove(&tag), result?)
                        && is_lock(&seen, candidates)
                    {
                        locks.insert(name.clone(), seen);
                    }
                }
                Wake::Signal(signal) if session.is_ended_by(signal) => return Err(Failure::signalled(signal, "")),
                Wake::Event(_) | Wake::Signal(_) | Wake::Time => {}
            }
        }
    }
    // In a cluster, the semaphore `x` keeps its further permits under `{x}`.
    let tokens = |seen: &Inspection| seen.holders.iter().map(|holder| holder.token.clone()).collect::<Vec<_>>();
    let aliases: Vec<Vec<u8>> = locks
        .iter()
        .filter(|(name, seen)| {
            let plain = without_braces(name).and_then(|name| locks.get(name)).map(tokens);
            plain.is_some_and(|plain| tokens(seen).iter().all(|token| plain.contains(token)))
        })
        .map(|(name, _)| name.clone())
        .collect();
    locks.retain(|name, _| !aliases.contains(name));
    Ok(locks)
}

/// Every lock expires, so a key without an expiry is the application's.
fn is_lock(seen: &Inspection, candidates: &Candidates) -> bool {
    if is_blocked(seen) {
        let mut expiring = seen.nodes.iter().filter(|node| node.remaining_ms.is_some());
        return expiring.any(|node| node.token.as_ref().is_some_and(|token| candidates.is_token(token)));
    }
    state(seen) != State::Free
        && seen
            .holder
            .as_ref()
            .is_some_and(|holder| holder.remaining_ms.is_some() && candidates.is_token(&holder.token))
}

fn draw(out: &mut impl io::Write, locks: &Locks) -> io::Result<()> {
    /// A longer name only moves its own row.
    const NAME_WIDTH_MAX: usize = 60;
    let names: Vec<String> = locks.keys().map(|name| exit::printable(&String::from_utf8_lossy(name))).collect();
    let width = names.iter().map(|name| name.chars().count()).max().unwrap_or(0).clamp("LOCK".len(), NAME_WIDTH_MAX);
    writeln!(out, "{:<width$}  {:>12}  STATE", "LOCK", "LEFT")?;
    for (name, seen) in names.iter().zip(locks.values()) {
        for (left, state) in rows(seen) {
            writeln!(out, "{name:<width$}  {left:>12}  {state}")?;
        }
    }
    Ok(())
}
