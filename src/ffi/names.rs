//! Names in messages
//!
//! A lock's name may contain any bytes, and often comes from a user. The library's messages therefore
//! escape it. A program can do the same in its own messages.

use std::ffi::{c_char, c_void};

use super::error::ErrorOut;
use super::panic_guard::run_guarded;
use super::pointer::{borrow_bytes, put_text};
use super::status::redlock_status_t;
use crate::core::report::{QUOTED_BYTES_MAX, Quoted};

/// The size of a buffer that is enough for every result of redlock_quote_name().
pub const REDLOCK_QUOTED_NAME_SIZE: i32 = 324;

const _: () = assert!(QUOTED_BYTES_MAX < REDLOCK_QUOTED_NAME_SIZE as usize);

/// Writes a name as the library's messages show it: in double quotes, and cut at 80 characters. Bytes
/// that are not UTF-8 are escaped, and so are quotes, backslashes and characters that are not
/// printable, such as line breaks and those that change the direction of the text.
///
/// name: name_len arbitrary bytes.
/// quoted: receives one line of UTF-8, followed by a NUL.
/// capacity: the size of quoted in bytes. REDLOCK_QUOTED_NAME_SIZE is always enough.
///
/// Returns REDLOCK_E_INVALID if quoted is too small.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn redlock_quote_name(
    name: *const c_void,
    name_len: usize,
    quoted: *mut c_char,
    capacity: usize,
) -> redlock_status_t {
    run_guarded(ErrorOut::discard(), || {
        // SAFETY: `name` is NULL or points to `name_len` bytes.
        let text = Quoted(unsafe { borrow_bytes(name, name_len, "name") }?).to_string();
        // SAFETY: `quoted` is NULL or has room for `capacity` bytes. The text is a new copy, so the two cannot overlap.
        unsafe { put_text(quoted, capacity, &text, "quoted") }
    })
}
