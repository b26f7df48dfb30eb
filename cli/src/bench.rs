//! `redlock bench`: measures lock and unlock from this machine, and the round trip to each node.

use std::io::{self, Write as _};
use std::process::ExitCode;
use std::thread;
use std::time::{Duration, Instant};

use redlock::engine::{Error, LockRequest, Redlock};
use serde_json::json;

use crate::args::{Bench, Connection};
use crate::exit::{self, Failure, Outcome};
use crate::masters;
use crate::nodes;
use crate::probe::{Probe, ProbeResult};
use crate::settings::Settings;

const TTL_MS: u64 = 10_000;
const PINGS: usize = 200;
/// Maximum width of a bar, in characters.
const BAR: usize = 40;

/// Sorted durations.
struct Samples(Vec<Duration>);

impl Samples {
    fn new(mut samples: Vec<Duration>) -> Samples {
        samples.sort_unstable();
        Samples(samples)
    }

    fn percentile(&self, percent: f64) -> Duration {
        #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, clippy::cast_precision_loss)]
        let rank = (self.0.len() as f64 * percent / 100.0) as usize;
        self.0.get(rank.min(self.0.len().saturating_sub(1))).copied().unwrap_or_default()
    }
}

pub fn bench(connection: &Connection, options: &Bench) -> Outcome {
    let settings = Settings::gather(connection)?;
    let redlock = settings.connect()?;
    let servers = nodes::await_quorum(&redlock)?;

    let begun = Instant::now();
    let until = begun + options.duration.duration();
    let workers = run_workers(&redlock, options.threads, until);
    let took = begun.elapsed();
    let samples = Samples::new(workers.into_iter().collect::<Result<Vec<_>, _>>()?.concat());

    let masters = masters::discover_once(&redlock, masters::known(&redlock)?);
    let _ = redlock.close();
    let ping = |probe: ProbeResult<Probe>| probe?.measure_round_trips(PINGS).map(Samples);
    let masters: Vec<_> = masters.into_iter().map(|(master, probe)| (master.address, ping(probe))).collect();
    let pings: Vec<_> = if masters.is_empty() {
        servers.into_iter().map(|server| ping(Probe::open(&server?.contact, redlock.timeouts()))).collect()
    } else {
        // As a node, a cluster has the round trips of all its masters.
        let all = masters::all_answers(masters.iter().map(|(address, samples)| (address.as_str(), samples)));
        vec![all.map(|all| Samples::new(all.iter().flat_map(|samples| &samples.0).copied().collect()))]
    };

    let nodes: Vec<_> = redlock.urls().into_iter().zip(pings).collect();
    print_report(connection.json, options, took, &samples, &nodes, &masters).map_err(Failure::from)?;
    Ok(ExitCode::SUCCESS)
}

/// Measures in this many threads, including the current one. Returns the samples of each.
fn run_workers(redlock: &Redlock, threads: u16, until: Instant) -> Vec<Result<Vec<Duration>, Failure>> {
    thread::scope(|scope| {
        let mut others = Vec::new();
        for worker in 1..threads {
            others.push(thread::Builder::new().spawn_scoped(scope, move || measure_cycles(redlock, worker, until)));
        }

        let mut results = vec![measure_cycles(redlock, 0, until).map_err(Failure::from)];
        for other in others {
            let result = match other {
                Ok(thread) => thread.join().unwrap_or_else(|_| Ok(Vec::new())).map_err(Failure::from),
                Err(error) => Err(Failure::system("cannot start a thread", error)),
            };
            results.push(result);
        }
        results
    })
}

/// Locks and unlocks repeatedly, and returns how long each cycle has taken.
fn measure_cycles(redlock: &Redlock, worker: u16, until: Instant) -> Result<Vec<Duration>, Error> {
    let resource = format!("redlock-bench:{}:{worker}", std::process::id()).into_bytes();
    let request = LockRequest { resource, ttl_ms: TTL_MS, wait_ms: 1_000, ..LockRequest::default() };

    let mut samples = Vec::new();
    while Instant::now() < until {
        let begun = Instant::now();
        redlock.lock(&request)?.unlock()?;
        samples.push(begun.elapsed());
    }
    Ok(samples)
}

fn print_report(
    as_json: bool,
    options: &Bench,
    took: Duration,
    samples: &Samples,
    nodes: &[(String, Result<Samples, String>)],
    masters: &[(String, Result<Samples, String>)],
) -> io::Result<()> {
    let mut out = io::stdout().lock();
    let rate = if took.is_zero() { 0.0 } else { samples.0.len() as f64 / took.as_secs_f64() };
    let micros = |samples: &Samples, percent| samples.percentile(percent).as_nanos() as f64 / 1_000.0;
    let percentiles = |samples: &Samples| {
        json!({ "p50": micros(samples, 50.0), "p90": micros(samples, 90.0), "p99": micros(samples, 99.0),
                "p999": micros(samples, 99.9) })
    };

    if as_json {
        let fields = |samples: &Samples| json!({ "round_trip_us": percentiles(samples) });
        let mut nodes: Vec<_> =
            nodes.iter().map(|(url, result)| masters::to_json(("url", url), result, fields)).collect();
        if !masters.is_empty() {
            nodes[0]["masters"] = masters
                .iter()
                .map(|(address, result)| masters::to_json(("address", address), result, fields))
                .collect();
        }

        let result = json!({
            "threads": options.threads, "pairs": samples.0.len(), "pairs_per_second": rate,
            "pair_us": percentiles(samples), "nodes": nodes,
        });
        return writeln!(out, "{}", exit::printable_json(&result));
    }

    let threads = if options.threads == 1 { "1 thread".to_owned() } else { format!("{} threads", options.threads) };
    writeln!(out, "lock + unlock, {threads}: {} cycles, {rate:.0} per second", samples.0.len())?;
    let most = samples.percentile(99.9).max(Duration::from_nanos(1));
    for percent in [50.0, 90.0, 99.0, 99.9] {
        let value = samples.percentile(percent);
        writeln!(out, "  p{percent:<5}{:>10.1} us  {}", micros(samples, percent), draw_bar(value, most))?;
    }

    let answered = nodes.iter().chain(masters).filter_map(|(_, result)| result.as_ref().ok());
    let slowest =
        answered.map(|samples| samples.percentile(99.0)).max().unwrap_or_default().max(Duration::from_nanos(1));
    writeln!(out, "round trip of each node, up to {PINGS} PINGs: p50, p99")?;
    let nodes = nodes.iter().enumerate().map(|(number, (url, result))| (format!("node {} {url}", number + 1), result));
    for (name, result) in nodes.chain(masters.iter().map(|(address, result)| (format!("  master {address}"), result))) {
        match result {
            Ok(samples) => writeln!(
                out,
                "  {name}: {:.1} us, {:.1} us  {}",
                micros(samples, 50.0),
                micros(samples, 99.0),
                draw_bar(samples.percentile(50.0), slowest)
            )?,
            Err(error) => writeln!(out, "  {name}: {error}")?,
        }
    }
    Ok(())
}

fn draw_bar(value: Duration, most: Duration) -> String {
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, clippy::cast_precision_loss)]
    let width = (value.as_secs_f64() / most.as_secs_f64() * BAR as f64).round() as usize;
    "#".repeat(width.clamp(1, BAR))
}
