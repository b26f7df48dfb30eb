//! Recognises why a server has refused a command. No code outside `redis/` knows the words. Not a stable interface.

use crate::core::refusal::Refusal;
use crate::core::request::{Fault, Reply};

/// The error of a server that has reached `maxclients`. Its code is only `ERR`.
pub(super) const CONNECTION_LIMIT: &str = "max number of clients";

const CODES: [(Refusal, &str); 4] = [
    (Refusal::Loading, "LOADING"),
    (Refusal::NoPermission, "NOPERM"),
    (Refusal::ClusterDown, "CLUSTERDOWN"),
    (Refusal::SlotMigrating, "TRYAGAIN"),
];

/// Returns why the server has refused a request. `None` for any other reply, and for any other reason.
#[inline]
#[must_use]
pub fn of_reply(reply: &Reply) -> Option<Refusal> {
    if let Reply::Refused(fault) = reply { of_fault(fault) } else { None }
}

/// Classifies the fault of an error reply, to which no address has been added yet.
#[cold]
#[must_use]
pub fn of_fault(fault: &Fault) -> Option<Refusal> {
    classify(fault.text.as_bytes())
}

/// Classifies a server's error by its beginning.
pub(super) fn classify(words: &[u8]) -> Option<Refusal> {
    if words.strip_prefix(b"ERR ").unwrap_or(words).starts_with(CONNECTION_LIMIT.as_bytes()) {
        return Some(Refusal::ConnectionLimit);
    }
    CODES.into_iter().find(|(_, code)| words.starts_with(code.as_bytes())).map(|(refusal, _)| refusal)
}

/// Whether the text of a fault in a call's error reports this refusal. Such a text may begin with an address, and may
/// join the errors of a server's two hosts.
#[must_use]
pub fn is_reported(refusal: Refusal, text: &str) -> bool {
    let mut known = CODES.into_iter().chain([(Refusal::ConnectionLimit, CONNECTION_LIMIT)]);
    known.any(|(other, words)| other == refusal && text.contains(words))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::request::FaultKind;
    use crate::redis::error;

    #[test]
    fn a_refusal_is_recognised_in_a_reply_and_in_a_report() {
        for (words, refusal) in [
            ("LOADING Redis is loading the dataset in memory", Refusal::Loading),
            ("NOPERM User bob has no permissions to run the 'eval' command", Refusal::NoPermission),
            ("ERR The user executing the script can't run this command or subcommand", Refusal::NoPermission),
            ("CLUSTERDOWN The cluster is down", Refusal::ClusterDown),
            ("TRYAGAIN Multiple keys request during rehashing of slot", Refusal::SlotMigrating),
            ("ERR max number of clients reached", Refusal::ConnectionLimit),
        ] {
            let fault = error::fault(FaultKind::Refused, words.as_bytes());
            assert!(is_reported(refusal, &format!("master 10.0.0.1:6379: {}", fault.text)), "{words}");
            assert_eq!(of_reply(&Reply::Unclear(fault.clone())), None);
            assert_eq!(of_reply(&Reply::Refused(fault)), Some(refusal), "{words}");
        }
    }

    #[test]
    fn other_errors_have_no_such_reason() {
        for words in ["", "BUSY Redis is busy running a script", "ERR unknown command 'NOPERM'"] {
            assert_eq!(classify(words.as_bytes()), None, "{words}");
        }
        assert!(!is_reported(Refusal::Loading, "CLUSTERDOWN The cluster is down"));
    }
}
