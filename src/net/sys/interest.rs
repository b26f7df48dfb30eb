//! The readiness events for which a descriptor is polled.

/// The events to watch on a descriptor. Errors and hang-ups are always reported, as readable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Interest {
    /// There is data to read, or the stream has ended.
    pub read: bool,
    /// There is room to write, or a connect has finished.
    pub write: bool,
}

impl Interest {
    /// Only the end of the stream, whatever data precedes it. macOS does not report it.
    pub const HANGUP: Interest = Interest { read: false, write: false };
    /// Reading only.
    pub const READ: Interest = Interest { read: true, write: false };
    /// Writing only.
    pub const WRITE: Interest = Interest { read: false, write: true };
    /// Reading and writing.
    pub const BOTH: Interest = Interest { read: true, write: true };
}
