//! The lock of one incarnation of a node, and the stamp that identifies its process.
//!
//! Each incarnation creates a new file, and locks it before other nodes get its path. The lock is
//! held until the kernel has removed the process. Other processes take the lock only for a moment,
//! to test whether it is still held.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use holdfast_cluster::ports::Random;
use rustix::fs::{FlockOperation, flock};

use super::NodeFolder;
use crate::fence::{boot_id, machine_id, process_start};

/// The process, and the boot of its host, to which a lock file belongs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LifeStamp {
    /// The kernel's boot id.
    pub boot_id: String,
    /// Process id.
    pub pid: u32,
    /// When the process started, in the kernel's ticks since boot. Distinguishes it from later
    /// processes with the same id.
    pub process_start: u64,
    /// Id of the operating system's installation, if it has one.
    pub machine_id: Option<String>,
}

impl LifeStamp {
    /// The stamp of the current process.
    pub fn of_this_process() -> io::Result<LifeStamp> {
        let pid = std::process::id();
        Ok(LifeStamp {
            boot_id: boot_id()?,
            pid,
            process_start: process_start(pid)?,
            machine_id: machine_id(),
        })
    }

    fn to_text(&self) -> String {
        let machine = self.machine_id.as_deref().unwrap_or_default();
        format!("{} {} {} {machine}\n", self.boot_id, self.pid, self.process_start)
    }

    fn from_text(text: &str) -> Option<LifeStamp> {
        let mut words = text.split_ascii_whitespace();
        Some(LifeStamp {
            boot_id: words.next()?.to_owned(),
            pid: words.next()?.parse().ok()?,
            process_start: words.next()?.parse().ok()?,
            machine_id: words.next().map(str::to_owned),
        })
    }
}

/// The lock of this process's incarnation. It must be kept until the process ends.
#[derive(Debug)]
pub struct LifeLock {
    path: PathBuf,
    _file: File,
}

impl LifeLock {
    /// Creates the lock file of a new incarnation and locks it. The caller must hold the lock of the data directory.
    pub fn begin(
        folder: &NodeFolder,
        stamp: &LifeStamp,
        random: &dyn Random,
    ) -> io::Result<LifeLock> {
        let path = folder.lives().join(format!("{:016x}.lock", random.next_u64()));
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o644).open(&path)?;
        flock(&file, FlockOperation::NonBlockingLockExclusive)?;
        file.write_all(stamp.to_text().as_bytes())?;
        file.sync_all()?;
        Ok(LifeLock { path, _file: file })
    }

    /// Path of the lock file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Removes the lock files of earlier incarnations. Must be called only after this incarnation
    /// has joined: until then, another node may need to test them.
    pub fn forget_earlier(&self, folder: &NodeFolder) -> io::Result<()> {
        for entry in fs::read_dir(folder.lives())? {
            let path = entry?.path();
            if path != self.path {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }
}

/// True if no process holds the lock. The lock is taken and released at once.
pub fn lock_is_free(file: &File) -> io::Result<bool> {
    match flock(file, FlockOperation::NonBlockingLockShared) {
        Ok(()) => {
            flock(file, FlockOperation::Unlock)?;
            Ok(true)
        }
        Err(rustix::io::Errno::WOULDBLOCK) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Reads the stamp of a lock file.
pub fn read_life_stamp(file: &mut File) -> io::Result<LifeStamp> {
    let mut text = String::new();
    file.take(512).read_to_string(&mut text)?;
    LifeStamp::from_text(&text)
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "not the lock of a node's life"))
}
