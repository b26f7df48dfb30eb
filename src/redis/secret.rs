//! Passwords in memory. They are never shown, and wiped when they are no longer needed.

use std::fmt;

use zeroize::{Zeroize, Zeroizing};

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
/// The result never grows: reallocation would leave copies of its beginning in memory.
pub(super) fn percent_decoded(text: &str, plus: u8) -> Option<Secret> {
    let mut decoded = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let [first, behind @ ..] = rest {
        let hex = |digit: u8| (digit as char).to_digit(16);
        let (byte, behind) = match behind {
            [high, low, behind @ ..] if *first == b'%' => match (hex(*high), hex(*low)) {
                (Some(high), Some(low)) => ((high * 16 + low) as u8, behind),
                _ => (*first, &rest[1..]),
            },
            _ if *first == b'+' => (plus, behind),
            _ => (*first, behind),
        };
        decoded.push(byte);
        rest = behind;
    }

    match String::from_utf8(decoded) {
        Ok(text) => Some(Secret::new(text)),
        Err(error) => {
            error.into_bytes().zeroize();
            None
        }
    }
}
