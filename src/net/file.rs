//! Reads small files, such as a password file.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;

/// Appends the first `max` bytes of a file.
pub fn read(path: &Path, into: &mut Vec<u8>, max: usize) -> io::Result<usize> {
    File::open(path)?.take(max as u64).read_to_end(into)
}

/// Whether `path` is an existing regular file, and not a pipe or a device.
#[must_use]
pub fn is_regular(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|found| found.is_file())
}
