//! Runs many seeds on all processors. Each run has a virtual time, a kernel and servers of its own.
//!
//! A thread runs until it waits, and the threads take turns in a fixed order. `make threads` tries other orders. Here
//! they would cost time, and any change of the library that takes a mutex once more would change every score.

use std::cell::{Cell, RefCell};
use std::num::NonZero;
use std::ops::Range;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver};
use std::system_thread;
use std::virtual_time::{self, CLOCK};

use modelled::net::sys;
use modelled::servers;
use shuttle::scheduler::{Schedule, Scheduler, Task, TaskId};
use shuttle::{Config, FailurePersistence, MaxSteps, Runner};

use crate::clock;
use crate::combination::Combination;
use crate::dice::Dice;
use crate::scores::Outcome;

/// A run that needs more decisions is an endless loop.
const STEPS_MAX: usize = 20_000_000;

#[derive(Debug, Clone, Copy)]
pub struct Run {
    pub combination: Combination,
    pub seed: u64,
}

impl Run {
    pub fn each(combination: Combination, seeds: Range<u64>) -> impl Iterator<Item = Run> {
        seeds.map(move |seed| Run { combination, seed })
    }

    pub fn command(&self) -> String {
        format!("make fleets ONLY={} SEED={}", self.combination, self.seed)
    }

    fn dice(&self) -> Dice {
        Dice::new(&self.combination.to_string(), self.seed)
    }
}

/// The runs that no processor has taken yet, each with its position among all.
type Queue = Arc<std::SystemMutex<Receiver<(usize, Run)>>>;

std::thread_local! {
    static CURRENT: Cell<Option<(usize, Run)>> = const { Cell::new(None) };
    static DONE: RefCell<Vec<(usize, Outcome)>> = RefCell::default();
}

/// Returns the outcomes in the order of the runs. Panics if the library does, or hangs.
pub fn run_all(runs: &[Run], is_traced: bool) -> Vec<Outcome> {
    let (sender, receiver) = mpsc::channel();
    runs.iter().copied().enumerate().for_each(|run| sender.send(run).expect("the receiver exists"));
    let queue = Queue::new(receiver.into());

    let processors = system_thread::available_parallelism().map_or(1, NonZero::get).min(runs.len());
    let start = |_| {
        let queue = Arc::clone(&queue);
        system_thread::spawn(move || serve(&queue, is_traced))
    };
    let threads = Vec::from_iter((0..processors).map(start));

    let mut done = Vec::new();
    for thread in threads {
        match thread.join().expect("the panics of a run are caught") {
            Ok(outcomes) => done.extend(outcomes),
            Err(run) => panic!("a run has panicked or hangs. To repeat it: {}", run.command()),
        }
    }
    done.sort_by_key(|(position, _)| *position);
    done.into_iter().map(|(_, outcome)| outcome).collect()
}

/// Takes runs from the queue until it is empty, or one of them fails.
fn serve(queue: &Queue, is_traced: bool) -> Result<Vec<(usize, Outcome)>, Run> {
    let mut config = Config::new();
    config.failure_persistence = FailurePersistence::None;
    config.max_steps = MaxSteps::FailAfter(STEPS_MAX);
    config.stack_size = 1 << 20;
    config.silence_warnings = true;
    clock::IS_TRACED.set(is_traced);

    let runner = Runner::new(Turns { queue: Arc::clone(queue), dice: Dice::default() }, config);
    match panic::catch_unwind(AssertUnwindSafe(|| runner.run(run_current))) {
        Ok(_) => Ok(DONE.take()),
        Err(_) => {
            // The other processors need not go on.
            while next(queue).is_some() {}
            Err(CURRENT.get().expect("a run has begun").1)
        }
    }
}

fn next(queue: &Queue) -> Option<(usize, Run)> {
    queue.lock().expect("nobody panics with the queue").try_recv().ok()
}

fn run_current() {
    virtual_time::begin();
    std::thread::stop_preempting();
    sys::begin();
    servers::begin(0, servers::LATENCY_NS);

    let (position, run) = CURRENT.get().expect("the scheduler has chosen a run");
    let outcome = run.combination.run(run.dice());
    DONE.with_borrow_mut(|done| done.push((position, outcome)));
}

/// The scheduler. Its dice give the latencies of the network, and the entropy of the kernel.
struct Turns {
    queue: Queue,
    dice: Dice,
}

impl Scheduler for Turns {
    fn new_execution(&mut self) -> Option<Schedule> {
        let (position, run) = next(&self.queue)?;
        CURRENT.set(Some((position, run)));
        self.dice = Dice::new("network", run.dice().next());
        Some(Schedule::new(run.seed))
    }

    fn next_task(&mut self, runnable: &[&Task], current: Option<TaskId>, is_yielding: bool) -> Option<TaskId> {
        let first = current.map_or(0, usize::from) + usize::from(is_yielding);
        // Time passes only while every thread waits.
        let tasks = runnable.iter().map(|task| usize::from(task.id())).filter(|&task| task != CLOCK);
        Some(tasks.min_by_key(|&task| (task < first, task)).unwrap_or(CLOCK).into())
    }

    fn next_u64(&mut self) -> u64 {
        self.dice.next()
    }
}

#[test]
fn a_run_does_not_depend_on_those_before_it() {
    let combinations = Combination::select("crash,swap defaults calm,names").expect("known words");
    let mut runs = Vec::from_iter(combinations.into_iter().flat_map(|combination| Run::each(combination, 0..2)));
    let forward = run_all(&runs, false);
    runs.reverse();
    assert!(run_all(&runs, false).iter().rev().eq(&forward));
    assert_ne!(forward[0], forward[1], "the seed has no effect");
}
