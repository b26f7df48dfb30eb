//! What the threads of the clients do: they take locks of all types, use their leases in all ways, and close their handles.

use redlock::core::claim::ClaimSpec;
use redlock::core::machine::closing::Closing;
use redlock::core::operation::{Completion, LockParams, LossNotice};
use redlock::core::report::{Failure, Status};
use redlock::core::router::{Call, CallId, RoutedLeaseId};
use redlock::core::time::NS_PER_MS;

use super::client::{Asked, Pending};
use super::knobs::{Kind, ORDINARY_TTL_MAX_MS, SHORT_TTL_MS, Scenario};
use super::{Event, World};
use crate::world::tell;

pub const MIN_HOLD_MS: u64 = 30;

/// The engine looks this often whether a close must go on waiting.
const CLOSE_POLL_NS: u64 = 2 * NS_PER_MS;

/// A lease with the short TTL does not last this long without an extension.
const LONG_HOLD_NS: u64 = 3 * SHORT_TTL_MS / 2 * NS_PER_MS;

const CLOSE_TIMEOUT_NS: u64 = 5_000 * NS_PER_MS;

/// A client and one of its threads.
type Thread = (usize, usize);

impl World {
    pub(super) fn plan_work(&mut self) {
        for client in 0..self.clients.len() {
            for worker in 0..self.knobs.workers {
                let at = self.rng.below(10 * NS_PER_MS);
                self.at(at, Event::Act(client, worker));
            }
            if self.knobs.closes && self.rng.one_in(2) {
                let at = self.rng.below(self.knobs.busy_ns);
                self.at(at, Event::Close(client));
            }
        }
    }

    /// Begins a call in the handle of `client`.
    fn submit(&mut self, client: usize, worker: Option<Thread>, slot: usize, asked: Asked, call: Call) {
        let wait_ms = match &call {
            Call::Lock(LockParams { wait_ms, .. }) | Call::WaitLost { wait_ms, .. } => *wait_ms,
            _ => Some(0),
        };
        if let Call::Lock(LockParams { ttl_ms, .. }) | Call::Extend { ttl_ms, .. } = call {
            let of = &mut self.clients[client];
            let is_long = ttl_ms > ORDINARY_TTL_MAX_MS;
            let longest_ms = if is_long { &mut of.slots[slot].long_ttl_ms } else { &mut of.ordinary_ttl_ms };
            *longest_ms = ttl_ms.max(*longest_ms);
        }
        let call = self.with(client, |router, cx| router.submit(cx, call));
        tell!(self, "c{client} begins {call:?} in s{slot}, for {wait_ms:?} ms: {asked:?}");
        let waits_until_ns = wait_ms.map_or(u64::MAX, |wait_ms| self.now + wait_ms * NS_PER_MS);
        self.order += 1;
        let (number, since_ns) = (self.order, self.now);
        let pending = Pending {
            call,
            number,
            asked,
            slot,
            worker,
            since_ns,
            waits_until_ns,
            is_cancelled: false,
            has_met_release: false,
            may_mistake_turn: false,
            ticket: None,
        };
        self.clients[client].pending.push(pending);
        if worker.is_some() && self.rng.one_in(12) {
            let at = self.now + self.rng.spread(self.knobs.delay_ns / 4, self.knobs.pause_ns);
            self.at(at, Event::Cancel(client, number));
        }
        self.settle(client);
    }

    pub(super) fn cancel(&mut self, client: usize, number: u64) {
        let Some(pending) = self.clients[client].pending.iter_mut().find(|it| it.number == number) else { return };
        pending.is_cancelled = true;
        let call = pending.call;
        tell!(self, "c{client} cancels {call:?}");
        self.with(client, |router, cx| router.cancel(cx, call, Status::Cancelled));
        self.settle(client);
        if self.clients[client].pending.iter().any(|pending| pending.number == number) {
            self.fail("a cancelled call ends at once", format!("c{client} goes on with {call:?}"));
        }
    }

    pub(super) fn act(&mut self, client: usize, worker: usize) {
        if !self.clients[client].is_open() {
            return;
        }
        let thread = (client, worker);
        match self.clients[client].workers[worker].holder {
            Some(holder) if self.now < self.knobs.busy_ns && self.rng.one_in(3) => self.use_lease(thread, holder),
            Some(holder) => self.let_go(thread, holder),
            None if self.now >= self.knobs.busy_ns => {}
            None if self.rng.one_in(30) => {
                self.submit(client, Some(thread), 0, Asked::Ready, Call::Ready { wait_ms: Some(500) });
            }
            None => self.lock(thread),
        }
    }

    fn lock(&mut self, (client, worker): Thread) {
        let last = self.clients[client].workers[worker].last.filter(|_| self.rng.one_in(2));
        let slot = last.map_or_else(|| self.rng.index(self.slots.len()), |(slot, _)| slot);
        let (kind, mut names) = (self.knobs.slots[slot].kind, self.slots[slot].names.clone());
        if self.rng.one_in(2) {
            names = vec![names.swap_remove(self.rng.index(names.len()))];
        }
        let spec = ClaimSpec {
            names,
            is_shared: kind == Kind::ReadWrite && !self.rng.one_in(3),
            limit: (kind == Kind::Semaphore).then_some(2),
            min_hold_ms: if kind == Kind::MinHold { MIN_HOLD_MS } else { 0 },
            ..ClaimSpec::default()
        };
        let token = (self.knobs.chooses && !self.rng.one_in(3))
            .then(|| last.map_or_else(|| self.clients[client].chance.fresh(), |(_, token)| token));
        token.into_iter().for_each(|token| self.history(slot, token).is_chosen = true);
        let params = LockParams {
            claim: spec.claim().expect("a lock that can exist"),
            ttl_ms: if self.rng.one_in(3) { SHORT_TTL_MS } else { self.knobs.slots[slot].ttl_ms },
            wait_ms: (self.knobs.scenario != Scenario::Queue).then_some(self.rng.pick(&[0, 0, 30, 1_000])),
            retries: None,
            token: token.map(|token| token.bytes()),
            is_token_new: false,
            explain: self.rng.one_in(4),
            auto_extend: self.rng.one_in(2),
            max_hold_ms: None,
            notice: self.rng.pick(&[LossNotice::Never, LossNotice::AtExpiry, LossNotice::AtOnce]),
            fence: kind == Kind::Fenced,
        };
        let asked = Asked::Lock {
            claim: params.claim.clone(),
            ttl_ms: params.ttl_ms,
            is_single_try: params.wait_ms == Some(0) && !params.explain,
            is_chosen: token.is_some(),
            extends_itself: params.auto_extend,
        };
        self.submit(client, Some((client, worker)), slot, asked, Call::Lock(params));
    }

    /// A client whose handle is open, for a call by token.
    fn any_client(&mut self, own: usize) -> usize {
        Some(self.rng.index(self.clients.len())).filter(|&other| self.clients[other].is_open()).unwrap_or(own)
    }

    fn use_lease(&mut self, thread: Thread, holder: usize) {
        let its = &self.holders[holder];
        let (slot, lease, key, token) = (its.slot, its.lease, its.claim.key().clone(), its.token.bytes());
        let (mut client, ttl_ms) = (thread.0, self.knobs.slots[slot].ttl_ms);
        let (asked, call) = match self.rng.below(4) {
            0 => (Asked::Extend(holder), Call::Extend { lease, ttl_ms }),
            1 => {
                client = self.any_client(client);
                self.history(slot, self.holders[holder].token).is_extended_by_other |= client != thread.0;
                (Asked::Extend(holder), Call::ExtendToken { key, token, ttl_ms })
            }
            2 => (Asked::Inspect, Call::Inspect { key }),
            _ => {
                let wait_ms = Some(self.rng.spread(1, 2 * self.knobs.pause_ns / NS_PER_MS));
                (Asked::WaitLost(holder), Call::WaitLost { lease, wait_ms })
            }
        };
        self.submit(client, Some(thread), slot, asked, call);
    }

    fn let_go(&mut self, thread @ (client, worker): Thread, holder: usize) {
        let its = &self.holders[holder];
        let (slot, lease, key, token) = (its.slot, its.lease, its.claim.key().clone(), its.token);
        self.clients[client].workers[worker].holder = None;
        self.clients[client].workers[worker].last = None;
        match self.rng.below(40) {
            0 if self.knobs.scenario != Scenario::Queue => {
                self.note_abandonment(holder);
                self.free_lease(holder);
                self.plan_act(thread);
            }
            // A waiter tries out of turn if its own client releases the lock.
            1..=5 if self.knobs.scenario != Scenario::Queue => {
                let releaser = self.any_client(client);
                self.note_release(holder, releaser);
                self.history(slot, token).is_chosen = true;
                if releaser != client {
                    self.free_lease(holder);
                }
                let call = Call::UnlockToken { key, token: token.bytes() };
                self.submit(releaser, Some(thread), slot, Asked::UnlockToken(holder), call);
            }
            choice => {
                self.note_release(holder, client);
                self.clients[client].workers[worker].last = Some((slot, token));
                // Some threads take their next lock without waiting for the release.
                let waits = choice % 3 != 0;
                self.submit(client, waits.then_some(thread), slot, Asked::Unlock(holder), Call::Unlock { lease });
                if !waits {
                    self.act(client, worker);
                }
            }
        }
    }

    /// The owner frees the lease.
    fn free_lease(&mut self, holder: usize) {
        let (now, its) = (self.clocks(), &mut self.holders[holder]);
        let (client, lease) = (its.client, its.lease);
        if !std::mem::replace(&mut its.is_freed, true) && !self.clients[client].has_ended {
            self.clients[client].router.forget_lease(|| now, lease);
            self.settle(client);
        }
    }

    fn plan_act(&mut self, (client, worker): Thread) {
        let at = self.now + self.rng.spread(self.knobs.pause_ns / 16, self.knobs.pause_ns);
        self.at(at, Event::Act(client, worker));
    }

    pub(super) fn completed(
        &mut self,
        client: usize,
        call: CallId,
        result: Result<Completion<RoutedLeaseId>, Failure>,
    ) {
        tell!(self, "c{client} ends {call:?}: {result:?}");
        let Some(at) = self.clients[client].pending.iter().position(|pending| pending.call == call) else {
            return self.fail("every operation ends once", format!("c{client} has no call {call:?} in progress"));
        };
        let pending = self.clients[client].pending.remove(at);
        match result {
            Ok(Completion::Locked { lease, token, fence, view, .. }) => {
                self.summary.locked += 1;
                let holder = self.note_lock(client, &pending, lease, &token, view);
                self.check_lock(holder, &pending, fence);
                let (_, worker) = pending.worker.expect("a thread waits for every lock");
                self.clients[client].workers[worker].holder = Some(holder);
                if self.knobs.holds_long && self.rng.one_in(4) {
                    self.note_end(client, &pending);
                    return self.at(self.now + LONG_HOLD_NS, Event::Act(client, worker));
                }
            }
            Ok(_) => self.summary.unlocked += u64::from(matches!(pending.asked, Asked::Unlock(_))),
            Err(failure) => {
                self.summary.failed += u64::from(matches!(pending.asked, Asked::Lock { .. }));
                self.check_failure(client, &pending, &failure);
            }
        }
        self.note_end(client, &pending);
        if let Asked::Unlock(holder) | Asked::UnlockToken(holder) = pending.asked {
            self.free_lease(holder);
        }
        pending.worker.into_iter().for_each(|thread| self.plan_act(thread));
    }

    /// Does what the engine does: ends the calls in progress, releases the leases, and waits while that is worthwhile.
    pub(super) fn close(&mut self, client: usize) {
        let now = self.clocks();
        if self.clients[client].close.is_none() {
            tell!(self, "c{client} closes its handle");
            self.clients[client].close = Some((Closing::with_timeout(now), self.now + CLOSE_TIMEOUT_NS));
            while let Some(first) = self.clients[client].pending.first().filter(|_| self.violation.is_none()) {
                self.cancel(client, first.number);
            }
            for holder in self.clients[client].workers.iter().filter_map(|worker| worker.holder).collect::<Vec<_>>() {
                let (slot, lease) = (self.holders[holder].slot, self.holders[holder].lease);
                self.note_release(holder, client);
                self.submit(client, None, slot, Asked::Unlock(holder), Call::Unlock { lease });
            }
        }
        let of = &mut self.clients[client];
        let (closing, until_ns) = of.close.as_mut().expect("it has begun");
        let goes_on = of.router.continue_close(now, closing) && self.now < *until_ns;
        self.settle(client);
        if goes_on {
            return self.at(self.now + CLOSE_POLL_NS, Event::Close(client));
        }
        tell!(self, "c{client} has closed: {:?}", self.clients[client].router.leftovers(now));
        (0..self.clients[client].links.len()).for_each(|link| self.give_up(client, link));
        self.clients[client].has_ended = true;
        for pending in std::mem::take(&mut self.clients[client].pending) {
            self.note_end(client, &pending);
        }
    }
}
