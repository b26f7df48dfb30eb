//! Machines that call for a scheduled job, while one thing goes wrong in each run. The job must reach its end exactly once
//! in every run, never on two machines at a time, and each call must report what has happened.
//!
//! This is a small world of its own, because the main one has no notion of work that is left unfinished.

use std::collections::VecDeque;

use keyspace::Keyspace;
use redlock::core::claim::ClaimSpec;
use redlock::core::config::Config;
use redlock::core::event::MachineEvent;
use redlock::core::machine::{Context, Machine};
use redlock::core::once::Run;
use redlock::core::operation::{Completion, LeaseId, LeaseState, LockParams, LossNotice, OpId, Operation, Output};
use redlock::core::report::Status;
use redlock::core::request::{Fault, FaultKind, Lineage, Request, ServerInfo};
use redlock::core::time::{NS_PER_MS, Now};

use crate::rng::{Chance, Rng};
use crate::runner::number_from_env;
use crate::server::execute;

const STEP_MS: u64 = 10;
const EVERY_MS: u64 = 30_000;
const TTL_MS: u64 = 3_000;
const MACHINES: usize = 3;
const RUNS: u64 = 3;
const EPOCH_MS: u64 = 1_700_000_000_000;

/// What happens while the job is running.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Trouble {
    Nothing,
    JobFails,
    HolderStops,
    HolderDies,
    /// All machines are stopped, and their replacements only resume.
    Deployment,
    Outage,
    EmptyRestart,
}

#[derive(Default)]
struct Server {
    data: Keyspace,
    started_ms: u64,
    down_until_ms: u64,
    /// By how much its clock is ahead.
    offset_ms: u64,
}

#[derive(Debug, Clone, Copy)]
enum Stage {
    Starting { at_ms: u64, only_resumes: bool },
    Calling(OpId),
    Working { lease: LeaseId, until_ms: u64 },
    Releasing(OpId),
    Gone,
}

/// A process that makes one call, as `redlock once` does.
struct Process {
    machine: Machine,
    chance: Chance,
    stage: Stage,
    /// The unanswered requests to each server; `None` without a connection.
    links: Vec<Option<VecDeque<Request>>>,
}

struct World {
    rng: Rng,
    now_ms: u64,
    servers: Vec<Server>,
    processes: Vec<Process>,
    job_ms: u64,
    trouble: Trouble,
    /// How often the job has reached its end in this run.
    ends: u32,
}

fn now_at(now_ms: u64) -> Now {
    Now { mono_ns: now_ms * NS_PER_MS, lease_ns: now_ms * NS_PER_MS }
}

impl Process {
    fn handle(&mut self, now_ms: u64, event: MachineEvent) {
        self.machine.on_event(&mut Context { now: now_at(now_ms), entropy: &mut self.chance }, event);
    }

    fn submit(&mut self, now_ms: u64, operation: Operation) -> OpId {
        self.machine.submit(&mut Context { now: now_at(now_ms), entropy: &mut self.chance }, operation)
    }

    fn call(&mut self, now_ms: u64, only_resumes: bool) {
        let run = Some(Run { every_ms: EVERY_MS, only_resumes, ..Run::default() });
        let spec = ClaimSpec { names: vec![crate::node::key_of(0)], run, ..ClaimSpec::default() };
        let params = LockParams {
            claim: spec.claim().expect("a lock that can exist"),
            ttl_ms: TTL_MS,
            wait_ms: Some(EVERY_MS / 10 * 9),
            retries: None,
            token: None,
            is_token_new: false,
            explain: false,
            auto_extend: true,
            max_hold_ms: None,
            notice: LossNotice::Never,
            fence: false,
        };
        self.stage = Stage::Calling(self.submit(now_ms, Operation::Lock(params)));
    }

    fn stop(&mut self, now_ms: u64) {
        self.stage = match self.stage {
            Stage::Working { lease, .. } => Stage::Releasing(self.submit(now_ms, Operation::Unlock { lease })),
            _ => Stage::Gone,
        };
    }

    /// Makes or loses the connection to a server, or lets that server answer.
    fn talk_to(&mut self, node: usize, server: &mut Server, now_ms: u64, rng: &mut Rng) {
        let time_us = (EPOCH_MS + now_ms + server.offset_ms) * 1_000;
        let is_up = server.down_until_ms <= now_ms;
        match &mut self.links[node] {
            Some(_) if !is_up => {
                self.links[node] = None;
                let fault = Fault::new(FaultKind::Unreachable, "gone");
                self.handle(now_ms, MachineEvent::Down { node, fault, failed_mono_ns: None });
            }
            Some(asked) => {
                let count = if rng.one_in(3) { rng.index(asked.len() + 1) } else { asked.len() };
                for request in asked.drain(..count).collect::<Vec<_>>() {
                    let reply = execute(&mut server.data, time_us, &request);
                    self.handle(now_ms, MachineEvent::Reply { node, reply });
                }
            }
            None if is_up && rng.one_in(5) => {
                self.links[node] = Some(VecDeque::new());
                let run_id = format!("{node} at {}", server.started_ms);
                let uptime_s = (now_ms - server.started_ms) / 1_000;
                let info = ServerInfo { run_id, uptime_s, time_us, ..ServerInfo::default() };
                self.handle(now_ms, MachineEvent::Dialing { node });
                self.handle(now_ms, MachineEvent::Up { node, info, lineage: Lineage::default() });
            }
            None => {}
        }
    }
}

impl World {
    fn start_machines(&mut self, only_resumes: bool) {
        for _ in 0..MACHINES {
            let at_ms = self.now_ms + self.rng.pick(&[0, 0, 50, 900]) + if only_resumes { 500 } else { 0 };
            self.processes.push(Process {
                machine: Machine::new(Config::new(self.servers.len())),
                chance: Chance { rng: Rng::new(self.rng.bits()), client: self.processes.len(), tokens: 0 },
                stage: Stage::Starting { at_ms, only_resumes },
                links: vec![None; self.servers.len()],
            });
        }
    }

    fn holders(&self) -> impl Iterator<Item = usize> {
        (0..self.processes.len()).filter(|at| matches!(self.processes[*at].stage, Stage::Working { .. }))
    }

    fn step(&mut self) {
        self.now_ms += STEP_MS;
        let now_ms = self.now_ms;
        for at in 0..self.processes.len() {
            let process = &mut self.processes[at];
            match process.stage {
                Stage::Starting { at_ms, only_resumes } if at_ms <= now_ms => process.call(now_ms, only_resumes),
                Stage::Starting { .. } | Stage::Gone => continue,
                Stage::Working { lease, until_ms } if until_ms <= now_ms => {
                    self.ends += 1;
                    process.machine.finish_run(now_at(now_ms), lease, self.trouble != Trouble::JobFails);
                    process.stop(now_ms);
                }
                Stage::Calling(_) | Stage::Working { .. } | Stage::Releasing(_) => {}
            }

            self.take_outputs(at);
            for node in 0..self.servers.len() {
                self.processes[at].talk_to(node, &mut self.servers[node], now_ms, &mut self.rng);
                self.take_outputs(at);
            }
            if self.processes[at].machine.next_deadline().is_some_and(|due_ns| due_ns <= now_ms * NS_PER_MS) {
                self.processes[at].handle(now_ms, MachineEvent::Tick);
                self.take_outputs(at);
            }
        }
        assert!(self.holders().count() <= 1, "the job runs on two machines");
    }

    fn take_outputs(&mut self, at: usize) {
        let process = &mut self.processes[at];
        while let Some(output) = process.machine.poll_output() {
            match (output, process.stage) {
                (Output::Send { nodes, request }, _) => {
                    for node in nodes.iter() {
                        process.links[node].iter_mut().for_each(|asked| asked.push_back(request.clone()));
                    }
                }
                (Output::Reset { node }, _) => process.links[node] = None,
                (Output::Completed { op, result }, Stage::Calling(call)) if op == call => match result {
                    Ok(Completion::Locked { lease, .. }) => {
                        process.stage = Stage::Working { lease, until_ms: self.now_ms + self.job_ms };
                    }
                    result => {
                        let status = result.err().map(|failure| failure.status);
                        let has_failed = self.trouble == Trouble::JobFails;
                        assert_eq!(status, Some(if has_failed { Status::RunFailed } else { Status::NotAcquired }));
                        assert_eq!(self.ends, 1, "a standby has left before the end");
                        process.stage = Stage::Gone;
                    }
                },
                (Output::Completed { op, .. }, Stage::Releasing(unlock)) if op == unlock => process.stage = Stage::Gone,
                (Output::Lease { lease, view }, Stage::Working { lease: own, .. })
                    if lease == own && view.state != LeaseState::Held =>
                {
                    process.stop(self.now_ms);
                }
                _ => {}
            }
        }
    }

    fn cause_trouble(&mut self, holder: usize) {
        let now_ms = self.now_ms;
        match self.trouble {
            Trouble::Nothing | Trouble::JobFails => {}
            Trouble::HolderStops => self.processes[holder].stop(now_ms),
            Trouble::HolderDies => self.processes[holder].stage = Stage::Gone,
            Trouble::Deployment => {
                self.processes.iter_mut().for_each(|process| process.stop(now_ms));
                self.start_machines(true);
            }
            Trouble::Outage => {
                let until_ms = now_ms + self.rng.between(100, 2 * TTL_MS);
                self.servers.iter_mut().for_each(|server| server.down_until_ms = until_ms);
            }
            Trouble::EmptyRestart => {
                let started_ms = now_ms + self.rng.between(50, 500);
                let server = &mut self.servers[0];
                *server = Server { started_ms, down_until_ms: started_ms, data: Keyspace::default(), ..*server };
            }
        }
    }

    fn play_run(&mut self) {
        use Trouble::*;
        self.trouble = self.rng.pick(&[Nothing, JobFails, HolderStops, HolderDies, Deployment, Outage, EmptyRestart]);
        self.job_ms = self.rng.between(200, 5_000);
        self.ends = 0;
        println!("{} ms: {:?}, with a job of {} ms", self.now_ms, self.trouble, self.job_ms);

        let next_run_ms = self.now_ms + EVERY_MS;
        let mut steps_to_trouble = self.rng.between(1, self.job_ms / STEP_MS - 1);
        self.start_machines(false);
        while self.now_ms < next_run_ms {
            self.step();
            let holder = self.holders().next();
            if let Some(holder) = holder.filter(|_| steps_to_trouble > 0) {
                steps_to_trouble -= 1;
                if steps_to_trouble == 0 {
                    self.cause_trouble(holder);
                }
            }
        }
        assert_eq!(self.ends, 1, "the number of the job's ends");
        assert!(self.processes.iter().all(|process| matches!(process.stage, Stage::Gone)), "a call outlasts its run");
    }
}

#[test]
fn a_scheduled_job_ends_exactly_once_in_every_run() {
    // A schedule here is far longer than one of the main world.
    let count = number_from_env("SEEDS").map_or(40, |seeds| seeds.min(2_000));
    for seed in number_from_env("SIM_SEED").map_or(0..count, |seed| seed..seed + 1) {
        let mut rng = Rng::new(seed);
        let node_count = rng.pick(&[1, 3]);
        let servers = (0..node_count).map(|_| Server { offset_ms: rng.below(EVERY_MS), ..Server::default() }).collect();
        println!("seed {seed}, {node_count} nodes");

        let trouble = Trouble::Nothing;
        let mut world = World { rng, now_ms: 86_400_000, servers, processes: Vec::new(), job_ms: 0, trouble, ends: 0 };
        (0..RUNS).for_each(|_| world.play_run());
    }
}
