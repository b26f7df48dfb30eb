//! The errors about hash slots: MOVED, ASK, TRYAGAIN and CLUSTERDOWN.

use super::{ServerAddress, parse_address, parse_slot};
use crate::core::request::{Cause, FAULT_TEXT_MAX, Fault, FaultKind};
use crate::core::router::SlotNotServed;
use crate::redis::{error, reasons};

/// Parses the address in `MOVED 3999 127.0.0.1:6381`, or in `ASK …`, if the error has the `wanted` code.
pub(crate) fn parse_target(wanted: &[u8], words: &[u8]) -> Option<ServerAddress> {
    let mut words = str::from_utf8(words).ok()?.split(' ');
    let code = words.next()?;
    let _slot = words.next()?;
    let address = words.next()?;
    if code.as_bytes() == wanted { parse_address(address) } else { None }
}

/// Recognises `-MOVED 3999 127.0.0.1:6381` and `-CLUSTERDOWN Hash slot not served`.
pub(crate) fn parse(frame: &[u8]) -> Option<SlotNotServed> {
    let words = error::message(frame)?;
    let moved = if words.starts_with(b"CLUSTERDOWN Hash slot not served") {
        None
    } else {
        let slot = parse_slot(str::from_utf8(words).ok()?.split(' ').nth(1)?)?;
        Some((slot, parse_target(b"MOVED", words)?))
    };
    Some(SlotNotServed {
        moved,
        text: error::escape(words, FAULT_TEXT_MAX / 2).into(),
        causes: reasons::causes_of(words),
    })
}

/// Marks the fault of an error `frame` that was caused by the migration of one hash slot. Such a fault is temporary, and
/// says nothing about the master's other slots.
pub(crate) fn mark_if_migrating(frame: &[u8], fault: &mut Fault) {
    if error::message(frame).is_some_and(error::is_slot_migrating) {
        fault.kind = FaultKind::Refused;
        fault.cause = Cause::Moved;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redirection_names_a_server() {
        let at = |host: &str| Some(ServerAddress { host: host.to_owned(), name: None, port: 6381 });
        for (words, expected) in [
            ("MOVED 3999 127.0.0.1:6381", at("127.0.0.1")),
            ("MOVED 3999 ::1:6381", at("::1")),
            ("MOVED 3999 a-b.example.com:6381", at("a-b.example.com")),
            ("MOVED 3999 :6381", at("")),
            ("MOVED 3999 ?:6381", at("")),
            ("MOVED 3999 h:0", None),
            ("MOVED 3999 h:x", None),
            ("MOVED 3999 a/b:1", None),
            ("MOVED 3999", None),
            ("ASK 3999 127.0.0.1:6381", None),
        ] {
            assert_eq!(parse_target(b"MOVED", words.as_bytes()), expected, "{words}");
        }
    }

    #[test]
    fn only_answers_about_a_missing_slot_are_redirects() {
        let to = |frame: &[u8]| parse(frame).map(|it| it.moved.map(|(slot, address)| (slot, address.port)));
        assert_eq!(to(b"-MOVED 3999 127.0.0.1:6381\r\n"), Some(Some((3999, 6381))));
        assert_eq!(to(b"-CLUSTERDOWN Hash slot not served\r\n"), Some(None));
        for other in ["-CLUSTERDOWN The cluster is down\r\n", "-ASK 1 h:1\r\n", "-MOVED 16384 h:1\r\n", "+OK\r\n"] {
            assert_eq!(to(other.as_bytes()), None, "{other}");
        }
    }

    #[test]
    fn a_migration_is_recognised_by_the_words_of_the_server() {
        for (frame, cause) in [
            ("-TRYAGAIN Multiple keys request during rehashing of slot\r\n", Cause::Moved),
            ("-ASK 3999 127.0.0.1:6381\r\n", Cause::Moved),
            ("-ERR Script attempted to access a non local key in a cluster node script: f00\r\n", Cause::Moved),
            ("-ERR unknown command 'SET', with args beginning with: 'a non local key'\r\n", Cause::Other),
            ("-CLUSTERDOWN The cluster is down\r\n", Cause::Other),
        ] {
            let mut fault = Fault::new(FaultKind::Permanent, "any message");
            mark_if_migrating(frame.as_bytes(), &mut fault);
            assert_eq!(fault.cause, cause, "{frame}");
        }
    }
}
