//! The lock of one incarnation of a node, and the stamp that identifies its process.
//!
//! Each incarnation creates a new file, and locks it before other nodes get its path. The lock is
//! held until the kernel has removed the process. Other processes take the lock only for a moment,
//! to test whether it is still held.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use holdfast_cluster::ports::RandomSource;
use holdfast_system::process::{boot_id, machine_id, process_start_time};
use rustix::fs::{FlockOperation, flock};

use super::DataDirectory;
use super::lock_mapping::map_permanently;

/// The process, and the boot of its host, to which a lock file belongs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ProcessStamp {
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

impl ProcessStamp {
    /// The stamp of the current process.
    pub fn of_this_process() -> io::Result<ProcessStamp> {
        let pid = std::process::id();
        Ok(ProcessStamp {
            boot_id: boot_id()?,
            pid,
            process_start: process_start_time(pid)?,
            machine_id: machine_id(),
        })
    }

    fn to_text(&self) -> String {
        let machine = self.machine_id.as_deref().unwrap_or_default();
        format!("{} {} {} {machine}\n", self.boot_id, self.pid, self.process_start)
    }

    fn from_text(text: &str) -> Option<ProcessStamp> {
        let mut words = text.split_ascii_whitespace();
        Some(ProcessStamp {
            boot_id: words.next()?.to_owned(),
            pid: words.next()?.parse().ok()?,
            process_start: words.next()?.parse().ok()?,
            machine_id: words.next().map(str::to_owned),
        })
    }
}

/// The lock of this process's incarnation. It must be kept until the process ends.
#[derive(Debug)]
pub struct IncarnationLock {
    path: PathBuf,
    file: File,
}

impl IncarnationLock {
    /// Creates the lock file of a new incarnation and locks it. The caller must hold the lock of the data directory.
    pub fn create(
        data_directory: &DataDirectory,
        stamp: &ProcessStamp,
        random: &dyn RandomSource,
    ) -> io::Result<IncarnationLock> {
        let path =
            data_directory.incarnation_locks().join(format!("{:016x}.lock", random.next_u64()));
        let mut file =
            OpenOptions::new().read(true).write(true).create_new(true).mode(0o644).open(&path)?;
        flock(&file, FlockOperation::NonBlockingLockExclusive)?;
        file.write_all(stamp.to_text().as_bytes())?;
        file.sync_all()?;
        Ok(IncarnationLock { path, file })
    }

    /// Keeps the lock until this process and all of its I/O have ended, even if the value is dropped.
    pub fn keep_until_exit(&self) -> io::Result<()> {
        map_permanently(&self.file)
    }

    /// Path of the lock file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Removes the lock files of earlier incarnations. Must be called only after this incarnation
    /// has joined: until then, another node may need to test them.
    pub fn remove_earlier_locks(&self, data_directory: &DataDirectory) -> io::Result<()> {
        for entry in fs::read_dir(data_directory.incarnation_locks())? {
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
pub fn read_process_stamp(file: &mut File) -> io::Result<ProcessStamp> {
    let mut text = String::new();
    file.take(512).read_to_string(&mut text)?;
    ProcessStamp::from_text(&text).ok_or_else(|| {
        io::Error::new(io::ErrorKind::InvalidData, "not the lock file of an incarnation")
    })
}
