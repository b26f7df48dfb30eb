//! "Busy" means that somebody has the lock. A program that hears it skips its job without an error.

use redlock::core::operation::Completion;
use redlock::core::report::{Failure, Outcome, Status};
use redlock::core::request::{GrantMode, Reply, Request};
use redlock::core::time::NS_PER_MS;
use redlock::core::validity::lower_bound;

use crate::client::{Asked, Claim, Pending};
use crate::kinds::Kinds;
use crate::knobs::CLIENTS_MAX;
use crate::net::{ConnId, Item};
use crate::node::{RESOURCES_MAX, about};
use crate::trace::named;
use crate::workloads::{Workload, round_of};
use crate::world::World;

const HONESTY: &str = "a lock that nobody wants is not busy";
const WINNER: &str = "one of those who try a free lock gets it";
const REPETITIONS: &str = "an attempt is repeated only for split votes";
const LATENESS: &str = "a late grant is repeated, within limits";
const ALERTNESS: &str = "a master that refuses a lock is checked";
const TIDINESS: &str = "an idle connection is left without a key";

/// How old a client's knowledge of a lock may be on an ordinary day.
const NEWS_NS: u64 = 500 * NS_PER_MS;

/// Retries are random, so a round may have no winner. This many in one schedule are no coincidence.
const UNSERVED_MAX: u64 = 6;

/// A little more than the interval at which a client checks that its master has replicas.
const PROBE_NS: u64 = 2_500 * NS_PER_MS;

/// What was in the way of lock calls.
#[derive(Debug, Default)]
pub struct Contention {
    /// When any node last had a key of each resource.
    taken_ns: [Option<u64>; RESOURCES_MAX],
    /// When each client last had a call for each resource in progress.
    wanted_ns: [[Option<u64>; CLIENTS_MAX]; RESOURCES_MAX],
    /// The current round of a scheduled job, and how many clients have skipped it.
    skipped: (u64, usize),
}

/// When a connection last showed that its server is still the master.
#[derive(Debug, Default)]
pub struct Proof {
    /// Its last write, or else its first request.
    at_ns: Option<u64>,
    /// When the server first refused a lock long after that.
    doubted_ns: Option<u64>,
}

impl World {
    /// Called after each event and each request.
    pub fn note_contention(&mut self) {
        if !self.knobs.is_harmless {
            return;
        }
        for resource in 0..self.knobs.resources {
            let at = usize::from(resource);
            if self.nodes.iter().any(|node| !node.is_free(self.now, resource)) {
                self.contention.taken_ns[at] = Some(self.now);
            }
            for (client, of) in self.clients.iter().enumerate() {
                if of.pending.iter().any(|pending| pending.wants(resource)) {
                    self.contention.wanted_ns[at][client] = Some(self.now);
                }
            }
        }
    }

    /// A call has ended.
    pub fn check_answer(&mut self, client: usize, pending: &Pending, result: &Result<Completion, Failure>) {
        let Asked::Lock { wanted, .. } = pending.asked else { return };
        let is_busy = result.as_ref().is_err_and(|failure| failure.status == Status::NotAcquired);
        // Read locks and semaphores have further keys that can be in the way.
        let has_one_key = matches!(self.knobs.kinds, Kinds::Plain | Kinds::Several | Kinds::Minimum);
        if is_busy && has_one_key && self.knobs.is_harmless {
            let is_recent = |at_ns: &Option<u64>| at_ns.is_some_and(|at_ns| at_ns + NEWS_NS >= pending.submitted_ns);
            let Contention { taken_ns, wanted_ns, .. } = &self.contention;
            let has_rival =
                |at: usize| (0..CLIENTS_MAX).any(|other| other != client && is_recent(&wanted_ns[at][other]));
            if !wanted.resources().map(usize::from).any(|at| is_recent(&taken_ns[at]) || has_rival(at)) {
                self.fail(HONESTY, format!("c{client} is told that {wanted} is busy"));
            }
        }
        if let Err(failure) = result {
            self.check_late_attempts(client, pending, failure);
        }
        match (self.knobs.workload, result) {
            (Workload::Cron, _) => self.check_round(client, pending, is_busy),
            (Workload::Sleepy, Err(failure)) if is_busy || pending.terms.wait_ms >= Some(5_000) => {
                self.fail(TIDINESS, format!("a call for a free lock failed with {failure}"));
            }
            _ => {}
        }
    }

    /// One late grant must not make a call without a wait look busy. If all are late, the call must still end.
    fn check_late_attempts(&mut self, client: usize, pending: &Pending, failure: &Failure) {
        let (of, terms) = (&self.clients[client], pending.terms);
        // This includes the attempts of the client's other threads, if it has any.
        let attempts = of.machine.stats().attempts - pending.attempts_before;
        let is_granted = failure.nodes.iter().filter(|report| report.outcome == Outcome::Done).count() >= self.quorum();
        let has_retries = terms.retries.or(of.knobs.config.retry_count) != Some(0);
        let may_repeat =
            terms.wait_ms == Some(0) && has_retries && lower_bound(0, terms.ttl_ms, of.knobs.config.drift_ppm) > 0;
        // A grant that takes longer than the node timeout is an outage, and not repeated.
        let timeout_ns = of.knobs.config.node_timeout_ms * NS_PER_MS;
        let timely = failure.nodes.iter().filter(|it| it.outcome == Outcome::Done && it.elapsed_ns < timeout_ns);
        let is_prompt =
            failure.status == Status::NoQuorum && (timely.count() >= self.quorum() || of.patient_reply_ms() == 0);
        let is_right = match self.knobs.workload {
            Workload::Late => is_granted && attempts == 1 + u64::from(may_repeat),
            _ => attempts > 1 || !(is_granted && may_repeat && is_prompt),
        };
        if !is_right {
            self.fail(LATENESS, format!("after {attempts} attempts, c{client} is told: {failure}"));
        }
    }

    fn check_round(&mut self, client: usize, pending: &Pending, is_busy: bool) {
        let (round, second) = round_of(pending.submitted_ns);
        let attempts = self.clients[client].machine.stats().attempts - pending.attempts_before;
        // With slow or missing answers, a client may not find out that all refusals are due to one holder. Nor
        // may it with an even number of nodes, of which fewer than a quorum can decide its attempt.
        let is_clear = self.knobs.fault_count == 0 && self.nodes.len() % 2 == 1 && !self.knobs.mutes.contains(&true);
        let is_settled = |claim: &Claim| !claim.is_let_go && claim.since_ns + NEWS_NS < pending.submitted_ns;
        let is_held = self.clients.iter().flat_map(|of| &of.claims).any(is_settled);
        // The last retry of another client can reach into this call, and its keys then do split the votes.
        let has_rival = (self.contention.wanted_ns[0].iter().enumerate())
            .any(|(other, at_ns)| other != client && *at_ns >= Some(pending.submitted_ns.saturating_sub(NEWS_NS)));
        let retries = if is_clear && is_held && is_busy && !has_rival { 0 } else { pending.terms.retries.unwrap_or(3) };
        if attempts > 1 + retries {
            self.fail(REPETITIONS, format!("c{client} made {attempts} attempts in round {round}"));
        }
        if second > 0 || pending.terms.retries.is_some() {
            return;
        }
        if self.contention.skipped.0 != round {
            self.contention.skipped = (round, 0);
            self.summary.rounds += 1;
        }
        self.contention.skipped.1 += usize::from(is_busy);
        self.summary.unserved += u64::from(self.contention.skipped.1 == self.clients.len());
        if self.summary.unserved > UNSERVED_MAX {
            self.fail(WINNER, format!("all clients skipped {} of {round} rounds", self.summary.unserved));
        }
    }

    /// A server has executed a request. With `min_replicas`, only a write can show that it has not been replaced.
    pub fn check_alertness(&mut self, conn: ConnId, request: &Request, reply: &Reply) {
        if self.knobs.workload != Workload::Cron || !self.knobs.confirms || self.nodes.len() > 1 {
            return;
        }
        // The key of a probe may still exist from that of another client.
        let is_probe = matches!(request, Request::Grant { .. }) && about(request).is_none();
        let has_written = is_probe || self.nodes[0].data.has_changed();
        let proof = &mut self.conns[conn].proof;
        if has_written || proof.at_ns.is_none() {
            *proof = Proof { at_ns: Some(self.now), doubted_ns: None };
        }
        let is_refusal = matches!((request, reply), (Request::Grant { how: GrantMode::Lock, .. }, Reply::Not));
        if is_refusal && proof.at_ns.is_some_and(|at_ns| at_ns + PROBE_NS < self.now) {
            let doubted_ns = *proof.doubted_ns.get_or_insert(self.now);
            if doubted_ns + PROBE_NS < self.now {
                self.fail(ALERTNESS, format!("c{} believes one refusal after another", self.conns[conn].client));
            }
        }
    }

    /// A client gives up a connection. If the server has only stalled, it must find a release behind each attempt.
    pub fn check_last_requests(&mut self, client: usize, node: usize) {
        let (Workload::Sleepy, Some(conn)) = (self.knobs.workload, self.clients[client].links[node].conn()) else {
            return;
        };
        let (on, mut left) = (&self.conns[conn], Vec::new());
        for item in on.server_buffer.iter().chain(on.to_server.iter().map(|(_, item)| item)) {
            let Item::Request(request) = item else { continue };
            let Some((_, token)) = about(request) else { continue };
            left.retain(|&other| other != token);
            left.extend(matches!(request, Request::Grant { how: GrantMode::Lock, .. }).then_some(token));
        }
        left.retain(|&token| self.clients[client].claims.iter().all(|claim| claim.token != token));
        if let Some(&token) = left.first() {
            self.fail(TIDINESS, format!("n{node} will set {} when it goes on", named(token)));
        }
    }
}
