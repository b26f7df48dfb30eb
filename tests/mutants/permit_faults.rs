//! Seeded faults that show only in a semaphore with many permits. Like those of `unit_faults.rs`, each names the test
//! that must find it.

use crate::seeding::{Fault, edit};
use crate::unit_faults::fault;

const CLAIM: &str = "src/core/claim.rs";
const CLAIM_REQUESTS: &str = "src/redis/claim.rs";
const FORCED_UNLOCK: &str = "src/core/state/forced_unlock/mod.rs";
const INSPECT: &str = "src/core/machine/calls/inspect.rs";
const PACK: &str = "src/redis/pack.rs";
const PERMITS: &str = "src/core/machine/calls/permits.rs";
const SINGLE_NODE: &str = "src/core/restart_guard/single_node.rs";

pub const PERMIT_FAULTS: &[Fault] = &[
    fault(
        "LongNameHasAllPermits",
        "A request repeats a name of 64 KiB for 128 permits.",
        &[edit(CLAIM, "SHORT_NAME_BYTES_MAX", "NAMES_BYTES_MAX").after("length if length <=")],
        "no_request_is_longer_than_with_64_permits_and_the_longest_name",
    ),
    fault(
        "LongNameGetsHiddenPermits",
        "A semaphore with a long name gets permits that no inspection reads.",
        &[edit(CLAIM, "limit > highest_limit(&key)", "false")],
        "a_semaphore_with_a_long_name_has_fewer_permits",
    ),
    fault(
        "WordsCountedWithTwoDigits",
        "A command of a hundred words or more announces too few, and the server takes the rest for other commands.",
        &[edit(PACK, "Digits::of(count as u64)", "Digits::of(count as u64 % 100)")],
        "commands_come_out_as_the_redis_crate_writes_them",
    ),
    fault(
        "RefusalExaminesAllPermits",
        "Each refusal of a small semaphore reads up to 126 further permits.",
        &[edit(INSPECT, "limit + FURTHER_PERMITS_MAX", "u16::MAX")],
        "a_refused_call_examines_at_most_64_permits_beyond_its_limit",
    ),
    fault(
        "ForcedUnlockExaminesFewPermits",
        "Without a list of holders, a forced unlock takes a semaphore for free although a high permit is held.",
        &[edit(FORCED_UNLOCK, "1..highest_limit(&key)", "1..65")],
        "a_forced_unlock_that_gets_no_list_of_holders_examines_all_permits",
    ),
    fault(
        "HighPermitsKeepResting",
        "A forced unlock ends the minimum hold times of only 64 permits.",
        &[edit(FORCED_UNLOCK, "highest_limit(&self.key)", "64")],
        "a_forced_unlock_ends_the_minimum_hold_times_of_all_permits",
    ),
    fault(
        "ReleaseByTokenDealsFewPermits",
        "No waiter hears that a high permit was released by its token.",
        &[edit(PERMITS, "highest_limit(claim.key())", "64")],
        "a_release_by_token_deals_all_permits_that_the_name_can_have",
    ),
    fault(
        "HighPermitsShareKeys",
        "Permits 1 and 101 have the same key.",
        &[edit(CLAIM_REQUESTS, "Digits::of(permit.into())", "Digits::of((permit % 100).into())")],
        "a_permit_has_the_same_key_in_every_version",
    ),
    fault(
        "DealHidesHighHolders",
        "After a restart, a waiter takes a high permit that its deal found taken.",
        &[
            edit(SINGLE_NODE, "params.claim.permits() & !dealt.maybe_free", "PermitSet::below(64) & !dealt.maybe_free"),
            edit(SINGLE_NODE, "claim.permits() & !**free", "PermitSet::below(64) & !**free"),
        ],
        "after_a_restart_a_waiter_avoids_each_of_128_permits_that_it_saw_taken",
    ),
    fault(
        "RefusalHidesHighHolders",
        "After a restart, a client takes a high permit that its refused attempt found taken.",
        &[edit(SINGLE_NODE, "claim.permits() & !**free", "PermitSet::below(64) & !**free")],
        "after_a_restart_the_refusal_of_a_single_attempt_protects_all_128_holders",
    ),
    fault(
        "ChangeOfHighPermitFreesLowOne",
        "After a restart, the restoration of a high permit ends the avoidance of a low one.",
        &[edit(SINGLE_NODE, "obsolete & PermitSet::of(permit)", "obsolete & PermitSet::of(permit % 64)")],
        "after_a_restart_a_change_of_any_of_128_permits_ends_only_its_own_avoidance",
    ),
];
