//! The twin of `deal.lua`, which explains the rules.

use super::keys::Keys;
use super::wire::Response::{self, List, Number};
use super::wire::{Words, parse_number};

/// The longest time for which the first client goes without a deal.
const FIRST_AGAIN_MS: i64 = 200;

/// The same while waiters of `queue.lua` stand behind it, and how many places it reads to find one.
const BEFORE_FOREIGN_AGAIN_MS: i64 = 10;
const SEARCHED_PLACES: usize = 8;

/// A client's place in the queue.
#[derive(Clone, Default)]
struct Place<'a> {
    ticket: &'a [u8],
    /// The stored place says that there is news.
    knows: bool,
    has_news: bool,
    want: i64,
    limit: i64,
    permits: Vec<i64>,
    /// It belongs to a waiter of `queue.lua`.
    is_foreign: bool,
}

impl<'a> Place<'a> {
    fn parse(ticket: &'a [u8], value: &[u8], is_at_front: bool, limit: i64) -> Place<'a> {
        let numbers: Vec<i64> = value.split(|byte| *byte == b' ').map(parse_number).collect();
        let place = Place { ticket, knows: numbers[0] != 0, ..Place::default() };
        match numbers[..] {
            [_, want, limit, ref permits @ ..] => Place { want, limit, permits: permits.to_vec(), ..place },
            _ => {
                let has_news = is_at_front && !place.knows;
                Place { has_news, want: is_at_front.into(), limit, is_foreign: true, ..place }
            }
        }
    }

    fn value(&self, has_news: bool) -> Vec<u8> {
        let numbers = [has_news.into(), self.want, self.limit].into_iter().chain(self.permits.iter().copied());
        let words = numbers.take(if self.is_foreign { 1 } else { usize::MAX }).map(|number| number.to_string());
        words.collect::<Vec<_>>().join(" ").into_bytes()
    }
}

pub(super) fn run_deal(data: &mut Keys, keys: Words, args: Words) -> Response {
    let (ticket, life_ms, step, rests) = (args[0], parse_number(args[1]), args[3], args[4] == b"1");
    let before = data.get(keys[0]).unwrap_or_default().to_vec();
    let mut queue: Vec<&[u8]> = before.chunks(ticket.len()).collect();
    let was_in = queue.contains(&ticket);
    queue.retain(|waiter| *waiter != ticket || step == b"stay");
    if step != b"leave" && !queue.contains(&ticket) {
        queue.push(ticket);
    } else if before.is_empty() {
        return List(vec![Number(0), Number(0), Number(0), Number(0), List(Vec::new())]);
    }

    let left_ms: Vec<i64> = keys[2..].iter().map(|key| data.left_ms(key)).collect();
    let mut free: Vec<i64> = (0..).zip(&left_ms).filter(|(_, left)| **left == -2).map(|(permit, _)| permit).collect();
    let mut own = Place { ticket, want: parse_number(args[2]), limit: left_ms.len() as i64, ..Place::default() };
    let mut front = read_front(data, keys[0], &mut queue, &own, free.len());
    let first = front.iter().position(|place| !place.is_foreign);
    free.retain(|_| first.is_some());
    let is_reserved = |permit: &i64| front.iter().any(|place| place.permits.contains(permit));
    let reserved = (0..own.limit).filter(|permit| !free.is_empty() && is_reserved(permit));
    let maybe_free = reserved.chain(free.iter().copied().filter(|permit| !is_reserved(permit))).map(Number).collect();
    let left_over = deal_in_rounds(&mut front, &free, own.limit);

    let (mut again_ms, mut expiry_ms) = (0, 0);
    if let Some(at) = first {
        let holds_up_foreign = front[0].ticket == ticket && front.iter().any(|place| place.is_foreign);
        let longest_ms = if holds_up_foreign { BEFORE_FOREIGN_AGAIN_MS } else { FIRST_AGAIN_MS };
        let first = &mut front[at];
        let is_watched = first.permits.is_empty() && (first.ticket == ticket || rests);
        let shortest_ms = left_ms.iter().copied().filter(|left| is_watched && *left >= 0).min();
        let soonest_ms = shortest_ms.map_or(longest_ms, |left| longest_ms.min(left + 1));
        if first.ticket == ticket {
            (again_ms, expiry_ms) = (soonest_ms, shortest_ms.unwrap_or(0));
        }

        let has_moved = before.chunks(ticket.len()).nth(at) != Some(first.ticket);
        let has_rival = !was_in && step != b"leave" && first.want > 1;
        first.has_news |= !first.knows && (has_moved || has_rival || soonest_ms < FIRST_AGAIN_MS);
    }
    for place in front {
        if place.ticket == ticket {
            own = place;
        } else if place.has_news {
            let key = place_key(keys[0], place.ticket);
            data.set(&key, &place.value(true), data.left_ms(&key));
        }
    }

    if step != b"leave" {
        data.set(keys[1], &own.value(false), life_ms);
    } else if was_in {
        data.delete(keys[1]);
    }
    if was_in || queue.concat() != before {
        data.set(keys[0], &queue.concat(), if queue.is_empty() { 0 } else { life_ms });
    }
    let has_room = left_over > 0 && left_over + own.permits.len() == free.len();
    let clients = if has_room { 0 } else { queue.len() as i64 };
    let numbers = [clients, free.len() as i64, again_ms, expiry_ms].into_iter().map(Number);
    List(numbers.chain([List(maybe_free)]).chain(own.permits.into_iter().map(Number)).collect())
}

/// Reads places until more clients lack a permit than are free, and drops the dead ones from the queue.
fn read_front<'a>(data: &Keys, key: &[u8], queue: &mut Vec<&'a [u8]>, own: &Place<'a>, free: usize) -> Vec<Place<'a>> {
    let is_enough = |front: &[Place]| {
        let needy = front.iter().filter(|place| place.want > 0 && place.limit >= own.limit && place.permits.is_empty());
        let waits_at_front = free == 0 && front.first().is_some_and(|place| place.ticket == own.ticket);
        let looks_further = waits_at_front && front.len() < SEARCHED_PLACES;
        front.iter().any(|place| !place.is_foreign) && needy.count() > free && !looks_further
    };

    let mut front = Vec::new();
    while let Some(&ticket) = queue.get(front.len()).filter(|_| !is_enough(&front)) {
        match data.get(&place_key(key, ticket)) {
            _ if ticket == own.ticket => front.push(own.clone()),
            Some(value) => front.push(Place::parse(ticket, value, front.is_empty(), own.limit)),
            None => drop(queue.remove(front.len())),
        }
    }
    front
}

/// Deals the free permits that no place lists. Returns how many are left over.
fn deal_in_rounds(front: &mut [Place], free: &[i64], rounds: i64) -> usize {
    let is_spare = |permit: &i64| front.iter().all(|place| !place.permits.contains(permit));
    let mut spare = Vec::from_iter(free.iter().copied().filter(is_spare)).into_iter().peekable();
    for round in 1..=rounds {
        for place in front.iter_mut().filter(|place| (place.permits.len() as i64) < round.min(place.want)) {
            if let Some(permit) = spare.next_if(|permit| *permit < place.limit) {
                place.permits.push(permit);
                place.has_news |= !place.is_foreign;
            }
        }
    }
    spare.count()
}

fn place_key(queue_key: &[u8], ticket: &[u8]) -> Vec<u8> {
    [queue_key, b":", ticket].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Asks for one permit of a semaphore with this limit.
    fn deal(data: &mut Keys, ticket: &[u8], limit: usize) -> Response {
        let place = place_key(b"queue", ticket);
        let keys: [&[u8]; 5] = [b"queue", &place, b"0", b"1", b"2"];
        run_deal(data, &keys[..2 + limit], &[ticket, b"2000", b"1", b"stay", b"0"])
    }

    #[test]
    fn clients_with_a_smaller_limit_do_not_hide_one_that_can_use_the_free_permit() {
        let mut data = Keys::default();
        data.set(b"0", b"held", 1_000);
        data.set(b"1", b"held", 1_000);
        deal(&mut data, b"a", 2);
        deal(&mut data, b"b", 2);

        let List(numbers) = deal(&mut data, b"c", 3) else { panic!("a deal returns a list") };
        assert!(matches!(numbers[5..], [Number(2)]));
    }

    #[test]
    fn a_client_asks_again_soon_while_it_holds_up_a_waiter_that_releases_without_a_deal() {
        let mut data = Keys::default();
        data.set(b"0", b"held", 1_000);
        data.set(b"queue", b"abc", 2_000);
        data.set(b"queue:b", b"0 1 1", 2_000);
        for (last_place, expected_ms) in [(&b"0 1 1"[..], FIRST_AGAIN_MS), (b"0", BEFORE_FOREIGN_AGAIN_MS)] {
            data.set(b"queue:c", last_place, 2_000);
            let List(numbers) = deal(&mut data, b"a", 1) else { panic!("a deal returns a list") };
            assert!(matches!(numbers[2..4], [Number(again_ms), Number(1_000)] if again_ms == expected_ms));
        }
    }
}
