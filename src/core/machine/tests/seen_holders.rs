//! Which holders still count when the only server restarts. The answer is the same for a lock and for a semaphore.

use super::guard::server_info;
use super::scripted::{Scripted, one_attempt};
use crate::core::claim::{Claim, ClaimSpec};
use crate::core::config::Config;
use crate::core::event::MachineEvent;
use crate::core::invalidation::Invalidation;
use crate::core::operation::{LockParams, Operation};
use crate::core::permit_set::PermitSet;
use crate::core::request::{Dealt, GrantMode, Push, Remaining, Reply, Request, ServerInfo, Step};

const TTL_MS: u64 = 30_000;

/// A client of a server on which other clients hold all of `claim`, until `is_free`.
struct Client {
    script: Scripted,
    claim: Claim,
    is_free: bool,
    /// The permits whose keys the client has read with tracking.
    tracked: PermitSet,
}

fn for_each_lock_type(test: impl Fn(&mut Client)) {
    for limit in [None, Some(3), Some(128)] {
        let spec = ClaimSpec { names: vec![b"r"[..].into()], limit, ..ClaimSpec::default() };
        let claim = spec.claim().expect("a valid claim");
        let script = Scripted::new(Config { queue: false, ..Config::new(1) });
        let mut client = Client { script, claim, is_free: false, tracked: PermitSet::EMPTY };
        client.connect_to("a process", 86_400);
        test(&mut client);
    }
}

impl Client {
    fn connect_to(&mut self, run_id: &str, uptime_s: u64) {
        self.script.up_with(0, ServerInfo { can_track: true, uptime_s, ..server_info(run_id) });
    }

    fn ask(&mut self, wait_ms: u64) {
        let params = LockParams { claim: self.claim.clone(), wait_ms: Some(wait_ms), ..one_attempt(TTL_MS) };
        self.script.submit(Operation::Lock(params));
    }

    /// Answers the client for this long. Returns whether it was granted the lock.
    fn serve_for_ms(&mut self, period_ms: u64) -> bool {
        let Client { script, is_free, tracked, .. } = self;
        let mut is_granted = false;
        let mut is_tracking = false;
        let mut count = 0;
        script.run_for_ms(period_ms, |script| {
            while let Some(request) = script.asked[0].front() {
                if let (Request::Remaining { claim, .. }, true) = (request, is_tracking) {
                    *tracked = claim.permits();
                }
                is_tracking = *request == Request::Track;
                is_granted |= *is_free && matches!(request, Request::Grant { how: GrantMode::Lock, .. });
                let reply = if *is_free { answer_if_free(request) } else { answer_if_held(request) };
                script.reply(0, reply);
                count += 1;
                assert!(count < period_ms, "the client does not rest");
            }
        });
        is_granted
    }

    /// Sees the holders during a wait, which then ends in an outage that outlasts their keys.
    fn wait_into_long_outage(&mut self) {
        self.ask(5_000);
        self.serve_for_ms(1_000);
        self.script.down(0);
        self.script.run_for_ms(2 * TTL_MS, |_| {});
    }

    /// Reports a change of each key that the client has read with tracking.
    fn change_tracked_keys(&mut self) {
        for permit in self.tracked.iter() {
            let invalidation = Invalidation { push: Push::Key(b"r".to_vec()), permit: Some(permit) };
            self.script.handle(MachineEvent::Invalidated { node: 0, invalidation });
        }
    }

    /// Whether a call that is waiting when the client meets a restarted, empty server gets the lock soon.
    fn is_granted_after_restart(&mut self) -> bool {
        self.script.down(0);
        self.ask(5_000);
        self.is_granted_by_new_server()
    }

    /// The same for a client that has lost its connection, and whose call already waits.
    fn is_granted_by_new_server(&mut self) -> bool {
        self.connect_to("another process", 0);
        self.is_free = true;
        self.serve_for_ms(5_000)
    }
}

fn answer_if_held(request: &Request) -> Reply {
    match request {
        Request::Grant { claim, .. } if claim.limit() > 0 => Reply::Free(Box::default()),
        Request::Grant { .. } | Request::Turn { .. } => Reply::Not,
        Request::Deal { .. } => Reply::Dealt(Dealt { clients: 1, ..Dealt::default() }.into()),
        Request::Remaining { .. } => Reply::Remaining(Remaining::Ms(TTL_MS)),
        _ => Reply::Done,
    }
}

fn answer_if_free(request: &Request) -> Reply {
    match request {
        Request::Turn { .. } => Reply::Not,
        Request::Deal { step: Step::Leave, .. } => Reply::Dealt(Box::default()),
        Request::Deal { claim, .. } => Reply::Dealt(
            Dealt { permits: PermitSet::of(0), free: claim.limit(), maybe_free: claim.permits(), ..Dealt::default() }
                .into(),
        ),
        Request::Remaining { .. } => Reply::Remaining(Remaining::Absent),
        _ => Reply::Done,
    }
}

#[test]
fn holders_count_after_a_wait_has_given_up_until_they_release() {
    for have_released in [false, true] {
        for_each_lock_type(|client| {
            client.ask(1_000);
            client.serve_for_ms(2_000);
            if have_released {
                client.change_tracked_keys();
            }
            assert_eq!(client.is_granted_after_restart(), have_released, "{:?}", client.claim);
        });
    }
}

#[test]
fn holders_that_extend_during_a_second_wait_still_count() {
    for_each_lock_type(|client| {
        client.ask(1_000);
        client.serve_for_ms(2_000);
        client.ask(20_000);
        client.serve_for_ms(450);
        client.change_tracked_keys();
        client.serve_for_ms(20);
        client.script.down(0);
        assert!(!client.is_granted_by_new_server(), "{:?}", client.claim);
    });
}

#[test]
fn a_waiting_call_stops_avoiding_keys_that_change_on_the_new_server() {
    for_each_lock_type(|client| {
        client.ask(20_000);
        client.serve_for_ms(1_000);
        client.script.down(0);
        assert!(!client.is_granted_by_new_server(), "{:?}", client.claim);
        client.change_tracked_keys();
        assert!(client.serve_for_ms(5_000), "{:?}", client.claim);
    });
}

#[test]
fn holders_that_were_seen_long_ago_do_not_count_for_a_new_wait() {
    for_each_lock_type(|client| {
        client.ask(0);
        client.serve_for_ms(2 * TTL_MS);
        assert!(client.is_granted_after_restart(), "{:?}", client.claim);
    });
}

#[test]
fn holders_still_count_if_a_wait_has_ended_while_the_client_was_cut_off() {
    for_each_lock_type(|client| {
        client.wait_into_long_outage();

        client.connect_to("another process", 0);
        client.is_free = true;
        client.ask(5_000);
        assert!(!client.serve_for_ms(5_000), "{:?}", client.claim);
    });
}

#[test]
fn holders_do_not_count_if_the_client_has_been_back_since_it_was_cut_off() {
    for_each_lock_type(|client| {
        client.wait_into_long_outage();

        client.connect_to("a process", 86_500);
        client.serve_for_ms(1_000);
        assert!(client.is_granted_after_restart(), "{:?}", client.claim);
    });
}
