//! Empty files in the directory of restores, which tell any later host what has become of a job.
//!
//! They are read and written only under the lock of restores.

use std::os::fd::{AsFd, BorrowedFd};

use holdfast_terminal::CommandResult;
use holdfast_vfs::local::restore::{entry_names, open_directory, stat_entry};
use holdfast_vfs::name_rules::RESTORES_DIRECTORY;
use rustix::fs::{AtFlags, Mode, OFlags};
use rustix::io::Errno;

use crate::tree::content::Owner;
use crate::tree::walk::in_path;

const PREFIX: &str = "job-";
/// A receipt is needed for minutes. Counting them, instead of days, needs no clock that is right.
const RECEIPTS_MAX: usize = 1_000;

#[derive(Clone, Copy)]
pub enum Receipt {
    /// The job's restore is done. Its record may be gone.
    Done,
    /// Somebody was told that the job is not done, so it must never begin.
    Cancelled,
}

impl Receipt {
    fn file_name(self, job_id: &str) -> String {
        // The id of a record comes from a file that the node can write.
        let id: String = job_id.chars().filter(char::is_ascii_hexdigit).collect();
        match self {
            Receipt::Done => format!("{PREFIX}{id}-done"),
            Receipt::Cancelled => format!("{PREFIX}{id}-cancelled"),
        }
    }
}

/// The receipt is stable on return.
pub fn issue(root: BorrowedFd<'_>, receipt: Receipt, job_id: &str) -> CommandResult {
    let write = || {
        let restores = open_directory(root, RESTORES_DIRECTORY)?;
        make_room(restores.as_fd())?;
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        match rustix::fs::openat(&restores, receipt.file_name(job_id), flags, Mode::RUSR) {
            Err(Errno::EXIST) => {}
            file => Owner::of(&restores)?.take(file?)?,
        }
        rustix::fs::fsync(&restores)
    };
    write().map_err(|errno| in_path(RESTORES_DIRECTORY, errno))
}

pub fn exists(root: BorrowedFd<'_>, receipt: Receipt, job_id: &str) -> anyhow::Result<bool> {
    let found = open_directory(root, RESTORES_DIRECTORY)
        .and_then(|restores| stat_entry(restores, &receipt.file_name(job_id)));
    Ok(found.map_err(|errno| in_path(RESTORES_DIRECTORY, errno))?.is_some())
}

/// Removes the oldest receipts.
fn make_room(restores: BorrowedFd<'_>) -> Result<(), Errno> {
    let mut receipts = Vec::new();
    for name in entry_names(restores)?.into_iter().filter(|name| name.starts_with(PREFIX)) {
        receipts.extend(stat_entry(restores, &name)?.map(|stat| (stat.st_mtime, name)));
    }
    receipts.sort();
    let excess = (receipts.len() + 1).saturating_sub(RECEIPTS_MAX);
    receipts[..excess]
        .iter()
        .try_for_each(|(_, name)| rustix::fs::unlinkat(restores, name, AtFlags::empty()))
}
