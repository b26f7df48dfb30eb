//! Seeded faults in the rules that the engine's threads and connections carry out. Each names the test in
//! `tests/engine/threads.rs` that must find it.

use crate::seeding::{Fault, edit};
use crate::unit_faults::fault;

const LOOP_WATCH: &str = "src/engine/threads/loop_watch.rs";
const PORT_CHECK: &str = "src/engine/connection/dialer/port_check.rs";

pub const ENGINE_FAULTS: &[Fault] = &[
    fault(
        "WithdrawnLeaseIsAccepted",
        "Work begins under a provisional lease that a close has given back.",
        &[edit(
            "src/engine/state/cell.rs",
            "self.custody.swap(CLOSED, Ordering::AcqRel) == PROVISIONAL",
            "self.custody.load(Ordering::Acquire) == PROVISIONAL",
        )],
        "a_provisional_lease_goes_either_to_its_caller_or_to_the_close",
    ),
    fault(
        "HangupWakesNobody",
        "The driver sleeps through the restart of a blocked loop's server.",
        &[edit(LOOP_WATCH, "fds[1..].iter().any(PollFd::is_readable)", "false")],
        "the_key_of_a_blocked_loop_is_restored_within_the_head_start",
    ),
    fault(
        "FixedTtlOfLoopIsUnwatched",
        "Nobody restores a blocked loop's lock unless it extends itself.",
        &[
            edit(
                "src/engine/threads/driver.rs",
                "self.extends_while_busy && machine.has_fixed_leases_of_loop(now)",
                "false",
            ),
            edit(LOOP_WATCH, "machine.has_fixed_leases_of_loop(now)", "{ let _ = machine; false }"),
        ],
        "the_key_of_a_blocked_loop_is_restored_within_the_head_start",
    ),
    fault(
        "RecoveryIsLeftToLoop",
        "The driver leaves an outage to a loop that has noticed it, and is blocked afterwards.",
        &[edit(LOOP_WATCH, "machine.is_recovering(now)", "{ let _ = machine; false }")],
        "the_key_of_a_blocked_loop_is_restored_within_the_head_start",
    ),
    fault(
        "NewLeaseIsNotReviewed",
        "A blocked loop never tracks its key, so a lock that was freed on purpose returns after a restart.",
        &[edit(LOOP_WATCH, "is_late(due) || is_blocked", "is_late(due)")],
        "a_lock_that_was_freed_under_a_blocked_loop_does_not_return_after_a_restart",
    ),
    fault(
        "RefusedLoginIsRepeatedSlowly",
        "A holder repeats a refused login only once a second, and misses the head start.",
        &[edit(
            PORT_CHECK,
            "is_refused || lacks_user || fault.is_of_closed_port()",
            "is_refused || fault.is_of_closed_port()",
        )],
        "a_holder_keeps_its_lock_if_its_user_is_created_late",
    ),
    fault(
        "RepeatedLoginHidesWrongPassword",
        "A wrong password looks like an outage between the regular connection attempts.",
        &[edit(PORT_CHECK, "!self.has_failed_for_good", "true")],
        "a_refused_login_stays_a_configuration_error_while_a_holder_repeats_it",
    ),
];
