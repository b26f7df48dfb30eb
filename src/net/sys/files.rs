//! What the system says about a file.

use std::fs::Metadata;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};

/// Changes when a file is written or replaced: its size, inode and time of change.
pub type Stamp = (u64, u64, i64, i64);

/// The stamp of a file.
#[must_use]
pub fn stamp(file: &Metadata) -> Stamp {
    (file.len(), file.ino(), file.ctime(), file.ctime_nsec())
}

/// Whether the contents are gone once they have been read.
#[must_use]
pub fn is_pipe(file: &Metadata) -> bool {
    file.file_type().is_fifo()
}
