//! Checks of the numbers and texts that C passes. The length of a text is checked before the text is copied, because a
//! failed allocation would abort the process.

use std::borrow::Cow;
use std::ops::RangeInclusive;

use super::failure::invalid_argument;
use crate::engine::{Error, in_range};

/// The maximum length of a text that has no limit of its own, far above any real password, path or name.
pub(super) const TEXT_BYTES_MAX: usize = 1 << 20;

/// Returns `value` if it is within `range`; otherwise an error with `name`.
pub(super) fn checked_range(value: u64, range: &RangeInclusive<u64>, name: &str) -> Result<u64, Error> {
    in_range(name, value, range).map_err(invalid_argument)?;
    Ok(value)
}

/// Returns the bytes if there are 1 to `most`; otherwise an error with `name`.
pub(super) fn checked_length<'a>(given: &'a [u8], most: usize, name: &str) -> Result<&'a [u8], Error> {
    if given.is_empty() {
        return Err(invalid_argument(format!("{name} is empty")));
    }
    checked_max_length(given, most, name)
}

/// Returns the bytes if there are at most `most`; otherwise an error with `name`.
#[inline]
pub(super) fn checked_max_length<'a>(given: &'a [u8], most: usize, name: &str) -> Result<&'a [u8], Error> {
    if given.len() > most { Err(too_long_error(given.len(), most, name)) } else { Ok(given) }
}

fn too_long_error(length: usize, most: usize, name: &str) -> Error {
    invalid_argument(format!("{name} has {length} bytes; at most {most} are allowed"))
}

/// Returns the text if it is UTF-8 of at most `most` bytes; otherwise an error with `name`.
pub(super) fn checked_utf8<'a>(given: &'a [u8], most: usize, name: &str) -> Result<&'a str, Error> {
    str::from_utf8(checked_max_length(given, most, name)?).map_err(|_| invalid_argument(format!("{name} is not UTF-8")))
}

/// Copies an optional string argument, after checking that it is UTF-8 of at most `most` bytes.
pub(super) fn copy_optional_text(given: Option<&[u8]>, most: usize, name: &str) -> Result<Option<String>, Error> {
    let Some(given) = given else { return Ok(None) };
    Ok(Some(checked_utf8(given, most, name)?.to_owned()))
}

/// Cuts a text at [`TEXT_BYTES_MAX`]. This is for texts that only appear in messages, where excess length is no reason
/// to fail the call.
pub(super) fn truncated(given: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(&given[..given.len().min(TEXT_BYTES_MAX)])
}

/// Converts 0 or 1 to a `bool`.
pub(super) fn checked_bool(value: i32, name: &str) -> Result<bool, Error> {
    match value {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(invalid_argument(format!("{name} is {value}, not 0 or 1"))),
    }
}

/// Checks that a timeout is -1 (no limit) or more.
pub(super) fn check_timeout(timeout_ms: i64) -> Result<(), Error> {
    if timeout_ms < -1 {
        return Err(invalid_argument(format!("timeout_ms is {timeout_ms}; it must be -1 or more")));
    }
    Ok(())
}
