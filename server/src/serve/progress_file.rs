//! The file in which a moving volume counts the progress of its data.
//!
//! The file has one block, which XFS and ext4 overwrite in place, so a host finds the counter on its disk without a mount.
//! btrfs moves the block at each write. There, the number of the last transaction in the superblock serves that purpose.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use holdfast_cluster::command::ProgressMark;
use holdfast_device::DiskMark;
use holdfast_vfs::local::{on_disk, wait_for_mirror};
use holdfast_vfs::name_rules::STAGING_DIRECTORY;

use super::generation_file::options;

const FILE_NAME: &str = "progress";
/// Too large to be stored in an inode.
const FILE_BYTES: usize = 4096;

pub fn path(root: &Path) -> PathBuf {
    root.join(STAGING_DIRECTORY).join(FILE_NAME)
}

/// 0 if the file is missing or damaged.
pub fn read(root: &Path) -> io::Result<u64> {
    let file = match options().read(true).open(path(root)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(0),
        opened => opened?,
    };
    let mut bytes = Vec::new();
    file.take(FILE_BYTES as u64).read_to_end(&mut bytes)?;
    Ok(DiskMark::decode_counter(&bytes))
}

/// Increments the counter, and returns when that is stable on both disks of a mirror. Only the mark of a replicated volume
/// names a place on the disk.
pub fn advance(root: &Path, is_replicated: bool) -> io::Result<ProgressMark> {
    let counter = read(root)?.saturating_add(1);
    let mut block = DiskMark::encode_counter(counter);
    block.resize(FILE_BYTES, 0);
    let file = options().write(true).create(true).open(path(root))?;
    file.write_all_at(&block, 0)?;
    let file = OwnedFd::from(file);
    // The sync comes second, because it also reports a transaction that was aborted.
    let transaction = if is_replicated { on_disk::commit_transaction(&file)? } else { None };
    rustix::fs::fsync(&file)?;
    // The name may be new, or stem from an attempt that has failed.
    File::open(root.join(STAGING_DIRECTORY))?.sync_all()?;
    wait_for_mirror(root)?;
    let mark = match transaction {
        Some(transaction) => Some(DiskMark::of_btrfs(transaction)),
        None if is_replicated => {
            on_disk::disk_offset(&file)?.map(|offset| DiskMark { offset, value: counter })
        }
        None => None,
    };
    Ok(ProgressMark {
        counter,
        disk_offset: mark.map(|mark| mark.offset),
        disk_value: mark.map_or(0, |mark| mark.value),
    })
}
