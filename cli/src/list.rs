//! `redlock status` without a name: lists the locks that are held.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::process::ExitCode;

use redlock::core::report::Status;
use redlock::engine::{Event, Inspection, Value};
use serde_json::json;

use crate::args::Connection;
use crate::exit::{self, Failure, Outcome};
use crate::holders::{State, is_blocked, rows, state, to_json};
use crate::nodes;
use crate::probe::is_refusal;
use crate::search::{Budget, Mode, PERMISSIONS, Search, without_braces};
use crate::session::{Session, Wake};
use crate::settings::Settings;

/// How many locks are inspected at the same time. All of their replies must arrive within the node timeout.
const BATCH: usize = 64;

/// The inspections of the held locks, by name.
type Locks = BTreeMap<Vec<u8>, Inspection>;
/// Why nodes could not be searched, by their index.
type Errors = BTreeMap<usize, String>;

pub fn list(connection: &Connection, keys_max: u64, any_token: bool) -> Outcome {
    let settings = Settings::gather(connection)?;
    let redlock = settings.connect()?;
    let urls = redlock.urls();
    let prefix = &settings.options.key_prefix;
    // The list prints values as owner tokens, and scripts release what it lists.
    let mode = if any_token && !prefix.is_empty() { Mode::Lenient } else { Mode::Strict };
    let mut search = Search::new(urls.len(), prefix, mode);
    search.advance(&redlock, nodes::await_quorum(&redlock)?, Budget { keys: keys_max, until: None });
    let errors = errors(&search)?;
    let locks = held(&mut Session::new(redlock)?, &search)?;
    let left_out = search.left_out();
    let mut out = io::stdout().lock();
    if connection.json {
        let locks: Vec<_> = locks.iter().map(|(name, seen)| to_json(&String::from_utf8_lossy(name), seen)).collect();
        let node =
            |(node, url)| json!({ "url": url, "answered": !errors.contains_key(&node), "error": errors.get(&node) });
        let nodes: Vec<_> = urls.iter().enumerate().map(node).collect();
        let list =
            json!({ "locks": locks, "complete": search.is_complete(), "keys_left_out": left_out, "nodes": nodes });
        writeln!(out, "{list}")?;
    } else if !locks.is_empty() {
        draw(&mut out, &locks)?;
    } else if !connection.quiet && search.is_complete() && left_out == 0 {
        writeln!(out, "no locks are held")?;
    }
    if !connection.quiet {
        for (&node, error) in &errors {
            exit::tell(format_args!("node {} {} could not be searched: {error}", node + 1, urls[node]));
        }
        if left_out > 0 {
            let keys = if left_out == 1 { "key" } else { "keys" };
            exit::tell(format_args!(
                "left out {left_out} {keys} under the prefix that may be application data: if only locks use this prefix, \
                 pass --any-token"
            ));
        }
    }
    if !search.is_complete() {
        exit::tell(format_args!(
            "the list may be incomplete, because the search stopped after about {keys_max} keys: raise --max-keys"
        ));
    }
    Ok(ExitCode::SUCCESS)
}

/// Fails unless a quorum was searched, and lets the user inspect the locks.
fn errors(search: &Search) -> Result<Errors, Failure> {
    let nodes = search.nodes.iter().enumerate();
    let errors: Errors =
        nodes.filter_map(|(at, node)| Some((at, node.values.as_ref().err().or(node.refusal())?.clone()))).collect();
    if search.nodes.len() - errors.len() > search.nodes.len() / 2 {
        return Ok(errors);
    }
    let reasons: Vec<String> = errors.iter().map(|(node, error)| format!("node {}: {error}", node + 1)).collect();
    let (code, advice) = match errors.values().any(|error| is_refusal(error)) {
        true => (exit::CONFIG, format!("; the user needs {PERMISSIONS}")),
        false => (exit::NO_QUORUM, String::new()),
    };
    Err(Failure::new(code, format!("cannot list the locks: {}{advice}", reasons.join("; "))))
}

/// Inspects the locks that were found, and returns those that may be held, or are blocked.
fn held(session: &mut Session, search: &Search) -> Result<Locks, Failure> {
    let mut locks = Locks::new();
    let names = Vec::from_iter(search.names());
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
                        && (state(&seen) != State::Free || is_blocked(&seen))
                    {
                        locks.insert(name.to_vec(), seen);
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
