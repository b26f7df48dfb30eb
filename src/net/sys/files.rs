//! File metadata, for detecting changed certificate files and pipes.

use std::fs::Metadata;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};

/// A fingerprint that changes when a file is written or replaced: the file's size, inode and ctime.
pub type Stamp = (u64, u64, i64, i64);

/// Returns the fingerprint by which a change of the file is detected.
#[must_use]
pub fn stamp(file: &Metadata) -> Stamp {
    (file.len(), file.ino(), file.ctime(), file.ctime_nsec())
}

/// Whether the file is a pipe, whose contents can be read only once.
#[must_use]
pub fn is_pipe(file: &Metadata) -> bool {
    file.file_type().is_fifo()
}
