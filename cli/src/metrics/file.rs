//! The metrics file, which overlapping runs of a job share.
//!
//! A run locks the file, reads it, adds its own counts and replaces it with a new file, so the node exporter never sees
//! half of an update.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};

/// The size limit of the metrics file. It suffices for the longest lock name on the largest number of nodes.
const BYTES_MAX: u64 = 16 << 20;
/// The pause between two attempts to lock the file.
const RETRY_INTERVAL: Duration = Duration::from_millis(5);

/// The value of each sample, by its name and labels.
pub type Samples = HashMap<String, f64>;

/// What the file contains.
#[derive(Default)]
pub struct Contents {
    pub samples: Samples,
    /// The time since the file was written.
    pub age: Duration,
}

/// The result of [`lock`].
pub enum Access {
    /// No other run updates the file until this value is dropped.
    Exclusive { _lock: Flock<File> },
    /// Another process is updating the file.
    Busy,
    /// The file cannot be locked, for example on some network file systems. It may still be replaceable.
    Unsupported,
}

/// Locks the file, and creates it if necessary. Waits for another process for at most `patience`.
pub fn lock(path: &Path, patience: Duration) -> io::Result<Access> {
    if fs::metadata(path).is_ok_and(|file| !file.is_file()) {
        return Err(io::Error::other("not a regular file"));
    }

    let until = Instant::now() + patience;
    loop {
        let Ok(file) = File::create_new(path).or_else(|_| File::open(path)) else { return Ok(Access::Unsupported) };
        match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
            Ok(lock) if lock.metadata()?.ino() == fs::metadata(path)?.ino() => {
                return Ok(Access::Exclusive { _lock: lock });
            }
            // The other process still holds the lock, or it has replaced the file that was opened here.
            Ok(_) | Err((_, Errno::EWOULDBLOCK)) if Instant::now() < until => thread::sleep(RETRY_INTERVAL),
            Ok(_) | Err((_, Errno::EWOULDBLOCK)) => return Ok(Access::Busy),
            Err(_) => return Ok(Access::Unsupported),
        }
    }
}

/// Reads a file in the exposition format. A file that cannot be read counts as empty.
pub fn read(path: &Path) -> Contents {
    let Ok(file) = File::open(path) else { return Contents::default() };
    let age = file.metadata().and_then(|file| file.modified()).ok().and_then(|time| time.elapsed().ok());
    let mut text = String::new();
    let _ = file.take(BYTES_MAX).read_to_string(&mut text);

    let sample = |line: &str| {
        let (key, value) = line.rsplit_once(' ')?;
        Some((key.to_owned(), value.parse().ok().filter(|value: &f64| value.is_finite() && *value >= 0.0)?))
    };
    let samples = text.lines().filter(|line| !line.starts_with('#')).filter_map(sample).collect();
    Contents { samples, age: age.unwrap_or_default() }
}

/// Replaces the file. The new one keeps the mode of the old one, and its owner and group if this user may set them,
/// because the node exporter usually runs as another user.
pub fn replace(path: &Path, text: &str) -> io::Result<()> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(format!(".{}.new", std::process::id()));
    // A killed process with the same ID may have left the temporary file behind.
    let _ = fs::remove_file(&temporary);

    let result = write_and_rename(Path::new(&temporary), path, text);
    if result.is_err() {
        let _ = fs::remove_file(&temporary);
    }
    result
}

fn write_and_rename(temporary: &Path, path: &Path, text: &str) -> io::Result<()> {
    let mut new = File::create_new(temporary)?;
    if let Ok(old) = fs::metadata(path) {
        if fchown(&new, Some(old.uid()), Some(old.gid())).is_err() {
            let _ = fchown(&new, None, Some(old.gid()));
        }
        let _ = new.set_permissions(old.permissions());
    }

    new.write_all(text.as_bytes())?;
    fs::rename(temporary, path)
}
