//! Detects whether a file system makes metadata changes stable in the order in which they were made.
//!
//! A new file then needs no sync of its own. The sync of its name also covers its attributes, which were stored before.

use std::os::fd::BorrowedFd;
use std::path::Path;

use rustix::fs::Statx;

use super::fs_object::FsObject;
use super::volume::{EXT4_MAGIC, XFS_MAGIC, has_file_system_type};

/// Major and minor number of a device.
pub(super) type DeviceNumber = (u32, u32);

pub(super) fn device_of(statx: &Statx) -> DeviceNumber {
    (statx.stx_dev_major, statx.stx_dev_minor)
}

/// The device of `dir`, if its file system writes all metadata through one sequential journal. XFS always does, and ext4
/// unless it was made without a journal. btrfs logs single files.
pub(super) fn journaled_device(dir: BorrowedFd<'_>) -> Option<DeviceNumber> {
    let device = device_of(&FsObject::Open(dir).statx().ok()?);
    let is_journaled = has_file_system_type(dir, &[XFS_MAGIC])
        || has_file_system_type(dir, &[EXT4_MAGIC]) && ext4_has_journal(Path::new("/sys"), device);
    is_journaled.then_some(device)
}

/// False also if the information is missing from `sysfs`.
fn ext4_has_journal(sysfs: &Path, (major, minor): DeviceNumber) -> bool {
    let task = || {
        let device = sysfs.join(format!("dev/block/{major}:{minor}")).read_link().ok()?;
        let properties = sysfs.join("fs/ext4").join(device.file_name()?);
        std::fs::read_to_string(properties.join("journal_task")).ok()
    };
    // The process id of the journal's thread, or "<none>".
    task().is_some_and(|task| task.trim().parse::<u32>().is_ok())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn ext4_has_a_journal_only_if_sysfs_names_its_thread() {
        let sysfs = tempfile::tempdir().unwrap();
        let links = sysfs.path().join("dev/block");
        let disk = sysfs.path().join("fs/ext4/sda1");
        fs::create_dir_all(&links).unwrap();
        fs::create_dir_all(&disk).unwrap();
        std::os::unix::fs::symlink("../../devices/block/sda/sda1", links.join("8:1")).unwrap();
        assert!(!ext4_has_journal(sysfs.path(), (8, 1)));
        fs::write(disk.join("journal_task"), "<none>\n").unwrap();
        assert!(!ext4_has_journal(sysfs.path(), (8, 1)));
        fs::write(disk.join("journal_task"), "412\n").unwrap();
        assert!(ext4_has_journal(sysfs.path(), (8, 1)));
        assert!(!ext4_has_journal(sysfs.path(), (8, 2)));
    }
}
