//! Adds a master's address to messages. To a caller, the whole cluster is node 1, and its URL may name another master.

use crate::core::report::{Failure, Outcome};
use crate::core::request::truncate_fault_text;

/// Prefixes an error text with the master's address, unless the text already contains that address.
pub(super) fn add_address_to_text(text: &mut Box<str>, address: &str) {
    let is_named = text
        .match_indices(address)
        .any(|(at, _)| !text[at + address.len()..].starts_with(|next: char| next.is_ascii_digit()));
    if !address.is_empty() && !is_named {
        *text = truncate_fault_text(format!("master {address}: {text}"));
    }
}

pub(super) fn add_address_to_failure(failure: &mut Failure, address: &str) {
    for report in &mut failure.nodes {
        match &mut report.outcome {
            Outcome::Failed(fault) => add_address_to_text(&mut fault.text, address),
            Outcome::Guarded(why) => add_address_to_text(why, address),
            Outcome::Done | Outcome::Held(_) | Outcome::NotMine | Outcome::NotAwaited => {}
        }
    }
}
