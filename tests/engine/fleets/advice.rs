//! Checks what `docs/sentinel.md` advises for long jobs in a failover without the pause.

use crate::combination::Combination;
use crate::record::Tally;
use crate::runner::{Run, run_all};
use crate::scores::{Score, Scores};
use crate::settings::{DEFAULTS, Settings};
use crate::workloads::{Client, Workload};

const SEEDS: u64 = 48;

const BOTH_REPLICAS: Settings = Settings { name: "both-replicas", min_replicas: 2, ..DEFAULTS };

const EXTENDED: Workload = Workload {
    name: "extended",
    runs: SEEDS,
    clients: || (long_jobs("planned").workload.clients)().into_iter().map(with_auto_extension).collect(),
};

fn with_auto_extension(client: Client) -> Client {
    Client { auto_extend: true, ..client }
}

fn long_jobs(event: &str) -> Combination {
    Combination::select(&format!("sentinels/{event}/replicas/long")).expect("known words")[0]
}

fn sums(combination: Combination) -> Scores {
    let outcomes = run_all(&Vec::from_iter(Run::each(combination, 0..SEEDS)), false);
    Tally::of(outcomes.iter().map(|outcome| &outcome.scores)).sums
}

#[test]
fn with_min_replicas_a_long_job_needs_auto_extension_the_pause_or_a_second_confirmation() {
    let exposed = long_jobs("planned");
    assert_ne!(sums(exposed)[Score::Untold], 0);
    assert_eq!(sums(Combination { workload: &EXTENDED, ..exposed })[Score::Untold], 0);
    assert_eq!(sums(Combination { settings: &BOTH_REPLICAS, ..exposed })[Score::Overlaps], 0);
    assert_eq!(sums(long_jobs("paused"))[Score::Overlaps], 0);
}
