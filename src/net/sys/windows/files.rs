//! What the system says about a file.

use std::fs::Metadata;
use std::os::windows::fs::MetadataExt as _;

/// Changes when a file is written or replaced: its size, and the times of its creation and its last write.
pub type Stamp = (u64, u64, u64);

/// The stamp of a file.
#[must_use]
pub fn stamp(file: &Metadata) -> Stamp {
    (file.len(), file.creation_time(), file.last_write_time())
}

/// Whether the contents may be gone once they have been read.
#[must_use]
pub fn is_pipe(file: &Metadata) -> bool {
    !file.is_file()
}
