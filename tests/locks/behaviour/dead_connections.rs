//! A call whose connection ends before the answer goes on over a new one, and reports only what it knows.

use std::thread;
use std::time::{Duration, Instant};

use super::event_loop::end_of;
use crate::locking::*;
use crate::test;
use redlock::core::claim::RESTING;
use redlock::core::report::Status;
use redlock::engine::{Error, Force, Lease, LockRequest, Redlock};
use support::{Cluster, IS_TIME_VIRTUAL, Proxy, wait_for};

const SOON: Duration = Duration::from_secs(20);

/// Time for a request or a reply to reach its proxy. In virtual time, this is less than the node timeout.
const UNDER_WAY: Duration = Duration::from_millis(if IS_TIME_VIRTUAL { 20 } else { 300 });

/// Servers, one client that reaches them through proxies, and another that is connected directly.
struct Setup {
    cluster: Cluster,
    proxies: Vec<Proxy>,
    handle: Redlock,
    other: Redlock,
}

impl Setup {
    fn start(count: usize) -> Setup {
        let cluster = Cluster::start(count);
        let proxies: Vec<_> = cluster.iter().map(|node| Proxy::to(node.port())).collect();
        let handle = connect_with(&proxies.iter().map(Proxy::url).collect::<Vec<_>>(), &options());
        let other = connect(&cluster);
        Setup { cluster, proxies, handle, other }
    }

    /// Runs a call whose first requests get lost, and are answered with a reset.
    fn losing_requests<T: Send>(&self, call: impl FnOnce() -> T + Send) -> T {
        self.interrupt(Proxy::drop_to_server, call, || {})
    }

    /// Runs a call while the proxies `lose` the data of one direction. After `meanwhile`, they reset the connections.
    fn interrupt<T: Send>(&self, lose: fn(&Proxy), call: impl FnOnce() -> T + Send, meanwhile: impl FnOnce()) -> T {
        assert!(wait_for(SOON, || up_count(&self.handle) == self.cluster.len()), "the client is not connected");
        thread::sleep(UNDER_WAY);
        self.proxies.iter().for_each(lose);

        thread::scope(|scope| {
            let caller = scope.spawn(call);
            thread::sleep(UNDER_WAY);
            meanwhile();
            for proxy in &self.proxies {
                proxy.release();
                proxy.reset_all();
            }
            caller.join().expect("no panic")
        })
    }

    fn holder_count(&self) -> usize {
        let holders = self.other.inspect(b"job").expect("answers").holders;
        holders.iter().filter(|holder| holder.is_quorum).count()
    }

    fn assert_extended(&self, wanted: &LockRequest) {
        let holders = self.other.inspect(b"job").expect("answers").holders;
        assert!(holders.iter().any(|holder| holder.is_quorum && holder.remaining_ms > Some(TTL_MS)), "{wanted:?}");
    }
}

fn job() -> LockRequest {
    request("job", 0)
}

fn lock_types() -> [LockRequest; 6] {
    [
        job(),
        LockRequest { fence: true, ..job() },
        LockRequest { shared: true, ..job() },
        LockRequest { limit: 3, ..job() },
        LockRequest { more_resources: vec![b"{job}:more".to_vec()], ..job() },
        LockRequest { token: Some(b"chosen".to_vec()), ..job() },
    ]
}

fn take(handle: &Redlock, wanted: &LockRequest) -> Lease {
    handle.lock(wanted).unwrap_or_else(|error| panic!("{wanted:?}: {error}"))
}

#[track_caller]
fn assert_unconfirmed(result: Result<(), Error>) {
    let error = result.expect_err("the client cannot know who deleted the key");
    assert!(error.status == Status::NoQuorum && error.message.contains("may have deleted the key"), "{error}");
}

#[test(without_moves)]
fn a_lease_of_every_type_is_extended_and_released() {
    for setup in [1, 3].map(Setup::start) {
        for wanted in lock_types() {
            let lease = take(&setup.handle, &wanted);
            setup.losing_requests(|| lease.extend(2 * TTL_MS)).expect("an extension");
            setup.assert_extended(&wanted);
            setup.losing_requests(|| lease.unlock()).expect("a release");
            assert_eq!(setup.holder_count(), 0, "{wanted:?}");
        }
    }
}

#[test(without_moves)]
fn a_lock_of_every_type_is_extended_and_released_by_its_token() {
    for setup in [1, 3].map(Setup::start) {
        let handle = &setup.handle;
        for owner in [&setup.other, handle] {
            for wanted in lock_types() {
                let lease = take(owner, &wanted);
                setup.losing_requests(|| handle.extend_token(b"job", lease.token(), 2 * TTL_MS)).expect("an extension");
                setup.assert_extended(&wanted);
                setup.losing_requests(|| handle.unlock_token(b"job", lease.token())).expect("a release");
                assert_eq!(setup.holder_count(), 0, "{wanted:?}");
                drop(lease);
                thread::sleep(UNDER_WAY);
            }
        }
    }
}

#[test(without_moves)]
fn a_lock_of_every_type_is_inspected_and_removed() {
    for setup in [1, 3].map(Setup::start) {
        for wanted in lock_types() {
            let _lease = take(&setup.other, &wanted);
            let seen = setup.losing_requests(|| setup.handle.inspect(b"job")).expect("an inspection");
            assert_eq!(seen.holders.len(), 1, "{wanted:?}");
            // A token that the caller has chosen could be the application's data.
            let how = Force { any_token: wanted.token.is_some(), ..Force::default() };
            let removed = setup.losing_requests(|| setup.handle.force_unlock_with(b"job", how));
            assert_eq!(removed.map(|tokens| tokens.len()), Ok(1), "{wanted:?}");
            assert_eq!(setup.holder_count(), 0, "{wanted:?}");
        }
    }
}

#[test(without_moves)]
fn a_release_whose_reply_is_lost_reports_no_loss_and_spares_the_successor() {
    type Release = fn(&Redlock, &Lease) -> Result<(), Error>;
    let releases: [Release; 2] =
        [|_, lease| lease.unlock(), |handle, lease| handle.unlock_token(b"job", lease.token())];
    for setup in [1, 3].map(Setup::start) {
        for release in releases {
            for wanted in lock_types() {
                let lease = take(&setup.handle, &wanted);
                let mut successor = None;
                let succeed = || successor = Some(take(&setup.other, &request("job", 20_000)));
                assert_unconfirmed(setup.interrupt(Proxy::drop_to_client, || release(&setup.handle, &lease), succeed));

                assert!(wait_for(SOON, || pending_releases(&setup.handle) == 0), "a release is pending");
                successor.expect("a successor").unlock().expect("the successor still has its lock");
            }
        }
    }
}

#[test(without_moves)]
fn no_call_succeeds_for_a_lock_that_a_rival_has_taken() {
    type Call = fn(&Redlock, &Lease) -> Result<(), Error>;
    let calls: [(Call, Status); 4] = [
        (|_, lease| lease.extend(TTL_MS), Status::Lost),
        (|handle, lease| handle.extend_token(b"job", lease.token(), TTL_MS), Status::Lost),
        (|_, lease| lease.unlock(), Status::NoQuorum),
        (|handle, lease| handle.unlock_token(b"job", lease.token()), Status::NoQuorum),
    ];
    for setup in [1, 3].map(Setup::start) {
        for (call, status) in calls {
            let lease = take(&setup.handle, &job());
            let take_over = || setup.cluster.iter().for_each(|node| _ = node.cli(&["SET", "job", "rival"]));
            let result = setup.interrupt(Proxy::drop_to_server, || call(&setup.handle, &lease), take_over);
            assert_eq!(result.expect_err("the lock is lost").status, status);

            thread::sleep(UNDER_WAY);
            for node in setup.cluster.iter() {
                assert_eq!(node.get("job").as_deref(), Some(&b"rival"[..]));
                node.cli(&["DEL", "job"]);
            }
        }
    }
}

#[test(without_moves)]
fn a_repeated_release_keeps_the_minimum_hold_time() {
    for lose in [Proxy::drop_to_server, Proxy::drop_to_client] {
        let setup = Setup::start(1);
        let lease = take(&setup.handle, &LockRequest { min_hold_ms: 30_000, ..job() });
        let result = setup.interrupt(lose, || lease.unlock(), || {});
        assert_ne!(result.err().map(|error| error.status), Some(Status::Lost));

        assert_eq!(setup.cluster[0].get("job").as_deref(), Some(RESTING));
        assert!((20_000..TTL_MS as i64 - 10_000).contains(&setup.cluster[0].pttl_ms("job")));
    }
}

#[test(without_moves)]
fn a_token_that_is_reused_during_a_repeated_release_keeps_its_new_lock() {
    for lose in [Proxy::drop_to_server, Proxy::drop_to_client] {
        let setup = Setup::start(1);
        let wanted = LockRequest { token: Some(b"chosen".to_vec()), wait_ms: 20_000, ..job() };
        let lease = take(&setup.handle, &wanted);
        let release_and_lock = || {
            lease.unlock_nowait().expect("an open handle");
            take(&setup.handle, &wanted)
        };
        let next = setup.interrupt(lose, release_and_lock, || {});

        assert!(wait_for(SOON, || pending_releases(&setup.handle) == 0), "a release is pending");
        next.unlock().expect("the second lock has its key");
    }
}

#[test(without_moves)]
fn a_repeated_release_ends_with_its_callers_limit_and_arrives_later() {
    let setup = Setup::start(1);
    let lease = take(&setup.handle, &job());
    let limit = 5 * UNDER_WAY;
    let release = || {
        let begun = Instant::now();
        (lease.unlock_within(limit.as_millis() as i64), begun.elapsed())
    };
    let (result, took) = setup.interrupt(Proxy::drop_to_server, release, || setup.cluster[0].stop());
    assert_eq!(result.expect_err("the server hangs").status, Status::Cancelled);
    assert!(took < limit + UNDER_WAY || !IS_TIME_VIRTUAL, "{took:?}");

    setup.cluster[0].cont();
    assert!(wait_for(SOON, || setup.cluster.holding("job") == 0), "the lock stays taken");
}

/// If the request went to the closed connection first, the missing key would prove nothing.
#[test(without_moves)]
fn a_loop_notices_a_closed_connection_before_its_release_and_so_reports_a_loss() {
    let setup = Setup::start(1);
    let lease = take(&setup.handle, &job());
    setup.cluster[0].cli(&["DEL", "job"]);
    setup.proxies[0].hang_up();
    thread::sleep(UNDER_WAY);

    lease.submit_unlock(1).expect("an open handle");
    assert_eq!(end_of(&setup.handle, 1).expect_err("the key is gone").status, Status::Lost);
}

#[test(without_moves)]
fn a_loop_that_is_busy_after_submitting_a_short_wait_gets_a_free_lock_on_a_new_connection() {
    let setup = Setup::start(1);
    setup.proxies[0].hang_up();
    thread::sleep(UNDER_WAY);

    setup.handle.submit_lock(&LockRequest { tag: 1, ..request("job", 500) }).expect("an open handle");
    thread::sleep(Duration::from_secs(1));
    end_of(&setup.handle, 1).expect("a free lock");
}
