//! File metadata, for detecting changed certificate files and pipes.

use std::fs::Metadata;
use std::os::windows::fs::MetadataExt as _;

/// A fingerprint that changes when a file is written or replaced: its size, and the times of its creation and its last
/// write.
pub type Stamp = (u64, u64, u64);

/// Returns the fingerprint by which a change of the file is detected.
#[must_use]
pub fn stamp(file: &Metadata) -> Stamp {
    (file.len(), file.creation_time(), file.last_write_time())
}

/// Whether the file may be a pipe, whose contents can be read only once.
#[must_use]
pub fn is_pipe(file: &Metadata) -> bool {
    !file.is_file()
}
