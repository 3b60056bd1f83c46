//! Garbage collection of external streams whose files no longer exist. When a client deletes a file, its streams are
//! removed, too. When a program on the host deletes a file, its streams stay in their directory.
//!
//! Each directory of streams records the path of its file. If the file is not there, the whole volume is searched for
//! it, slowly and by one node at a time. A search may miss a file that is moved meanwhile. Streams are therefore
//! removed only after several searches without success, a day apart.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{AtFlags, Mode, OFlags, ResolveFlags, Timespec, Timestamps, XattrFlags};
use rustix::io::Errno;
use tokio::time::{Instant, sleep};

use super::attribute::{self, StreamContent};
use super::external::stream_directory_path;
use crate::local::LocalVolume;
use crate::local::closing::LockedFds;
use crate::local::errno::os_error;
use crate::local::fs_object::FsObject;
use crate::local::metadata::now;
use crate::local::open_fd::try_lock_file;
use crate::local::volume::{FILE_MODE, VolumeState, VolumeView, last_write, open_beneath, retry};
use crate::local::walk::for_each_name;
use crate::name_rules::{
    BACKUP_DIRECTORY, BACKUP_TARGET_DIRECTORY, DOCTOR_DIRECTORY, RESTORATION_DIRECTORY,
    STREAMS_DIRECTORY,
};
use crate::{VfsError, VfsResult};

/// Attribute in which a directory of streams records the path of its file.
const PATH_ATTRIBUTE: &str = "user.holdfast.path";
/// Attribute with the number of successive searches that have not found the file.
const MISSED_ATTRIBUTE: &str = "user.holdfast.missed";
/// Number of searches without success after which the streams are removed.
const MISSED_SEARCHES_MAX: u8 = 3;

/// Lock of the node that searches. Its time of last write is that of the last search.
const SEARCH_FILE: &str = "search";
/// Maximum number of files that one search looks for.
const MISSING_OWNERS_MAX: usize = 100_000;
/// After each step, a search pauses for this many times the duration of the step.
const THROTTLE_FACTOR: u32 = 9;

const OPERATION: &str = "search for files of streams";

impl LocalVolume {
    /// Searches for the files of large streams, unless a node has done so during the last `interval`.
    /// Removes the streams of files that are gone, and returns the number of these files. Ends
    /// early when `should_continue` returns false.
    ///
    /// # Errors
    /// Something in the volume cannot be read. Nothing is removed then.
    pub async fn collect_streams(
        &self,
        interval: Duration,
        should_continue: impl Fn() -> bool + Send,
    ) -> VfsResult<usize> {
        let Some(search) = self.run(move |volume| volume.begin_search(interval)).await? else {
            return Ok(0);
        };
        let mut missing_owners = self.run(|volume| volume.displaced_owners()).await?;
        let mut pending_directories = vec![PathBuf::new()];
        while let Some(dir) = pending_directories.pop().filter(|_| !missing_owners.is_empty()) {
            if !should_continue() {
                return Ok(0);
            }
            let started_at = Instant::now();
            let (still_missing, subdirectories) =
                self.run(move |volume| volume.search_directory(&dir, missing_owners)).await?;
            missing_owners = still_missing;
            pending_directories.extend(subdirectories);
            sleep(started_at.elapsed() * THROTTLE_FACTOR).await;
        }
        if !should_continue() {
            return Ok(0);
        }
        let removed = self.run(move |volume| volume.record_misses(&missing_owners)).await?;
        self.run(move |_| search.0.iter().try_for_each(end_search)).await?;
        Ok(removed)
    }
}

impl VolumeState {
    /// Takes the lock for a search. `None` if another node searches, or if the last search was less than `interval` ago.
    fn begin_search(&self, interval: Duration) -> VfsResult<Option<LockedFds>> {
        // A restoration can take days, and brings the streams before their files.
        if open_beneath(self.root(), RESTORATION_DIRECTORY, OFlags::PATH, Mode::empty()).is_ok() {
            return Ok(None);
        }
        let open =
            |flags, mode| open_beneath(self.staging(), SEARCH_FILE, flags | OFlags::RDWR, mode);
        let (search, is_new) = match open(OFlags::CREATE | OFlags::EXCL, FILE_MODE) {
            Err(Errno::EXIST) => {
                (open(OFlags::empty(), Mode::empty()).map_err(os_error(OPERATION))?, false)
            }
            created => (created.map_err(os_error(OPERATION))?, true),
        };
        match try_lock_file(search.as_fd()) {
            Err(VfsError::Locked) => return Ok(None),
            locked => locked?,
        }
        let last =
            last_write(&FsObject::Open(search.as_fd()).statx().map_err(os_error(OPERATION))?).0;
        let interval = u64::try_from(interval.as_nanos() / 100).unwrap_or(u64::MAX);
        Ok((is_new || last.saturating_add(interval) <= now().0).then(|| LockedFds(vec![search])))
    }

    /// The owners of streams whose files are not at the recorded path.
    fn displaced_owners(&self) -> VfsResult<BTreeSet<u128>> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY;
        let directories = match open_beneath(self.root(), STREAMS_DIRECTORY, flags, Mode::empty()) {
            Err(Errno::NOENT) => return Ok(BTreeSet::new()),
            opened => opened.map_err(os_error(OPERATION))?,
        };
        let mut owners = BTreeSet::new();
        for_each_name(directories.as_fd(), |name| {
            if let Some(owner) = u128::from_str_radix(name, 16).ok().filter(|_| name.len() == 32) {
                owners.insert(owner);
            }
        })?;
        let mut displaced = BTreeSet::new();
        for owner in owners {
            if displaced.len() < MISSING_OWNERS_MAX && !self.is_at_recorded_path(owner)? {
                displaced.insert(owner);
            }
        }
        Ok(displaced)
    }

    /// True if the file whose streams are in the directory of `owner` is still at the recorded path.
    fn is_at_recorded_path(&self, owner: u128) -> VfsResult<bool> {
        let Some(directory) = self.open_stream_directory(owner)? else { return Ok(true) };
        let path = FsObject::Open(directory.as_fd())
            .attribute(PATH_ATTRIBUTE)
            .map_err(os_error(OPERATION))?;
        let Some(path) = path else { return Ok(false) };
        match open_beneath_any_mount(
            self.root(),
            OsStr::from_bytes(&path),
            OFlags::PATH | OFlags::NOFOLLOW,
        ) {
            Ok(file) => Ok(owners_in(file.as_fd())?.contains(&owner)),
            Err(_) => Ok(false),
        }
    }

    fn open_stream_directory(&self, owner: u128) -> VfsResult<Option<OwnedFd>> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY;
        match open_beneath(self.root(), &stream_directory_path(owner), flags, Mode::empty()) {
            Err(Errno::NOENT) => Ok(None),
            opened => opened.map(Some).map_err(os_error(OPERATION)),
        }
    }

    /// Records the path of a file in the directory of its streams. If that fails, a search will find the file.
    pub(super) fn record_owner_path(&self, owner: u128, file: BorrowedFd<'_>) {
        let path = self.path_below_root(file);
        if let (Ok(path), Ok(Some(directory))) = (path, self.open_stream_directory(owner)) {
            record_path(directory.as_fd(), &path);
        }
    }

    /// Examines everything in a directory. Returns the owners that are still missing, and the directories below.
    fn search_directory(
        &self,
        dir: &Path,
        mut missing_owners: BTreeSet<u128>,
    ) -> VfsResult<(BTreeSet<u128>, Vec<PathBuf>)> {
        let mut subdirectories = Vec::new();
        let path = if dir.as_os_str().is_empty() { OsStr::new(".") } else { dir.as_os_str() };
        let opened =
            match open_beneath_any_mount(self.root(), path, OFlags::RDONLY | OFlags::DIRECTORY) {
                // The directory was removed or moved since its name was read.
                Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => {
                    return Ok((missing_owners, subdirectories));
                }
                opened => opened.map_err(os_error(OPERATION))?,
            };
        self.find_owners(opened.as_fd(), dir, &mut missing_owners)?;
        let read_error = |error: std::io::Error| {
            os_error(OPERATION)(Errno::from_io_error(&error).unwrap_or(Errno::IO))
        };
        let proc_path = FsObject::Open(opened.as_fd()).proc_path();
        for entry in std::fs::read_dir(OsStr::from_bytes(&proc_path)).map_err(read_error)? {
            let name = entry.map_err(read_error)?.file_name();
            let is_internal = dir.as_os_str().is_empty() && self.is_internal_name(&name);
            let of_backup = [BACKUP_DIRECTORY, BACKUP_TARGET_DIRECTORY].map(Path::new);
            if is_internal || of_backup.contains(&dir.join(&name).as_path()) {
                continue;
            }
            let flags = OFlags::PATH | OFlags::NOFOLLOW;
            let found = match open_beneath_any_mount(opened.as_fd(), &name, flags) {
                Err(Errno::NOENT) => continue,
                found => found.map_err(os_error(OPERATION))?,
            };
            let kind =
                FsObject::Handle(found.as_fd()).statx().map_err(os_error(OPERATION))?.stx_mode;
            match rustix::fs::FileType::from_raw_mode(kind.into()) {
                rustix::fs::FileType::Directory => subdirectories.push(dir.join(name)),
                rustix::fs::FileType::RegularFile => {
                    self.find_owners(found.as_fd(), &dir.join(name), &mut missing_owners)?;
                }
                _ => {}
            }
        }
        Ok((missing_owners, subdirectories))
    }

    /// True for names at the root that contain no files of clients. The staging directory does contain some: files that
    /// were unlinked while they are open.
    fn is_internal_name(&self, name: &OsStr) -> bool {
        let VolumeView::Current { snapshots } = &self.view else { return false };
        name == STREAMS_DIRECTORY
            || name == DOCTOR_DIRECTORY
            || snapshots
                .as_ref()
                .is_some_and(|snapshot_directory| name == snapshot_directory.as_str())
    }

    /// Removes the owners from `missing_owners` whose streams belong to this file.
    fn find_owners(
        &self,
        file: BorrowedFd<'_>,
        path: &Path,
        missing_owners: &mut BTreeSet<u128>,
    ) -> VfsResult<()> {
        for owner in owners_in(file)? {
            if missing_owners.remove(&owner)
                && let Some(directory) = self.open_stream_directory(owner)?
            {
                record_path(directory.as_fd(), path.as_os_str().as_bytes());
            }
        }
        Ok(())
    }

    /// Counts a search without success for each of these owners. Removes the streams of those that
    /// were missed often enough.
    fn record_misses(&self, missed: &BTreeSet<u128>) -> VfsResult<usize> {
        let mut removed = 0;
        for owner in missed {
            let Some(directory) = self.open_stream_directory(*owner)? else { continue };
            let target = FsObject::Open(directory.as_fd());
            let before = target.attribute(MISSED_ATTRIBUTE).map_err(os_error(OPERATION))?;
            let count = before.and_then(|count| count.first().copied()).unwrap_or(0) + 1;
            if count < MISSED_SEARCHES_MAX {
                target
                    .set_attribute(MISSED_ATTRIBUTE, &[count], XattrFlags::empty())
                    .map_err(os_error(OPERATION))?;
            } else if self.remove_stream_directory(*owner, directory.as_fd())? {
                removed += 1;
            }
        }
        Ok(removed)
    }

    /// Removes a directory of streams. Stops at a stream that is locked, because a node is just storing it there.
    fn remove_stream_directory(&self, owner: u128, directory: BorrowedFd<'_>) -> VfsResult<bool> {
        let mut names = Vec::new();
        for_each_name(directory, |name| names.push(name.to_owned()))?;
        for name in names.iter().filter(|name| !matches!(name.as_str(), "." | "..")) {
            let stream = open_beneath(directory, name, OFlags::RDWR, Mode::empty())
                .map_err(os_error(OPERATION))?;
            match try_lock_file(stream.as_fd()) {
                Err(VfsError::Locked) => return Ok(false),
                locked => locked?,
            }
            rustix::fs::unlinkat(directory, name.as_str(), AtFlags::empty())
                .map_err(os_error(OPERATION))?;
        }
        match rustix::fs::unlinkat(self.root(), stream_directory_path(owner), AtFlags::REMOVEDIR) {
            Ok(()) => Ok(true),
            Err(Errno::NOENT | Errno::NOTEMPTY | Errno::EXIST) => Ok(false),
            Err(errno) => Err(os_error(OPERATION)(errno)),
        }
    }
}

/// Records the time of this search, from which the pause until the next one begins.
fn end_search(search: &OwnedFd) -> VfsResult<()> {
    let now = Timespec { tv_sec: 0, tv_nsec: rustix::fs::UTIME_NOW };
    let times = Timestamps { last_access: now, last_modification: now };
    rustix::fs::futimens(search, &times).map_err(os_error(OPERATION))
}

/// Records the path of a file in the directory of its streams, and resets the number of searches that missed it.
fn record_path(directory: BorrowedFd<'_>, path: &[u8]) {
    let target = FsObject::Open(directory);
    let recorded = target
        .set_attribute(PATH_ATTRIBUTE, path, XattrFlags::empty())
        .and_then(|()| target.remove_attribute(MISSED_ATTRIBUTE));
    if let Err(error) = recorded {
        tracing::debug!(%error, "cannot record the path of a file with streams");
    }
}

/// Opens an object below a directory, on any file system.
fn open_beneath_any_mount(
    dir: BorrowedFd<'_>,
    path: &OsStr,
    flags: OFlags,
) -> Result<OwnedFd, Errno> {
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_MAGICLINKS | ResolveFlags::NO_SYMLINKS;
    retry(|| rustix::fs::openat2(dir, path, flags | OFlags::CLOEXEC, Mode::empty(), resolve))
}

/// The owners of the external streams to which the attributes of a file point.
fn owners_in(file: BorrowedFd<'_>) -> VfsResult<Vec<u128>> {
    let target = FsObject::Handle(file);
    let mut owners = Vec::new();
    for attribute in target.attribute_names().map_err(os_error(OPERATION))? {
        if attribute::stream_name(&attribute).is_none() {
            continue;
        }
        let value = target.attribute(&attribute).map_err(os_error(OPERATION))?;
        if let Some((StreamContent::External(pointer), _)) = value.map(StreamContent::decode) {
            owners.push(pointer.owner);
        }
    }
    Ok(owners)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::sync::Arc;

    use bytes::Bytes;
    use holdfast_proto::types::VolumeId;

    use super::*;
    use crate::conformance::{ISSUER, TestVolume};
    use crate::local::streams::tests::CHILD_PROCESS_LOCK;
    use crate::local::tests::ScratchDirectory;

    #[tokio::test]
    async fn streams_of_files_that_were_deleted_on_the_host_are_collected() {
        let _guard = CHILD_PROCESS_LOCK.lock().await;
        let scratch = ScratchDirectory::new();
        let volume = LocalVolume::open(scratch.path(), VolumeId(7)).unwrap();
        let fixture = TestVolume::new(Arc::new(volume.clone())).await;
        for name in ["gone", "moved", "stays"] {
            let file =
                fixture.root.child_dir(name, fixture.create_file(&fixture.root, name, "").await);
            let stream = fixture.vfs.create_stream(ISSUER, &file, ":a", None).await.unwrap();
            let open = fixture.open(&file.child(":a", stream)).await;
            open.write_at(0, Bytes::from(vec![7; 4000]), false).await.unwrap();
        }
        let at = |name: &str| scratch.path().join(name);
        let directory_count = || fs::read_dir(at(STREAMS_DIRECTORY)).unwrap().count();
        fs::remove_file(at("gone")).unwrap();
        fs::create_dir(at("dir")).unwrap();
        fs::rename(at("moved"), at("dir/moved")).unwrap();
        let search = async |interval| volume.collect_streams(interval, || true).await.unwrap();
        for removed in [0, 0, 1] {
            assert_eq!(directory_count(), 3);
            assert_eq!(search(Duration::ZERO).await, removed);
        }
        assert_eq!(directory_count(), 2);
        // The file that was moved is found at its new path from now on.
        assert!(volume.state.displaced_owners().unwrap().is_empty());
        fs::remove_file(at("stays")).unwrap();
        assert_eq!(search(Duration::from_secs(3600)).await, 0, "a short while ago");
        let missed = volume.state.displaced_owners().unwrap();
        assert_eq!(volume.state.record_misses(&missed), Ok(0));
        assert_eq!(volume.state.record_misses(&missed), Ok(0));
        // Another process is just storing a stream in that directory.
        let directory = at(&stream_directory_path(*missed.first().unwrap()));
        let stream = fs::read_dir(directory).unwrap().next().unwrap().unwrap().path();
        let stream = fs::File::options().write(true).open(stream).unwrap();
        try_lock_file(stream.as_fd()).unwrap();
        assert_eq!(volume.state.record_misses(&missed), Ok(0));
        drop(stream);
        assert_eq!(volume.state.record_misses(&missed), Ok(1));
        assert_eq!(directory_count(), 1);
    }
}
