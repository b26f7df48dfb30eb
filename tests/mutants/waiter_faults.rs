//! Seeded faults in the rules that save waiters and refused callers their round trips. Each names the unit test that
//! must find it. The comparison of twins holds `queue.lua` to the rules of its twin.

use crate::seeding::{Fault, edit};
use crate::unit_faults::fault;

const INSPECT: &str = "src/core/machine/calls/inspect.rs";
const QUEUE: &str = "src/core/waiting/queue.rs";
const TWINS: &str = "src/redis/memory/twins.rs";

pub const WAITER_FAULTS: &[Fault] = &[
    fault(
        "ReadersAreWokenOneByOne",
        "Only the first of the readers at the front of a queue is told of its turn.",
        &[edit(TWINS, "is_reader(waiters[0])", "false")],
        "all_readers_before_the_next_writer_are_first",
    ),
    fault(
        "ReaderOvertakesWriter",
        "Every reader counts as first, even behind a writer.",
        &[edit(TWINS, "waiters[at - 1..=at].iter().any(|it| is_reader_with(data, it, b\"1\"))", "true")],
        "all_readers_before_the_next_writer_are_first",
    ),
    fault(
        "ReaderMarksEveryTicket",
        "A reader of several names counts as first early, and then blocks the queue of a free name.",
        &[edit(QUEUE, "lock.params.claim.names().nth(lock.tickets.len() + 1).is_none()", "true")],
        "only_the_ticket_for_the_last_name_of_a_reader_is_marked",
    ),
    fault(
        "HolderIsAskedForTwice",
        "A refusal asks for the holder although that query went with the attempt.",
        &[edit(INSPECT, "runtime.nodes.is_in_flight(node, Topic::Question(op), is_query)", "false")],
        "after_a_refusal_the_only_node_is_asked_for_the_holder_with_the_attempt",
    ),
    fault(
        "HolderIsAskedForEver",
        "After one refusal, every single attempt asks for the holder.",
        &[edit(INSPECT, "self.others.expects_refusal = false;", "")],
        "a_grant_ends_the_queries_that_go_with_an_attempt",
    ),
    fault(
        "NestedReaderQueues",
        "A nested reader whose attempt has failed waits behind the writer that waits for its outer lock.",
        &[edit("src/core/waiting/mod.rs", "lock.params.claim.is_nested()", "false")],
        "a_nested_reader_that_was_refused_tries_again_without_joining_a_queue",
    ),
];
