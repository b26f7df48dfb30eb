//! What a deal must leave in the places of a semaphore's queue.

use keyspace::Value;
use redlock::core::permit_set::PermitSet;
use redlock::core::request::{Reply, Request, TICKET_BYTES};

use crate::world::World;

const RESERVATION: &str = "a permit is dealt to one client at a time";
const SERVICE: &str = "the first client is dealt a free permit";
const NEWS: &str = "a client hears that it has become first";
const LIFE: &str = "a deal drops dead clients from the front";

/// A ticket in the queue, and the numbers in its place. A dead client has none, and a waiter of `queue.lua` has one.
#[derive(Debug)]
pub struct Place {
    ticket: Vec<u8>,
    numbers: Vec<u64>,
}

impl Place {
    fn is_of_line(&self) -> bool {
        self.numbers.len() >= 3
    }

    fn permits(&self) -> PermitSet {
        self.numbers.iter().skip(3).map(|permit| u8::try_from(*permit).expect("a permit")).collect()
    }
}

impl World {
    /// The queue that this request deals to. Empty for any other request.
    pub fn places_of_deal(&self, node: usize, request: &Request) -> Vec<Place> {
        let Request::Deal { claim, .. } = request else { return Vec::new() };
        let text = |key: &[u8]| match self.nodes[node].data.get(key).map(|entry| &entry.value) {
            Some(Value::Text(text)) => text.to_vec(),
            _ => Vec::new(),
        };
        let queue_key = [claim.key(), &b":redlock-queue"[..]].concat();
        let place = |ticket: &[u8]| {
            let value = text(&[&queue_key[..], b":", ticket].concat());
            let numbers = String::from_utf8_lossy(&value).split(' ').filter_map(|word| word.parse().ok()).collect();
            Place { ticket: ticket.to_vec(), numbers }
        };
        text(&queue_key).chunks(TICKET_BYTES).map(place).collect()
    }

    /// A server has executed a request. `before` is the queue as it was.
    pub fn check_deal(&mut self, node: usize, request: &Request, reply: &Reply, before: &[Place]) {
        let (Request::Deal { claim, ticket, .. }, Reply::Dealt(dealt)) = (request, reply) else { return };
        let after = self.places_of_deal(node, request);
        let Some(front) = after.first() else { return };
        let is_other = |place: &Place| place.ticket != **ticket;
        let listed = after.iter().fold(PermitSet::EMPTY, |listed, place| listed | place.permits());

        let has_moved = before.first().is_some_and(|old| old.ticket != front.ticket);
        let is_told = front.numbers.first() == Some(&1);
        let lacks_permit = front.is_of_line()
            && front.numbers[1] > 0
            && front.numbers[2] == u64::from(claim.limit())
            && front.permits().is_empty();
        // Faults can leave reservations in a part of the queue that a deal does not read.
        let is_dealt_twice = self.knobs.is_peaceful
            && after.iter().any(|place| is_other(place) && !(place.permits() & dealt.permits).is_empty());

        let broken = [
            (LIFE, front.numbers.is_empty()),
            (NEWS, is_other(front) && has_moved && !is_told),
            (SERVICE, lacks_permit && usize::from(dealt.free) > listed.len()),
            (RESERVATION, is_dealt_twice),
        ];
        if let Some((check, _)) = broken.into_iter().find(|(_, is_broken)| *is_broken) {
            self.fail(check, format!("n{node} answers {dealt:?}, and has {after:?}"));
        }
    }
}
