//! Changes in watched directories, as inotify reports them. The kernel reports only changes made on
//! this host, not those that other hosts make on a cluster file system.

use std::collections::BTreeMap;
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd};

use holdfast_proto::types::FileKey;
use rustix::fs::Statx;
use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use rustix::io::Errno;

use super::closing::StorageFd;
use super::errno::os_error;
use super::fs_object::FsObject;
use super::volume::{
    BTRFS_MAGIC, EXT4_MAGIC, TMPFS_MAGIC, VolumeState, XFS_MAGIC, ZFS_MAGIC, has_file_system_type,
};
use crate::byte_names::decode_name;
use crate::{DirRef, HostChange, HostChangeKind, VfsResult, WatchScope};

const F2FS: u64 = 0xf2f5_2010;
const BCACHEFS: u64 = 0xca45_1a4e;
const OVERLAYFS: u64 = 0x794c_7630;
/// Types of file systems that only this host's kernel changes. Unknown types may be shared with other hosts.
const LOCAL_FILE_SYSTEMS: [u64; 8] =
    [EXT4_MAGIC, XFS_MAGIC, BTRFS_MAGIC, TMPFS_MAGIC, ZFS_MAGIC, F2FS, BCACHEFS, OVERLAYFS];

/// The events that change a listing.
const WATCHED_EVENTS: WatchFlags = WatchFlags::CREATE
    .union(WatchFlags::DELETE)
    .union(WatchFlags::MOVED_FROM)
    .union(WatchFlags::MOVED_TO)
    .union(WatchFlags::MODIFY)
    .union(WatchFlags::ATTRIB)
    .union(WatchFlags::ONLYDIR);

/// The watched directories of a volume. Their mutex is held across storage calls, so only jobs of the pool take it.
#[derive(Debug, Default)]
pub(super) struct HostWatches {
    inotify: Option<StorageFd>,
    /// Watched directories by the kernel's number of the watch.
    dirs: BTreeMap<i32, FileKey>,
}

pub(super) fn watch_scope(dir: BorrowedFd<'_>) -> WatchScope {
    if has_file_system_type(dir, &LOCAL_FILE_SYSTEMS) {
        WatchScope::AllHosts
    } else {
        WatchScope::ThisHost
    }
}

impl VolumeState {
    /// True if the object `fd`, whose stat data is `statx`, is on a disk of this host.
    pub(super) fn is_local(&self, fd: BorrowedFd<'_>, statx: &Statx) -> bool {
        let scope = if self.subvolume.shares_file_system_with(statx) {
            self.watch_scope
        } else {
            watch_scope(fd)
        };
        scope == WatchScope::AllHosts
    }

    /// Starts to watch a directory.
    pub(super) fn watch_host(&self, dir: &DirRef) -> VfsResult<WatchScope> {
        const OPERATION: &str = "watch a directory";
        let (opened, statx) = self.open_dir_with_stat(dir)?;
        let scope = watch_scope(opened.as_fd());
        let mut watches = self.host_watches.lock();
        let inotify = match watches.inotify.take() {
            Some(inotify) => inotify,
            None => {
                let inotify = inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC);
                self.close_queues.adopt(inotify.map_err(os_error(OPERATION))?, &statx)
            }
        };
        let watch = inotify::add_watch(
            &inotify,
            FsObject::Handle(opened.as_fd()).proc_path(),
            WATCHED_EVENTS,
        );
        watches.inotify = Some(inotify);
        watches.dirs.insert(watch.map_err(os_error(OPERATION))?, dir.key);
        Ok(scope)
    }

    /// Ends the watch of a directory. The inotify instance stays open, because closing it blocks.
    pub(super) fn unwatch_host(&self, dir: FileKey) {
        let mut watches = self.host_watches.lock();
        let HostWatches { inotify, dirs } = &mut *watches;
        dirs.retain(|watch, watched| {
            if let (true, Some(inotify)) = (*watched == dir, &*inotify) {
                // The kernel has ended the watch already if the directory is gone.
                let _ = inotify::remove_watch(inotify, *watch);
            }
            *watched != dir
        });
    }

    /// The changes since the last call.
    pub(super) fn host_changes(&self) -> VfsResult<Vec<HostChange>> {
        let watches = self.host_watches.lock();
        let Some(inotify) = &watches.inotify else { return Ok(Vec::new()) };
        let mut buffer = vec![MaybeUninit::uninit(); 16 << 10];
        let mut events = inotify::Reader::new(inotify, &mut buffer);
        let mut changes = Vec::new();
        loop {
            let event = match events.next() {
                Err(Errno::AGAIN) => return Ok(changes),
                Err(Errno::INTR) => continue,
                event => event.map_err(os_error("read what has changed"))?,
            };
            if event.events().contains(ReadFlags::QUEUE_OVERFLOW) {
                let overflow =
                    |dir: &FileKey| HostChange { dir: *dir, kind: HostChangeKind::Overflow };
                changes.extend(watches.dirs.values().map(overflow));
                continue;
            }
            let Some(dir) = watches.dirs.get(&event.wd()).copied() else { continue };
            let Some(name) = event.file_name() else { continue };
            let name = decode_name(name.to_bytes()).into_owned();
            if !self.is_hidden(dir, &name) {
                let kind = change_kind(event.events(), name);
                changes.extend(kind.map(|kind| HostChange { dir, kind }));
            }
        }
    }
}

fn change_kind(events: ReadFlags, name: String) -> Option<HostChangeKind> {
    let is_directory = events.contains(ReadFlags::ISDIR);
    if events.intersects(ReadFlags::CREATE | ReadFlags::MOVED_TO) {
        Some(HostChangeKind::Added { name, is_directory })
    } else if events.intersects(ReadFlags::DELETE | ReadFlags::MOVED_FROM) {
        Some(HostChangeKind::Removed { name, is_directory })
    } else if events.contains(ReadFlags::MODIFY) {
        Some(HostChangeKind::Written { name })
    } else if events.contains(ReadFlags::ATTRIB) {
        Some(HostChangeKind::Metadata { name })
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::ScratchDirectory;
    use super::*;
    use crate::VolumePath;

    #[test]
    fn a_file_system_of_unknown_type_may_be_changed_by_other_hosts() {
        let unknown = std::fs::File::open("/proc").unwrap();
        assert_eq!(watch_scope(unknown.as_fd()), WatchScope::ThisHost);
    }

    #[test]
    fn changes_made_on_the_host_are_reported() {
        let scratch = ScratchDirectory::new();
        let volume = scratch.volume_state();
        let root = volume.share_root(&VolumePath::root()).unwrap();
        assert_eq!(volume.host_changes(), Ok(Vec::new()));
        volume.watch_host(&root).unwrap();
        std::fs::write(scratch.path().join("a"), "text").unwrap();
        std::fs::rename(scratch.path().join("a"), scratch.path().join("b")).unwrap();
        std::fs::create_dir(scratch.path().join("dir")).unwrap();
        std::fs::write(scratch.path().join(".holdfast/own"), "").unwrap();
        let reported = volume.host_changes().unwrap().into_iter().map(|change| change.kind);
        let name = |name: &str| name.to_owned();
        let expected = [
            HostChangeKind::Added { name: name("a"), is_directory: false },
            HostChangeKind::Written { name: name("a") },
            HostChangeKind::Removed { name: name("a"), is_directory: false },
            HostChangeKind::Added { name: name("b"), is_directory: false },
            HostChangeKind::Added { name: name("dir"), is_directory: true },
        ];
        assert_eq!(reported.collect::<Vec<_>>(), expected);
        volume.unwatch_host(root.key);
        std::fs::write(scratch.path().join("c"), "").unwrap();
        assert_eq!(volume.host_changes(), Ok(Vec::new()));
    }
}
