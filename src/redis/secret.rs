//! Passwords in memory. They are never shown, and wiped when they are no longer needed.

use std::fmt;

use percent_encoding::percent_decode_str;
use zeroize::Zeroizing;

/// A string that is not shown by `Debug`, has no `Display`, and is wiped when it is dropped.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(Zeroizing<String>);

impl Secret {
    /// Wraps `text`.
    #[must_use]
    pub fn new(text: impl Into<String>) -> Secret {
        Secret(Zeroizing::new(text.into()))
    }

    /// Returns the text, for sending it.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl From<&str> for Secret {
    fn from(text: &str) -> Secret {
        Secret::new(text)
    }
}

impl From<String> for Secret {
    fn from(text: String) -> Secret {
        Secret::new(text)
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

/// Decodes percent-encoding such as `%40`. As in the URL standard, a `%` without two hexadecimal digits stays
/// unchanged. `plus`: the byte that replaces `+`. `None`: the result is not UTF-8.
///
/// The buffer never grows, because a reallocation would leave a copy of its beginning in memory.
pub(super) fn percent_decoded(text: &str, plus: u8) -> Option<Secret> {
    let mut decoded = Zeroizing::new(Vec::with_capacity(text.len() + 1));
    for part in text.split('+') {
        decoded.extend(percent_decode_str(part).chain([plus]));
    }
    decoded.pop();
    str::from_utf8(&decoded).ok().map(Secret::from)
}
