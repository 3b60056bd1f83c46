//! Times of writing before 1678 or after 2262, which clients can set. restic restores those as other dates, so the manifest has them.

use std::fs::File;
use std::io;
use std::path::Path;

use rustix::fs::{AtFlags, Stat, Timespec, Timestamps, UTIME_OMIT};
use serde::{Deserialize, Serialize};

use crate::tree::paths::{open_beneath, path_on_host};

/// Keeps the manifest below the size that a target accepts, even with the longest paths.
pub const LISTED_MAX: usize = 10_000;

#[derive(Clone, Serialize, Deserialize)]
pub struct DistantTime {
    path: String,
    seconds: i64,
    nanoseconds: i64,
}

impl DistantTime {
    /// None if the time fits into 64 bits of nanoseconds.
    pub fn of(path: &str, status: &Stat) -> Option<DistantTime> {
        let is_distant = status.st_mtime.unsigned_abs() >= i64::MAX as u64 / 1_000_000_000;
        is_distant.then(|| DistantTime {
            path: path.to_owned(),
            seconds: status.st_mtime,
            nanoseconds: status.st_mtime_nsec as i64,
        })
    }

    fn set(&self, root: &File) -> io::Result<()> {
        let (directory, name) = self.path.rsplit_once('/').unwrap_or(("", &self.path));
        let times = Timestamps {
            last_access: Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT },
            last_modification: Timespec { tv_sec: self.seconds, tv_nsec: self.nanoseconds },
        };
        let name = path_on_host(Path::new("."), name);
        Ok(rustix::fs::utimensat(
            open_beneath(root, directory)?,
            name,
            &times,
            AtFlags::SYMLINK_NOFOLLOW,
        )?)
    }
}

/// `root` stands for the volume's root, and may have only some of its entries.
pub fn restore(times: &[DistantTime], root: &Path) -> io::Result<()> {
    let root = File::open(root)?;
    times.iter().try_for_each(|time| match time.set(&root) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        set => set,
    })
}
