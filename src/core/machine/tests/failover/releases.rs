//! The releases that a new master may lack.

use super::*;

#[test]
fn a_release_shares_the_wait_of_the_next_grant_or_gets_its_own() {
    let mut script = script_with_replica();
    script.lock_and_release("r");
    assert!(script.machine.has_unfinished_work());
    script.lock_and_release("r");
    script.pass_ms(19);
    assert!(script.asked[0].is_empty());
    script.pass_ms(1);
    assert_eq!(script.unanswered_kinds(), [RequestKind::Confirm]);
    script.reply(0, CONFIRMED);
    assert!(!script.machine.has_unfinished_work());
    assert_eq!(script.machine.next_deadline(), None);
}

#[test]
fn an_uncovered_release_needs_a_write_on_a_new_connection_and_is_repeated_on_a_new_master() {
    let mut script = script_with_replica();
    script.lock_and_release("r");
    script.pass_ms(20);
    script.reply(0, UNCONFIRMED);
    script.up(0, "process 0", 86_400, 0);
    assert!(script.asked[0].is_empty(), "the same master has it");

    script.pass_ms(1_000);
    let Request::Grant { claim, ttl_ms: 1, .. } = script.reply(0, Reply::Done) else { panic!("no write") };
    assert_eq!(&**claim.key(), b"r:redlock-queue:replicas-checked");
    script.reply(0, UNCONFIRMED);
    script.up(0, "promoted", 86_400, 0);
    assert_eq!(script.unanswered_kinds(), [RequestKind::Release]);
}

#[test]
fn nobody_works_for_an_uncovered_release_after_its_key_has_expired() {
    let mut script = script_with_replica();
    script.lock_and_release("r");
    script.down(0);
    script.run_for_ms(TTL_MS, |script| assert!(script.machine.has_unfinished_work()));
    script.run_for_ms(2_000, |_| {});
    assert!(!script.machine.has_unfinished_work());
    assert_eq!(script.machine.next_deadline(), None);
}

#[test]
fn a_new_master_gets_a_limited_number_of_covered_releases_in_batches() {
    let mut script = script_with_replica();
    for _ in 0..5_000 {
        script.lock_and_release("r");
    }
    script.down(0);
    script.up(0, "promoted", 86_400, 0);

    let mut repeated = 0;
    while !script.asked[0].is_empty() {
        assert!(script.asked[0].len() <= 256);
        script.reply(0, Reply::Not);
        repeated += 1;
    }
    assert_eq!(repeated, 4_096 + 1, "the latest covered ones, and the uncovered one");
}

#[test]
fn a_release_with_a_callers_token_is_never_repeated() {
    let mut script = script_with_replica();
    let lease = script.acquire_with_confirmation(LockParams { token: Some(b"mine"[..].into()), ..one_attempt(TTL_MS) });
    script.submit(Operation::Unlock { lease });
    script.submit(Operation::UnlockToken { key: b"other"[..].into(), token: b"theirs"[..].into() });
    script.reply(0, Reply::Done);
    script.reply(0, Reply::Done);
    assert!(!script.machine.has_unfinished_work());
    script.down(0);
    script.up(0, "promoted", 86_400, 0);
    assert!(script.asked[0].is_empty());
}

#[test]
fn a_close_waits_for_one_wait_and_for_the_search_after_a_shortfall() {
    for (answer, next_master) in [(CONFIRMED, None), (UNCONFIRMED, Some("process 0")), (UNCONFIRMED, Some("promoted"))]
    {
        let mut script = script_with_replica();
        script.lock_and_release("r");
        let mut closing = Closing::new(script.now);
        assert!(!script.poll_close_done(&mut closing));
        assert_eq!(script.reply(0, answer).kind(), RequestKind::Confirm);

        if let Some(run_id) = next_master {
            assert!(!script.poll_close_done(&mut closing));
            script.up(0, run_id, 86_400, 0);
        }
        if next_master == Some("promoted") {
            assert!(!script.poll_close_done(&mut closing));
            assert_eq!(script.reply(0, Reply::Done).kind(), RequestKind::Release);
        }

        assert!(script.poll_close_done(&mut closing) && script.asked[0].is_empty());
        assert_eq!(script.machine.locks_left(script.now), 0);
    }
}

#[test]
fn a_release_is_not_repeated_once_its_generated_token_is_used_again() {
    // The release is in flight, answered, or confirmed by the replica.
    for answers in 0..=2 {
        let mut script = script_with_replica();
        let lease = script.acquire_with_confirmation(one_attempt(TTL_MS));
        script.submit(Operation::Unlock { lease });
        let Some(Request::Release { token, .. }) = script.asked[0].front().cloned() else { panic!("no release") };
        for reply in [Reply::Done, CONFIRMED].into_iter().take(answers) {
            script.pass_ms(20);
            script.reply(0, reply);
        }

        let again = script.submit(Operation::Lock(LockParams { token: Some(token), ..one_attempt(TTL_MS) }));
        script.answer_all(&Reply::Done, &CONFIRMED);
        script.lease(again);

        script.down(0);
        script.up(0, "promoted", 86_400, 0);
        assert!(!script.unanswered_kinds().contains(&RequestKind::Release), "after {answers} answers");
    }
}

#[test]
fn a_nameless_server_gets_the_releases_a_second_time_only_when_it_has_replicas() {
    let mut script = script_with_replica();
    script.lock_and_release("r");
    script.down(0);
    script.up(0, "", 0, 0);
    assert_eq!(script.reply(0, Reply::Not).kind(), RequestKind::Release);

    for _ in 0..3 {
        script.pass_ms(1_000);
        script.answer_all(&read_only_reply(), &read_only_reply());
        script.up(0, "", 0, 0);
        assert!(script.asked[0].is_empty());
    }

    script.pass_ms(1_000);
    script.reply(0, Reply::Done);
    script.reply(0, CONFIRMED);
    assert_eq!(script.unanswered_kinds(), [RequestKind::Release]);
}

impl Scripted {
    fn lock_and_release_often(&mut self, name: &str, count: usize) {
        for _ in 0..count {
            self.lock_and_release(name);
        }
    }

    /// The number of releases of the lock that node 0 gets before the first request that restores a key.
    fn releases_before_renewal(&self, name: &str) -> usize {
        let is_renewal = |request: &Request| matches!(request, Request::Grant { how: GrantMode::Renew, .. });
        let is_release =
            |request: &&Request| matches!(request, Request::Release { claim, .. } if **claim.key() == *name.as_bytes());
        let renewal = self.asked[0].iter().position(is_renewal).expect("the key is restored");
        self.asked[0].range(..renewal).filter(is_release).count()
    }
}

/// Otherwise the key of an earlier lease, which the new master still has, would end the later lease.
#[test]
fn the_releases_of_a_held_lock_precede_its_restoration_also_from_behind_those_of_others() {
    let mut script = script_with_replica();
    script.lock_and_release_often("held", 3);
    script.lock_and_release_often("other", 1_000);
    script.acquire_with_confirmation(attempt_for_name("held"));

    // On the second connection, the releases are unanswered, and so pending like any other.
    for _ in 0..2 {
        script.down(0);
        script.up(0, "promoted", 86_400, 0);
        assert_eq!(script.releases_before_renewal("held"), 3);
        assert_eq!(script.releases_before_renewal("other"), 256);
    }
}

/// Otherwise other calls would time out behind them, or find a released lock busy.
#[test]
fn the_releases_of_a_held_lock_are_limited_and_displace_no_newer_one() {
    let mut script = script_with_replica();
    script.lock_and_release_often("held", 1_000);
    script.lock_and_release_often("other", 1);
    script.acquire_with_confirmation(attempt_for_name("held"));

    script.down(0);
    script.up(0, "promoted", 86_400, 0);
    assert_eq!(script.releases_before_renewal("other"), 1);
    assert_eq!(script.releases_before_renewal("held"), 255 + 64);
}

/// Keys are not restored on such a server, so the released key may be all that keeps the next holder's rivals out.
#[test]
fn without_min_replicas_a_master_that_hides_its_run_id_gets_no_release_after_a_crash() {
    let mut script = Scripted::new(Config::new(1));
    script.machine = script.machine.with_announcements(NodeSet::of(0));
    script.up(0, "", 0, 0);
    let op = script.lock(TTL_MS);
    script.reply(0, Reply::Done);
    let lease = script.lease(op);
    script.submit(Operation::Unlock { lease });
    script.reply(0, Reply::Done);

    script.down(0);
    script.up(0, "", 0, 0);
    assert_eq!(script.unanswered_kinds(), []);
}
