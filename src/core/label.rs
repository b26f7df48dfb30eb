//! The label of a holder: the readable part of a token, which tells people whose lock it is.
//!
//! A token with a label consists of its 32 hexadecimal digits, an `@`, and the label, such as `web-3:812`. The
//! algorithm only compares whole tokens, and never interprets the label.

use super::request::HOLDER_BYTES;

const DIGITS: usize = 32;

/// Maximum length of a label in bytes, chosen so that the whole token fits into the [`HOLDER_BYTES`] bytes that are
/// read from a lock's key.
pub const LABEL_BYTES_MAX: usize = HOLDER_BYTES - DIGITS - 1;

/// Whether this text can be the label in a token (the readable part that names the holder). It must not be empty or too
/// long, and must not contain characters that need escaping, such as control characters or quotation marks.
#[must_use]
pub fn is_label(text: &str) -> bool {
    (1..=LABEL_BYTES_MAX).contains(&text.len()) && text.escape_debug().eq(text.chars())
}

/// Returns the label in a token, if it has one.
#[must_use]
pub fn label_of(token: &[u8]) -> Option<&str> {
    let (digits, rest) = token.split_at_checked(DIGITS)?;
    let label = str::from_utf8(rest.strip_prefix(b"@")?).ok()?;
    (digits.iter().all(u8::is_ascii_hexdigit) && is_label(label)).then_some(label)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_token_of_this_library_has_a_label_and_only_a_printable_one() {
        let digits = "0123456789abcdef0123456789abcdef";
        let label = |rest: &str| label_of(format!("{digits}{rest}").as_bytes()).map(str::to_owned);
        for name in ["web-3:812", "Büro 3", "a@b", &"x".repeat(LABEL_BYTES_MAX)] {
            assert_eq!(label(&format!("@{name}")).as_deref(), Some(name));
        }

        for rest in ["", "@", "web-3", "@two\nlines", "@\u{1b}[31m", "@a \"quote\"", "@\u{202e}3-bew"] {
            assert_eq!(label(rest), None, "{rest:?}");
        }
        assert_eq!(label(&format!("@{}", "x".repeat(LABEL_BYTES_MAX + 1))), None);
        assert_eq!(label_of(b"0123456789abcdef0123456789abcdef@\xff"), None);
        assert_eq!(label_of(b"somebody@example.org"), None);
        assert_eq!(label_of(format!("{}@web-3", "x".repeat(32)).as_bytes()), None);
    }
}
