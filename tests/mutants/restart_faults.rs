//! Seeded faults in the rules for restarts and refused writes. Each names the unit test that must find it.

use crate::seeding::{Fault, edit};
use crate::unit_faults::fault;

const BY_TOKEN: &str = "src/core/machine/tokens/by_token.rs";
const FAILURE: &str = "src/core/machine/calls/failure.rs";
const KEY: &str = "src/core/waiting/key.rs";
const NODE: &str = "src/core/state/node.rs";
const NODES_REPLIES: &str = "src/core/nodes/replies.rs";
const OWN_TOKENS: &str = "src/core/restart_guard/own_tokens.rs";
const PERMITS: &str = "src/core/machine/calls/permits.rs";
const PROCESS: &str = "src/core/state/process.rs";
const PROGRAM_LOOP: &str = "src/core/machine/leases/program_loop.rs";
const QUEUE: &str = "src/core/waiting/queue.rs";
const RELEASE: &str = "src/core/machine/leases/release.rs";
const RENEW: &str = "src/core/machine/leases/renew.rs";
const RENEWALS: &str = "src/core/state/renewals.rs";
const REPLY: &str = "src/redis/reply.rs";
const SENDING: &str = "src/core/machine/leases/sending.rs";
const SINGLE_NODE: &str = "src/core/restart_guard/single_node.rs";
const TOKEN_RETRY: &str = "src/core/machine/tokens/token_retry.rs";
const WAIT: &str = "src/core/machine/calls/wait.rs";

pub const RESTART_FAULTS: &[Fault] = &[
    fault(
        "ClosedServerIsAsked",
        "An attempt asks a server that may be closed for the lock, and takes a holder's when it opens.",
        &[edit(SENDING, "to.filter(needs_probe)", "NodeSet::EMPTY")],
        "a_server_that_has_refused_the_first_write_is_probed_and_settles_once",
    ),
    fault(
        "OpeningBeginsNoHeadStart",
        "The head start counts from a server's start, although it has refused writes since.",
        &[edit(PROCESS, "self.may_be_closed(now)", "false")],
        "a_server_that_has_refused_the_first_write_is_probed_and_settles_once",
    ),
    fault(
        "EveryRefusalCloses",
        "Each refusal begins a head start, so a server that often refuses writes serves nobody.",
        &[edit(PROCESS, "self.closed_until_mono_ns = None;", "self.closed_until_mono_ns = Some(0);")],
        "a_server_that_has_refused_the_first_write_is_probed_and_settles_once",
    ),
    fault(
        "OldServerIsProbed",
        "A server that has run for days gets a head start after a refusal.",
        &[edit(PROCESS, "youngest_ms < OPENING_MAX_MS", "true")],
        "an_old_server_is_not_probed_and_neither_is_one_that_refused_long_ago",
    ),
    fault(
        "YoungServerCountsAsOpen",
        "A new client does not probe a server of a kind that starts closed.",
        &[edit(PROCESS, "closed_ms.saturating_sub(youngest_ms)", "0")],
        "a_server_of_a_kind_that_starts_closed_is_probed_while_it_is_young",
    ),
    fault(
        "MemberFromSnapshotNeverSettles",
        "A cluster's master that has loaded a snapshot is taken for a promoted replica.",
        &[edit(PROCESS, "info.uptime_s <= MEMBER_OPEN_MS / 1_000", "false")],
        "a_server_of_a_kind_that_starts_closed_is_probed_while_it_is_young",
    ),
    fault(
        "GrantedLeaseOnlyProbes",
        "A granted lease leaves out a server that may be closed.",
        &[edit(SENDING, "matches!(lease.stage(), Stage::Attempt(_))", "true")],
        "a_granted_lease_sets_its_key_on_a_server_that_may_still_be_closed",
    ),
    fault(
        "RefusedLoginIsNoClosedPort",
        "A server that has just got its users gives no head start.",
        &[edit(NODE, "lacked_user(fault)", "false")],
        "a_refused_login_counts_as_a_closed_port",
    ),
    fault(
        "RefusalsMakeHolderLate",
        "A holder gives up its lock while the server refuses everybody's writes.",
        &[edit(PROCESS, "asked.mono_ns <= self.restores_until_mono_ns", "false")],
        "a_holder_stays_on_time_while_the_server_refuses_its_writes",
    ),
    fault(
        "RefusalRevivesLateHolder",
        "A holder that was paused is on time again after a refusal, and misses a rival.",
        &[edit(PROCESS, "asked.mono_ns <= self.restores_until_mono_ns", "true")],
        "a_refusal_gives_a_late_holder_no_second_chance",
    ),
    fault(
        "RestoringProlongsHeadStart",
        "A holder stays on time while it restores keys, and misses a rival after the head start.",
        &[edit(
            NODES_REPLIES,
            "!matches!(reply, Reply::Done)",
            "self.nodes[from].process.settling.iter_mut().for_each(|it| it.record_closed_at(now.mono_ns)); false",
        )],
        "a_restoration_after_the_head_start_sets_no_key_although_earlier_ones_were_on_time",
    ),
    fault(
        "RestorationsWaitForBatch",
        "A holder of many locks restores one batch in each round trip, and comes too late.",
        &[edit(RENEWALS, "has_room || is_urgent", "has_room")],
        "restorations_wait_for_no_batch_once_the_server_has_opened",
    ),
    fault(
        "RestorationsPileUp",
        "All restorations are sent at once, so that the last are executed after the head start.",
        &[edit(RENEW, "runtime.nodes[node].connection.in_flight.len() < urgent_max", "true")],
        "restorations_wait_for_no_batch_once_the_server_has_opened",
    ),
    fault(
        "BacklogHidesRival",
        "A slow server gets as many restorations as a fast one, and executes them after a rival's attempt.",
        &[edit(RENEW, "timely_max", "usize::MAX").after(".min(")],
        "no_backlog_of_restorations_outlasts_the_head_start",
    ),
    fault(
        "BacklogHasNoReserve",
        "Restorations are executed after the head start if other holders slow the server down.",
        &[edit(RENEWALS, "2", "1").after("/ NS_PER_S /")],
        "no_backlog_of_restorations_outlasts_the_head_start",
    ),
    fault(
        "RoundTripLimitsBacklog",
        "A holder takes a distant server for a slow one, and loses locks that it could have restored.",
        &[edit(RENEWALS, "backlog as u64", "backlog.min(256) as u64")],
        "a_distant_holder_restores_thousands_of_locks_in_the_head_start",
    ),
    fault(
        "SmallBacklogReplacesBatch",
        "A distant holder restores less than a batch in each round trip.",
        &[edit(RENEW, "urgent_max > batch_max", "true")],
        "a_distant_holder_restores_a_whole_batch_in_each_round_trip",
    ),
    fault(
        "OneAnswerSetsRate",
        "One quick answer makes a holder send thousands of restorations.",
        &[edit(RENEWALS, "RATE_PERIOD_MIN_NS", "1").after("took_ns.max(")],
        "restorations_wait_for_no_batch_once_the_server_has_opened",
    ),
    fault(
        "ClosedServerIsFlooded",
        "A server that refuses writes gets thousands of restorations in each try.",
        &[edit(RENEW, "matches!(reply, Reply::Done)", "true")],
        "restorations_wait_for_no_batch_once_the_server_has_opened",
    ),
    fault(
        "RunningJobsAreRestoredLast",
        "Locks that extend themselves wait behind those that are left to expire.",
        &[edit(RENEW, "self.table[lease].auto.is_some()", "self.table[lease].auto.is_none()")],
        "a_lock_that_extends_itself_is_restored_first_also_after_a_refusal",
    ),
    fault(
        "RefusalCostsRunningJobsTheirLead",
        "After a refusal, locks that extend themselves are restored last.",
        &[edit(RENEW, "is_passing && may_be_closed(now, &runtime.nodes[node])", "false")],
        "a_lock_that_extends_itself_is_restored_first_also_after_a_refusal",
    ),
    fault(
        "AttemptOvertakesRestoration",
        "A waiting call takes the lock or permit of its own client's running job.",
        &[edit(SENDING, "self.renew_before_attempt(runtime, now, claim, to);", "")],
        "an_attempt_does_not_overtake_the_restoration_of_a_key_of_its_own_handle",
    ),
    fault(
        "FullDiskEndsQueues",
        "A server that cannot save for a moment keeps no queues for a minute.",
        &[edit(
            REPLY,
            "error_cause(words)",
            "if words.starts_with(b\"MISCONF\") { Cause::Other } else { error_cause(words) }",
        )],
        "a_server_that_is_full_or_cannot_save_refuses_a_queue_only_for_the_moment",
    ),
    fault(
        "RefusingNodeKeepsQueue",
        "No other node takes over the queue of one that refuses it.",
        &[edit(KEY, "!nodes[*node].has_refused_queues(now)", "true")],
        "a_node_that_fails_in_the_script_of_the_queue_keeps_none",
    ),
    fault(
        "WaiterNeverRejoins",
        "A waiter without a place starves behind a holder that passes the lock to itself.",
        &[edit(KEY, "was_reading && lock.tickets.is_empty()", "false")],
        "a_waiter_without_a_place_rejoins_the_queue_when_the_lock_changes_hands",
    ),
    fault(
        "LeaveIsRepeatedOften",
        "A full server is asked 20 times a second to remove each waiter.",
        &[edit(QUEUE, "age_ms.max(LEAVE_RETRY_MS)", "LEAVE_RETRY_MS")],
        "a_refused_request_to_leave_a_queue_is_repeated_less_and_less_often",
    ),
    fault(
        "FinishedJobLooksLikeOutage",
        "After a restart, a call that saw a minimum hold time reports an outage.",
        &[edit(FAILURE, "self.params.claim.min_hold_ms() > 0", "false")],
        "a_call_that_saw_a_minimum_hold_time_is_told_busy",
    ),
    fault(
        "DoomedAttemptLooksLikeJob",
        "A run is skipped because a call has seen an attempt whose vote did not count.",
        &[edit(FAILURE, "!config.guards_votes()", "true")],
        "a_call_that_saw_a_minimum_hold_time_is_told_busy",
    ),
    fault(
        "GuardedLockLooksBusy",
        "After a restart, any lock that the guard avoids is reported as busy.",
        &[edit(FAILURE, "self.params.claim.min_hold_ms() > 0", "true")],
        "a_call_that_saw_a_minimum_hold_time_is_told_busy",
    ),
    fault(
        "FixedTtlOfLoopIsUnwatched",
        "Nobody restores a lock with a fixed TTL while its event loop is blocked.",
        &[edit(PROGRAM_LOOP, "self.fixed_of_loop.add(&self.table, lease_id);", "")],
        "the_driver_is_needed_from_the_loss_of_a_quorum",
    ),
    fault(
        "OutageIsLeftToLoop",
        "The driver leaves reconnecting to an event loop that may block at any moment.",
        &[edit(RENEW, "connected.len() < runtime.quorum", "false")],
        "the_driver_is_needed_from_the_loss_of_a_quorum",
    ),
    fault(
        "RestoringIsLeftToLoop",
        "The driver leaves refused restorations to an event loop that may be blocked.",
        &[edit(RENEW, "is_restoring(&runtime.nodes[node].connection)", "false")],
        "the_driver_is_needed_from_the_loss_of_a_quorum",
    ),
    fault(
        "DetachedTokenIsGuarded",
        "A rolling restart fails the first extension by token of a lock that this client took.",
        &[edit(
            RELEASE,
            "runtime.restart_guard.record_own_token(now, &lease.claim, &lease.token, lease.valid_until_ns());",
            "",
        )],
        "restarted_nodes_count_for_a_detached_lock_only_until_its_deadline",
    ),
    fault(
        "ExpiredTokenIsTrusted",
        "Restarted nodes count for a token whose lock may have had another holder.",
        &[edit(
            OWN_TOKENS,
            "self.own_tokens.valid_until_ns(claim, token)",
            "self.own_tokens.valid_until_ns(claim, token).saturating_mul(1_000)",
        )],
        "restarted_nodes_count_for_a_detached_lock_only_until_its_deadline",
    ),
    fault(
        "ExtendedTokenIsGuarded",
        "A rolling restart fails an extension by token once the lock's first TTL is over.",
        &[edit(BY_TOKEN, "self.record_extended_token(cx.now, op, ttl_ms);", "")],
        "each_extension_by_token_lets_restarted_nodes_count_for_the_next",
    ),
    fault(
        "TokenOfLeaseIsGuarded",
        "A rolling restart fails an extension by the token of a held lease.",
        &[edit(BY_TOKEN, "lease.map_or(0, Lease::valid_until_ns)", "0")],
        "restarted_nodes_count_for_the_token_of_a_held_lease_and_for_no_other",
    ),
    fault(
        "ReleasedTokenIsTrusted",
        "A key that returns from a snapshot can be extended although its lock was released.",
        &[edit(BY_TOKEN, "self.runtime.restart_guard.forget_own_token(claim, token);", "")],
        "restarted_nodes_do_not_count_for_a_token_that_was_released",
    ),
    fault(
        "LateExtensionRevivesToken",
        "An extension that ends after a release makes restarted nodes count for its token.",
        &[edit(BY_TOKEN, "call.not_again != nodes.all_nodes()", "true")],
        "restarted_nodes_do_not_count_for_a_token_that_was_released",
    ),
    fault(
        "LostTokenIsTrusted",
        "Restarted nodes count for a token that has been found to have lost its lock.",
        &[edit(TOKEN_RETRY, "self.runtime.restart_guard.forget_own_token(&call.claim, &call.token);", "")],
        "restarted_nodes_do_not_count_for_a_token_that_has_lost_its_lock",
    ),
    fault(
        "TokenIgnoresOldMaster",
        "An extension by token counts on a new master while the old one may grant the lock.",
        &[edit(OWN_TOKENS, "old_master_time_left_ns(now, nodes, node)", "0_u64")],
        "new_masters_do_not_count_for_a_token_whose_lock_the_old_ones_may_grant_again",
    ),
    fault(
        "SeenPermitsAreNotTracked",
        "After a restart, a client avoids permits that were released after it gave up.",
        &[edit(PERMITS, "track_permits(runtime, leases, cx.now, claim);", "")],
        "holders_count_after_a_wait_has_given_up_until_they_release",
    ),
    fault(
        "ExtensionHidesPermitHolder",
        "A waiting call forgets a holder that extends its permit, and takes that permit after a restart.",
        &[edit(SINGLE_NODE, "self.sightings.contains(key) && has_calls_in_line(key, lines)", "false")],
        "holders_that_extend_during_a_second_wait_still_count",
    ),
    fault(
        "ChangedPermitStaysAvoided",
        "A waiting call avoids a permit that its holder has restored and released.",
        &[edit(SINGLE_NODE, "self.sightings.missing_permits(key)", "PermitSet::EMPTY")],
        "a_waiting_call_stops_avoiding_keys_that_change_on_the_new_server",
    ),
    fault(
        "NewWaitRevivesOldHolders",
        "After a restart, a new wait avoids a lock whose holder was seen long ago.",
        &[edit(SINGLE_NODE, "self.sightings.on_first_wait(now, key);", "")],
        "holders_that_were_seen_long_ago_do_not_count_for_a_new_wait",
    ),
    fault(
        "CutOffWaitForgetsHolders",
        "A client whose wait has ended in an outage takes the lock of a holder that it saw.",
        &[edit(SINGLE_NODE, "self.sightings.on_end_of_wait(now, key, nodes[0].is_up());", "")],
        "holders_still_count_if_a_wait_has_ended_while_the_client_was_cut_off",
    ),
    fault(
        "OldOutageCountsForEver",
        "A wait that ended in an outage makes a free lock busy after a restart, however much later that is.",
        &[edit(
            "src/core/restart_guard/sightings.rs",
            "alive_mono_ns <= seen.lasts_until_mono_ns()",
            "alive_mono_ns < u64::MAX",
        )],
        "holders_do_not_count_if_the_client_has_been_back_since_it_was_cut_off",
    ),
    fault(
        "RefusedFirstWaiterStaysOut",
        "The first waiter joins the next node's queue only after those that were behind it.",
        &[edit(QUEUE, "self.can_watch(lock)", "false").after("Phase::Watching if ")],
        "the_first_waiter_moves_to_the_next_node_as_soon_as_its_place_is_refused",
    ),
    fault(
        "RefusingNodeCostsPlaces",
        "A waiter gives up its place every second, to try a node that still refuses writes.",
        &[edit(QUEUE, "self.nodes[node].has_ever_refused_queues()", "false")],
        "a_waiter_returns_to_a_node_that_has_refused_only_when_others_wait_there",
    ),
    fault(
        "QueuesStaySplitAfterRefusal",
        "A waiter stays on the next node, although the others queue on the first one again.",
        &[edit(QUEUE, "self.ask_node_for_waiters(node, &place.key);", "let _ = node;")],
        "a_waiter_returns_to_a_node_that_has_refused_only_when_others_wait_there",
    ),
    fault(
        "RefusalCostsEarlierPlaces",
        "A multi-lock leaves all its queues when one of them refuses it.",
        &[edit(QUEUE, "self.rejoin_queues(lock, at)", "self.rejoin_queues(lock, 0)").after("_ => ")],
        "a_multi_lock_keeps_its_earlier_place_when_a_later_queue_moves",
    ),
    fault(
        "MoveCostsEarlierPlaces",
        "A multi-lock leaves all its queues when the last one moves to another node.",
        &[edit("src/core/waiting/mod.rs", "lock.tickets.len() > 1", "false")],
        "a_multi_lock_keeps_its_earlier_place_when_a_later_queue_moves",
    ),
    fault(
        "LateReplyDiscardsReleases",
        "A close without waiting ends a connection on which a reply is due, so the server drops most releases.",
        &[edit("src/core/machine/shutdown/closing.rs", "releases > RELEASES_PER_READ", "releases == usize::MAX")],
        "a_connection_outlasts_the_close_only_for_many_releases_behind_an_earlier_request",
    ),
    fault(
        "RefusedReadShowsHolder",
        "A call behind another one is told that the lock is busy while the server is loading.",
        &[edit("src/core/state/key_state.rs", "self.unheard.insert(node)", "()")],
        "a_call_behind_a_waiter_that_cannot_read_the_key_is_not_told_busy",
    ),
    fault(
        "ReconnectionShowsHolder",
        "A waiter believes that it has just seen the holder when it has only reconnected.",
        &[edit(WAIT, "lock.key.unheard.insert(node);", "")],
        "a_call_behind_a_waiter_that_cannot_read_the_key_is_not_told_busy",
    ),
    fault(
        "RefusedPlaceHidesHolder",
        "Calls behind a waiter report an outage on a full server, although the waiter could read the holder's key.",
        &[edit(QUEUE, "lock.key.armed.remove(from);", "")],
        "a_call_behind_a_waiter_that_loses_its_place_but_can_read_the_key_is_told_busy",
    ),
    fault(
        "PlaceShowsNothingAfterReconnection",
        "A waiter behind others takes nodes that it has no reason to ask for silent ones.",
        &[edit(QUEUE, "lock.key.unheard = NodeSet::EMPTY;", "")],
        "a_place_behind_others_shows_a_busy_lock_after_the_other_nodes_have_reconnected",
    ),
    fault(
        "LostPlaceEndsWatch",
        "A first waiter whose renewal ends with its connection makes attempts, which a closed server refuses.",
        &[edit(QUEUE, "self.can_watch(lock)", "true").after("Phase::Watching if ")],
        "a_first_waiter_whose_renewal_is_lost_with_its_connection_goes_on_watching",
    ),
];
