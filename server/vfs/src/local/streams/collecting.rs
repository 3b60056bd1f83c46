//! Removal of large streams whose files are gone. When a client deletes a file, its streams are
//! removed, too. When a program on the host deletes a file, its streams stay in their folder.
//!
//! Each folder of streams records the path of its file. If the file is not there, the whole volume is
//! searched for it, slowly and by one node at a time. A search may miss a file that is moved
//! meanwhile. Streams are therefore removed only after several searches without success, a day apart.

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
use super::external::folder_of;
use crate::local::LocalVolume;
use crate::local::closing::LockedFds;
use crate::local::errno::on;
use crate::local::metadata::now;
use crate::local::open_fd::lock;
use crate::local::target::Target;
use crate::local::volume::{FILE_MODE, View, Volume, beneath, last_write, retry};
use crate::local::walk::each_name;
use crate::name_rules::{STREAMS_FOLDER, TRIAL_FOLDER};
use crate::{VfsError, VfsResult};

/// Attribute in which a folder of streams records the path of its file.
const PATH_ATTRIBUTE: &str = "user.holdfast.path";
/// Attribute with the number of successive searches that have not found the file.
const MISSED_ATTRIBUTE: &str = "user.holdfast.missed";
/// Number of searches without success after which the streams are removed.
const SEARCHES: u8 = 3;

/// Lock of the node that searches. Its time of last write is that of the last search.
const SEARCH_FILE: &str = "search";
/// The most files that one search looks for.
const WANTED_MAX: usize = 100_000;
/// After each step, a search pauses for this many times the duration of the step.
const REST_FACTOR: u32 = 9;

const FAILED: &str = "search for files of streams";

impl LocalVolume {
    /// Searches for the files of large streams, unless a node has done so during the last `pause`.
    /// Removes the streams of files that are gone, and returns the number of these files. Ends
    /// early when `goes_on` returns false.
    ///
    /// # Errors
    /// Something in the volume cannot be read. Nothing is removed then.
    pub async fn collect_streams(
        &self,
        pause: Duration,
        goes_on: impl Fn() -> bool + Send,
    ) -> VfsResult<usize> {
        let Some(search) = self.run(move |volume| volume.begin_search(pause)).await? else {
            return Ok(0);
        };
        let mut wanted = self.run(|volume| volume.displaced_streams()).await?;
        let mut left = vec![PathBuf::new()];
        while let Some(dir) = left.pop().filter(|_| !wanted.is_empty()) {
            if !goes_on() {
                return Ok(0);
            }
            let begun = Instant::now();
            let (still_wanted, below) =
                self.run(move |volume| volume.search_folder(&dir, wanted)).await?;
            wanted = still_wanted;
            left.extend(below);
            sleep(begun.elapsed() * REST_FACTOR).await;
        }
        if !goes_on() {
            return Ok(0);
        }
        let removed = self.run(move |volume| volume.remove_missed(&wanted)).await?;
        self.run(move |_| search.0.iter().try_for_each(end_search)).await?;
        Ok(removed)
    }
}

impl Volume {
    /// Takes the lock for a search. `None` if another node searches, or if the last search was less than `pause` ago.
    fn begin_search(&self, pause: Duration) -> VfsResult<Option<LockedFds>> {
        let open = |flags, mode| beneath(self.staging(), SEARCH_FILE, flags | OFlags::RDWR, mode);
        let (search, is_new) = match open(OFlags::CREATE | OFlags::EXCL, FILE_MODE) {
            Err(Errno::EXIST) => (open(OFlags::empty(), Mode::empty()).map_err(on(FAILED))?, false),
            made => (made.map_err(on(FAILED))?, true),
        };
        match lock(search.as_fd()) {
            Err(VfsError::Locked) => return Ok(None),
            locked => locked?,
        }
        let last = last_write(&Target::Open(search.as_fd()).statx().map_err(on(FAILED))?).0;
        let pause = u64::try_from(pause.as_nanos() / 100).unwrap_or(u64::MAX);
        Ok((is_new || last.saturating_add(pause) <= now().0).then(|| LockedFds(vec![search])))
    }

    /// The owners of streams whose files are not at the recorded path.
    fn displaced_streams(&self) -> VfsResult<BTreeSet<u128>> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY;
        let folders = match beneath(self.root(), STREAMS_FOLDER, flags, Mode::empty()) {
            Err(Errno::NOENT) => return Ok(BTreeSet::new()),
            opened => opened.map_err(on(FAILED))?,
        };
        let mut owners = BTreeSet::new();
        each_name(folders.as_fd(), |name| {
            if let Some(owner) = u128::from_str_radix(name, 16).ok().filter(|_| name.len() == 32) {
                owners.insert(owner);
            }
        })?;
        let mut displaced = BTreeSet::new();
        for owner in owners {
            if displaced.len() < WANTED_MAX && !self.is_in_place(owner)? {
                displaced.insert(owner);
            }
        }
        Ok(displaced)
    }

    /// True if the file whose streams are in the folder of `owner` is still at the recorded path.
    fn is_in_place(&self, owner: u128) -> VfsResult<bool> {
        let Some(folder) = self.folder_of_streams(owner)? else { return Ok(true) };
        let path = Target::Open(folder.as_fd()).attribute(PATH_ATTRIBUTE).map_err(on(FAILED))?;
        let Some(path) = path else { return Ok(false) };
        match open_any(self.root(), OsStr::from_bytes(&path), OFlags::PATH | OFlags::NOFOLLOW) {
            Ok(file) => Ok(owners_in(file.as_fd())?.contains(&owner)),
            Err(_) => Ok(false),
        }
    }

    fn folder_of_streams(&self, owner: u128) -> VfsResult<Option<OwnedFd>> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY;
        match beneath(self.root(), &folder_of(owner), flags, Mode::empty()) {
            Err(Errno::NOENT) => Ok(None),
            opened => opened.map(Some).map_err(on(FAILED)),
        }
    }

    /// Records the path of a file in the folder of its streams. If that fails, a search will find the file.
    pub(super) fn note_owner(&self, owner: u128, file: BorrowedFd<'_>) {
        let path = self.path_below_root(file);
        if let (Ok(path), Ok(Some(folder))) = (path, self.folder_of_streams(owner)) {
            note_path(folder.as_fd(), &path);
        }
    }

    /// Examines everything in a folder. Returns the owners that are still missing, and the folders below.
    fn search_folder(
        &self,
        dir: &Path,
        mut wanted: BTreeSet<u128>,
    ) -> VfsResult<(BTreeSet<u128>, Vec<PathBuf>)> {
        let mut below = Vec::new();
        let path = if dir.as_os_str().is_empty() { OsStr::new(".") } else { dir.as_os_str() };
        let opened = match open_any(self.root(), path, OFlags::RDONLY | OFlags::DIRECTORY) {
            // The folder was removed or moved since its name was read.
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => return Ok((wanted, below)),
            opened => opened.map_err(on(FAILED))?,
        };
        self.find_owners(opened.as_fd(), dir, &mut wanted)?;
        let unread =
            |error: std::io::Error| on(FAILED)(Errno::from_io_error(&error).unwrap_or(Errno::IO));
        let itself = Target::Open(opened.as_fd()).own_path();
        for entry in std::fs::read_dir(OsStr::from_bytes(&itself)).map_err(unread)? {
            let name = entry.map_err(unread)?.file_name();
            if dir.as_os_str().is_empty() && self.is_own(&name) {
                continue;
            }
            let flags = OFlags::PATH | OFlags::NOFOLLOW;
            let found = match open_any(opened.as_fd(), &name, flags) {
                Err(Errno::NOENT) => continue,
                found => found.map_err(on(FAILED))?,
            };
            let kind = Target::Handle(found.as_fd()).statx().map_err(on(FAILED))?.stx_mode;
            match rustix::fs::FileType::from_raw_mode(kind.into()) {
                rustix::fs::FileType::Directory => below.push(dir.join(name)),
                rustix::fs::FileType::RegularFile => {
                    self.find_owners(found.as_fd(), &dir.join(name), &mut wanted)?;
                }
                _ => {}
            }
        }
        Ok((wanted, below))
    }

    /// True for names at the root that contain no files of clients. The staging folder does contain
    /// some: open files that have lost their names.
    fn is_own(&self, name: &OsStr) -> bool {
        let View::Now { snapshots } = &self.view else { return false };
        name == STREAMS_FOLDER
            || name == TRIAL_FOLDER
            || snapshots.as_ref().is_some_and(|own| name == own.as_str())
    }

    /// Removes the owners from `wanted` whose streams belong to this file.
    fn find_owners(
        &self,
        file: BorrowedFd<'_>,
        path: &Path,
        wanted: &mut BTreeSet<u128>,
    ) -> VfsResult<()> {
        for owner in owners_in(file)? {
            if wanted.remove(&owner)
                && let Some(folder) = self.folder_of_streams(owner)?
            {
                note_path(folder.as_fd(), path.as_os_str().as_bytes());
            }
        }
        Ok(())
    }

    /// Counts a search without success for each of these owners. Removes the streams of those that
    /// were missed often enough.
    fn remove_missed(&self, missed: &BTreeSet<u128>) -> VfsResult<usize> {
        let mut removed = 0;
        for owner in missed {
            let Some(folder) = self.folder_of_streams(*owner)? else { continue };
            let target = Target::Open(folder.as_fd());
            let before = target.attribute(MISSED_ATTRIBUTE).map_err(on(FAILED))?;
            let count = before.and_then(|count| count.first().copied()).unwrap_or(0) + 1;
            if count < SEARCHES {
                target
                    .set_attribute(MISSED_ATTRIBUTE, &[count], XattrFlags::empty())
                    .map_err(on(FAILED))?;
            } else if self.remove_folder_of(*owner, folder.as_fd())? {
                removed += 1;
            }
        }
        Ok(removed)
    }

    /// Removes a folder of streams. Stops at a stream that is locked, because a node is just storing it there.
    fn remove_folder_of(&self, owner: u128, folder: BorrowedFd<'_>) -> VfsResult<bool> {
        let mut names = Vec::new();
        each_name(folder, |name| names.push(name.to_owned()))?;
        for name in names.iter().filter(|name| !matches!(name.as_str(), "." | "..")) {
            let stream = beneath(folder, name, OFlags::RDWR, Mode::empty()).map_err(on(FAILED))?;
            match lock(stream.as_fd()) {
                Err(VfsError::Locked) => return Ok(false),
                locked => locked?,
            }
            rustix::fs::unlinkat(folder, name.as_str(), AtFlags::empty()).map_err(on(FAILED))?;
        }
        match rustix::fs::unlinkat(self.root(), folder_of(owner), AtFlags::REMOVEDIR) {
            Ok(()) => Ok(true),
            Err(Errno::NOENT | Errno::NOTEMPTY | Errno::EXIST) => Ok(false),
            Err(errno) => Err(on(FAILED)(errno)),
        }
    }
}

/// Records the time of this search, from which the pause until the next one begins.
fn end_search(search: &OwnedFd) -> VfsResult<()> {
    let now = Timespec { tv_sec: 0, tv_nsec: rustix::fs::UTIME_NOW };
    let times = Timestamps { last_access: now, last_modification: now };
    rustix::fs::futimens(search, &times).map_err(on(FAILED))
}

/// Records the path of a file in the folder of its streams, and resets the number of searches that missed it.
fn note_path(folder: BorrowedFd<'_>, path: &[u8]) {
    let target = Target::Open(folder);
    let noted = target
        .set_attribute(PATH_ATTRIBUTE, path, XattrFlags::empty())
        .and_then(|()| target.remove_attribute(MISSED_ATTRIBUTE));
    if let Err(error) = noted {
        tracing::debug!(%error, "cannot record the path of a file with streams");
    }
}

/// Opens an object below a directory, on any file system.
fn open_any(dir: BorrowedFd<'_>, path: &OsStr, flags: OFlags) -> Result<OwnedFd, Errno> {
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_MAGICLINKS | ResolveFlags::NO_SYMLINKS;
    retry(|| rustix::fs::openat2(dir, path, flags | OFlags::CLOEXEC, Mode::empty(), resolve))
}

/// The owners of the external streams to which the attributes of a file point.
fn owners_in(file: BorrowedFd<'_>) -> VfsResult<Vec<u128>> {
    let target = Target::Handle(file);
    let mut owners = Vec::new();
    for attribute in target.attribute_names().map_err(on(FAILED))? {
        if attribute::stream_of(&attribute).is_none() {
            continue;
        }
        let value = target.attribute(&attribute).map_err(on(FAILED))?;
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
    use crate::conformance::{BY, Bench};
    use crate::local::tests::Scratch;

    #[tokio::test]
    async fn streams_of_files_that_were_deleted_on_the_host_are_collected() {
        let scratch = Scratch::new();
        let volume = LocalVolume::open(scratch.path(), VolumeId(7)).unwrap();
        let bench = Bench::new(Arc::new(volume.clone())).await;
        for name in ["gone", "moved", "stays"] {
            let file = bench.root.child_dir(name, bench.file(&bench.root, name, "").await);
            let stream = bench.vfs.create_stream(BY, &file, ":a", None).await.unwrap();
            let open = bench.open(&file.child(":a", stream)).await;
            open.write_at(0, Bytes::from(vec![7; 4000]), false).await.unwrap();
        }
        let at = |name: &str| scratch.path().join(name);
        let kept = || fs::read_dir(at(STREAMS_FOLDER)).unwrap().count();
        fs::remove_file(at("gone")).unwrap();
        fs::create_dir(at("dir")).unwrap();
        fs::rename(at("moved"), at("dir/moved")).unwrap();
        let search = async |pause| volume.collect_streams(pause, || true).await.unwrap();
        for removed in [0, 0, 1] {
            assert_eq!(kept(), 3);
            assert_eq!(search(Duration::ZERO).await, removed);
        }
        assert_eq!(kept(), 2);
        // The file that was moved is found at its new path from now on.
        assert!(volume.0.displaced_streams().unwrap().is_empty());
        fs::remove_file(at("stays")).unwrap();
        assert_eq!(search(Duration::from_secs(3600)).await, 0, "a short while ago");
        let missed = volume.0.displaced_streams().unwrap();
        assert_eq!(volume.0.remove_missed(&missed), Ok(0));
        assert_eq!(volume.0.remove_missed(&missed), Ok(0));
        // Another process is just storing a stream in that folder.
        let folder = at(&folder_of(*missed.first().unwrap()));
        let stream = fs::read_dir(folder).unwrap().next().unwrap().unwrap().path();
        let stream = fs::File::options().write(true).open(stream).unwrap();
        lock(stream.as_fd()).unwrap();
        assert_eq!(volume.0.remove_missed(&missed), Ok(0));
        drop(stream);
        assert_eq!(volume.0.remove_missed(&missed), Ok(1));
        assert_eq!(kept(), 1);
    }
}
