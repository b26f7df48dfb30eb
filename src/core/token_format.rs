//! Recognises the owner tokens that this library generates, to tell its locks from an application's data.

use super::label::label_of;

/// Whether this library or its layer for redsync may have generated the token.
#[must_use]
pub fn is_generated(token: &[u8]) -> bool {
    is_uuid_with_optional_label(token) || is_of_redsync(token)
}

/// Whether the token is a version 4 UUID without dashes, perhaps followed by a label.
fn is_uuid_with_optional_label(token: &[u8]) -> bool {
    let Some((digits, rest)) = token.split_at_checked(32) else { return false };
    digits.iter().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'))
        && digits[12] == b'4'
        && b"89ab".contains(&digits[16])
        && (rest.is_empty() || label_of(token).is_some())
}

/// Whether the token has redsync's format: 16 bytes in Base64, whose last digit encodes only two bits.
fn is_of_redsync(token: &[u8]) -> bool {
    let [digits @ .., b'A' | b'Q' | b'g' | b'w', b'=', b'='] = token else { return false };
    digits.len() == 21 && digits.iter().all(|digit| digit.is_ascii_alphanumeric() || b"+/".contains(digit))
}
