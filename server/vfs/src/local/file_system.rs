//! The id of the file system that contains a file. All nodes compute the same id, before and after a restart.
//!
//! Other file systems may be mounted below a volume, and the numbers of their inodes are not
//! distinct from the volume's. Most file systems report a permanent id (`statfs`). Others report
//! only a device number that is valid until the next start (XFS, FAT), or nothing (NFS). Their id
//! is computed from the source of the mount: the UUID on a disk, or the address of an export.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::fd::BorrowedFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use holdfast_system::mounts::{MOUNTINFO, MountTable};
use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{FileType, OFlags, Statx, major, makedev, minor};
use rustix::io::Errno;

use super::errno::os_error;
use super::fs_object::FsObject;
use super::profile::FileSystemProfile;
use super::volume::VolumeState;
use crate::hash::fnv1a;
use crate::{MountReport, SetTimes, VfsResult, VolumePath, VolumeStatistics};

const DISK_UUID_DIRECTORY: &str = "/dev/disk/by-uuid";

/// Ids and types of mounted file systems, valid until the mount table changes.
static MOUNT_CACHE: Mutex<MountCache> =
    Mutex::new(MountCache { table: None, ids: BTreeMap::new(), types: BTreeMap::new() });

struct MountCache {
    /// Held open, because polling it shows whether something was mounted or unmounted.
    table: Option<File>,
    /// Ids of file systems by device number.
    ids: BTreeMap<u64, u64>,
    /// Types of FUSE file systems by device number.
    types: BTreeMap<u64, Option<String>>,
}

/// The permanent id that the file system of `target` reports, if it has one. `statx` is the
/// target's stat data. Each subvolume of btrfs has an id of its own.
pub(super) fn reported_id(target: &FsObject<'_>, statx: &Statx) -> Result<Option<u64>, Errno> {
    let is_dir = FileType::from_raw_mode(statx.stx_mode.into()).is_dir();
    let reported = target.file_system_id(is_dir)?;
    Ok(Some(reported).filter(|reported| !is_device_number(*reported, device(statx))))
}

/// Id of the file system that contains the target: the one that it reports, or one computed from
/// the source of its mount.
pub(super) fn id_of(target: &FsObject<'_>, statx: &Statx) -> Result<u64, Errno> {
    if let Some(reported) = reported_id(target, statx)? {
        return Ok(reported);
    }
    let device = device(statx);
    let mut cache = MOUNT_CACHE.lock();
    cache.invalidate_if_changed()?;
    if let Some(id) = cache.ids.get(&device) {
        return Ok(*id);
    }
    let id = mount_source(device)?.map_or(device, |source| fnv1a(source.bytes()));
    cache.ids.insert(device, id);
    Ok(id)
}

fn device(statx: &Statx) -> u64 {
    makedev(statx.stx_dev_major, statx.stx_dev_minor)
}

/// True for values of file systems that have no id of their own. The kernel puts the device number into either half.
fn is_device_number(reported: u64, device: u64) -> bool {
    reported == 0 || reported == device || reported.rotate_left(32) == device
}

impl MountCache {
    fn invalidate_if_changed(&mut self) -> Result<(), Errno> {
        let table = match self.table.take() {
            Some(table) => table,
            None => File::open(MOUNTINFO)
                .map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::IO))?,
        };
        let mut poll_fds = [PollFd::new(&table, PollFlags::PRI)];
        let no_wait = Timespec { tv_sec: 0, tv_nsec: 0 };
        if poll(&mut poll_fds, Some(&no_wait))? > 0
            && poll_fds[0].revents().contains(PollFlags::PRI)
        {
            self.ids.clear();
            self.types.clear();
        }
        self.table = Some(table);
        Ok(())
    }
}

fn read_mount_table() -> Result<MountTable, Errno> {
    MountTable::mounted().map_err(|it| Errno::from_io_error(&it.error).unwrap_or(Errno::IO))
}

/// The source from which a device is mounted.
fn mount_source(device: u64) -> Result<Option<String>, Errno> {
    let listed = listed_source(&read_mount_table()?, device);
    Ok(listed.map(|source| uuid_of(device).unwrap_or(source)))
}

/// The type and the source of a device's mount. Another spelling would change the ids of files.
fn listed_source(table: &MountTable, device: u64) -> Option<String> {
    let mount = table.entry_of_device((major(device), minor(device)))?;
    Some(format!("{} {}", mount.fs_type, mount.escaped_source))
}

/// The UUID of the disk's file system, if it is listed in [`DISK_UUID_DIRECTORY`].
fn uuid_of(device: u64) -> Option<String> {
    let entries = std::fs::read_dir(Path::new(DISK_UUID_DIRECTORY)).ok()?;
    let found = entries.flatten().find(|entry| {
        // The link leads to the device itself.
        std::fs::metadata(entry.path()).is_ok_and(|device_file| device_file.rdev() == device)
    })?;
    found.file_name().into_string().ok()
}

/// The profile of the file system that contains an object, whose stat data is `statx`.
pub(super) fn profile_of(
    object: BorrowedFd<'_>,
    statx: &Statx,
) -> Result<FileSystemProfile, Errno> {
    FileSystemProfile::detect(object, || {
        let device = device(statx);
        let mut cache = MOUNT_CACHE.lock();
        cache.invalidate_if_changed()?;
        if let Some(cached) = cache.types.get(&device) {
            return Ok(cached.clone());
        }
        let table = read_mount_table()?;
        let mount = table.entry_of_device((major(device), minor(device)));
        let mount_type = mount.map(|mount| mount.fs_type.clone());
        cache.types.insert(device, mount_type.clone());
        Ok(mount_type)
    })
}

impl VolumeState {
    /// The profile that applies to an object. Another file system than the volume's may be mounted there.
    pub(super) fn profile_of(
        &self,
        object: BorrowedFd<'_>,
        statx: &Statx,
    ) -> Result<FileSystemProfile, Errno> {
        if self.subvolume.shares_file_system_with(statx) {
            Ok(self.profile)
        } else {
            profile_of(object, statx)
        }
    }

    /// Calls [`FileSystemProfile::avoid_stale_data`] for a regular file that was just opened.
    pub(super) fn avoid_stale_data(
        &self,
        opened: BorrowedFd<'_>,
        statx: &Statx,
    ) -> Result<(), Errno> {
        self.profile_of(opened, statx)?.avoid_stale_data(opened)
    }

    /// The nearest times that the file system of an object can store.
    pub(super) fn storable_times(
        &self,
        object: BorrowedFd<'_>,
        times: SetTimes,
    ) -> VfsResult<SetTimes> {
        let clamp = |profile: FileSystemProfile| SetTimes {
            access: times.access.map(|time| profile.clamp_time(time)),
            write: times.write.map(|time| profile.clamp_time(time)),
            ..times
        };
        // CephFS has the narrowest range. Ordinary times need no call to the storage.
        if clamp(FileSystemProfile::CephFuse) == times {
            return Ok(times);
        }
        let statx = FsObject::Handle(object).statx().map_err(os_error("statx"))?;
        Ok(clamp(self.profile_of(object, &statx).map_err(os_error("statfs"))?))
    }

    /// Checks the mount of the volume's root against the requirements of its profile.
    pub(super) fn inspect_mount(&self) -> VfsResult<MountReport> {
        self.query_mount_table(|table, root| self.profile.inspect(table.entry_containing(root)))
    }

    /// Calls `query` with the mount table and the path of the volume's root.
    pub(super) fn query_mount_table<T>(
        &self,
        query: impl FnOnce(&MountTable, &Path) -> T,
    ) -> VfsResult<T> {
        const OPERATION: &str = "read the mount table";
        let root = rustix::fs::readlink(FsObject::Open(self.root()).proc_path(), Vec::new());
        let root = root.map_err(os_error(OPERATION))?;
        let table = read_mount_table().map_err(os_error(OPERATION))?;
        Ok(query(&table, Path::new(&*root.to_string_lossy())))
    }

    /// True if the stat data of an open file can be read again from memory. On a file system that is mounted below
    /// the volume, reading it may mean waiting for another host.
    pub(super) fn has_stat_in_memory(&self, statx: &Statx) -> bool {
        self.has_metadata_in_memory && self.subvolume.shares_file_system_with(statx)
    }

    /// Capacity and free space of the file system that contains the object at `path`.
    pub(super) fn statistics(&self, path: &VolumePath) -> VfsResult<VolumeStatistics> {
        const OPERATION: &str = "statvfs";
        let handle =
            self.open_path(path, OFlags::PATH | OFlags::NOFOLLOW).map_err(os_error(OPERATION))?;
        let stat = rustix::fs::fstatvfs(handle).map_err(os_error(OPERATION))?;
        Ok(VolumeStatistics {
            total: stat.f_blocks.saturating_mul(stat.f_frsize),
            free: stat.f_bfree.saturating_mul(stat.f_frsize),
            available: stat.f_bavail.saturating_mul(stat.f_frsize),
            block_size: u32::try_from(stat.f_frsize).unwrap_or(4096),
            name_max: u32::try_from(stat.f_namemax).unwrap_or(u32::MAX),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_system_without_an_id_is_identified_by_its_mount_source() {
        let table = MountTable::parse_mountinfo(
            "36 35 8:17 / /srv/photos rw,noatime shared:1 - xfs /dev/sdb1 rw,attr2\n\
             40 35 0:52 /a /srv/a rw - nfs4 files:/my\\040export rw,vers=4.2",
        );
        let source = |major, minor| listed_source(&table, makedev(major, minor));
        assert_eq!(source(8, 17).unwrap(), "xfs /dev/sdb1");
        assert_eq!(source(0, 52).unwrap(), "nfs4 files:/my\\040export");
        assert_eq!(source(8, 18), None);
    }

    #[test]
    fn device_numbers_are_not_file_system_ids() {
        let device = makedev(8, 17);
        assert!(is_device_number(0, device));
        assert!(is_device_number(device, device));
        assert!(is_device_number(device << 32, device));
        assert!(!is_device_number(0x1234_5678_9abc_def0, device));
    }
}
