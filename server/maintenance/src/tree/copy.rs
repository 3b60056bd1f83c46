//! Copies trees with all that clients can see of them: data, holes, hard links, ACLs, streams and times.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::rc::Rc;

use holdfast_system::files::with_path;
use holdfast_terminal::CommandResult;
use holdfast_terminal::progress_poller::ProgressPoller;
use holdfast_vfs::byte_names::encode_name;
use holdfast_vfs::local::restore::{ObjectMetadata, entry_names, open_directory};
use holdfast_vfs::local::subvolumes;
use holdfast_vfs::name_rules::is_internal_directory;
use rustix::fs::{AtFlags, FileType, Gid, Mode, Timespec, Timestamps, Uid};
use rustix::io::Errno;

use super::content::{copy_file, copy_storage_flags};
use super::paths::path_by_descriptor;
use super::streams::StreamCopier;
use super::walk::{Entry, Visitor, shown, split_last, walk};

/// Gives an empty directory the content and the metadata of `source`. Large streams are not redirected, so `source`
/// must be a whole volume. `is_excluded` names entries of `source` that are not copied.
pub fn copy_content(
    source: &Path,
    destination: &Path,
    is_excluded: &dyn Fn(&OsStr) -> bool,
) -> CommandResult {
    let open = |path| File::open(path).map(OwnedFd::from).map_err(|error| with_path(path, &error));
    let source = open(source)?;
    let destination = Rc::new(open(destination)?);
    let is_included = |name: &&String| !is_excluded(OsStr::from_bytes(&encode_name(name)));
    let mut copier = TreeCopier::new("copying the files", None);
    for name in entry_names(source.as_fd())?.iter().filter(is_included) {
        copier.copy((source.as_fd(), name), &destination, name)?;
    }
    Ok(ObjectMetadata::read(source.as_fd())?.write(destination.as_fd())?)
}

pub struct TreeCopier {
    activity: &'static str,
    progress: ProgressPoller,
    streams: Option<StreamCopier>,
    /// The paths of the directories that become subvolumes.
    pub subvolumes: BTreeSet<String>,
    /// Stores with each copy the times that clients have got from the inode of its source.
    pub keeps_inode_times: bool,
    /// The first copy of each file with several names, by the device and inode of its source.
    linked_files: BTreeMap<(u64, u64), LinkedFile>,
    pub file_count: u64,
}

struct LinkedFile {
    /// The directory that [`TreeCopier::copy`] has copied into.
    top: Rc<OwnedFd>,
    /// On the volume.
    path: String,
    /// Where the path from `top` begins in `path`.
    top_offset: usize,
    /// How many names of the source the copy lacks so far.
    missing_names: usize,
}

impl TreeCopier {
    pub fn new(activity: &'static str, streams: Option<StreamCopier>) -> TreeCopier {
        TreeCopier {
            activity,
            progress: ProgressPoller::without_limit(),
            streams,
            subvolumes: BTreeSet::new(),
            keeps_inode_times: false,
            linked_files: BTreeMap::new(),
            file_count: 0,
        }
    }

    /// Copies an entry into a directory. `path` is where the copy will be on its volume, and ends with the copy's name.
    pub fn copy(
        &mut self,
        source: (BorrowedFd<'_>, &str),
        into: &Rc<OwnedFd>,
        path: &str,
    ) -> CommandResult {
        let top =
            CopiedDirectory { fd: into.try_clone()?, metadata: None, hides_internal_names: false };
        let top_offset = path.len() - split_last(path).1.len();
        walk(&mut Copying { copier: self, into, top_offset }, source, path, &top)
    }

    /// The metadata for a copy of an object.
    pub fn copy_metadata(&mut self, object: BorrowedFd<'_>) -> io::Result<ObjectMetadata> {
        let mut metadata = ObjectMetadata::read(object)?;
        if self.keeps_inode_times {
            metadata.keep_times_of(object)?;
        }
        self.adopt(metadata)
    }

    /// The paths of the copies whose sources have further names, outside of what was copied.
    pub fn separated_links(&self) -> impl Iterator<Item = &str> {
        self.linked_files
            .values()
            .filter(|file| file.missing_names > 0)
            .map(|file| file.path.as_str())
    }

    /// Copies the large streams to which `metadata` points.
    pub fn adopt(&mut self, mut metadata: ObjectMetadata) -> io::Result<ObjectMetadata> {
        if let Some(streams) = &mut self.streams {
            streams.copy_streams_of(&mut metadata)?;
        }
        Ok(metadata)
    }

    /// Creates the empty copy of a directory. `path` is as in [`TreeCopier::copy`].
    pub fn create_directory(
        &self,
        source: BorrowedFd<'_>,
        into: BorrowedFd<'_>,
        path: &str,
    ) -> io::Result<OwnedFd> {
        let (_, name) = split_last(path);
        match self.subvolumes.contains(path) {
            true => subvolumes::create(&path_by_descriptor(into, name))?,
            false => rustix::fs::mkdirat(into, &*encode_name(name), Mode::RWXU)?,
        }
        let directory = open_directory(into, name)?;
        copy_storage_flags(source, directory.as_fd())?;
        Ok(directory)
    }

    fn report(&mut self) {
        self.progress.report(&format!("{}: {} so far", self.activity, self.file_count));
    }

    /// False if the file has no copy yet, or one that a quota keeps from being linked here.
    fn link_to_earlier_copy(
        &mut self,
        entry: &Entry<'_>,
        into: BorrowedFd<'_>,
        name: &str,
    ) -> Result<bool, Errno> {
        let Some(first) = self.linked_files.get_mut(&(entry.stat.st_dev, entry.stat.st_ino)) else {
            return Ok(false);
        };
        let (directory, first_name) = split_last(&first.path[first.top_offset..]);
        let directory = open_directory(&first.top, directory)?;
        match rustix::fs::linkat(
            directory,
            &*encode_name(first_name),
            into,
            &*encode_name(name),
            AtFlags::empty(),
        ) {
            Ok(()) => {
                first.missing_names = first.missing_names.saturating_sub(1);
                Ok(true)
            }
            Err(Errno::XDEV) => {
                eprintln!(
                    "warning: {} is no hard link any more: its other name has another quota",
                    shown(entry.path)
                );
                Ok(false)
            }
            Err(errno) => Err(errno),
        }
    }
}

struct Copying<'c> {
    copier: &'c mut TreeCopier,
    into: &'c Rc<OwnedFd>,
    /// Where the name of the top begins in the paths of entries.
    top_offset: usize,
}

struct CopiedDirectory {
    fd: OwnedFd,
    /// Written last: new entries would change the time, and inherit a POSIX ACL.
    metadata: Option<ObjectMetadata>,
    /// The server has directories of its own at the root of each subvolume.
    hides_internal_names: bool,
}

impl Visitor for Copying<'_> {
    type Directory = CopiedDirectory;

    fn visit(
        &mut self,
        entry: &Entry<'_>,
        parent: &CopiedDirectory,
    ) -> io::Result<Option<(OwnedFd, CopiedDirectory)>> {
        if parent.hides_internal_names && is_internal_directory(entry.name) {
            return Ok(None);
        }
        let copier = &mut *self.copier;
        copier.report();
        let into = parent.fd.as_fd();
        let name = split_last(entry.path).1;
        match entry.kind() {
            FileType::Directory => {
                let source = entry.open()?;
                if subvolumes::is_placeholder(&source) {
                    eprintln!(
                        "warning: {} is left out: the snapshot lacks that subvolume",
                        shown(entry.path)
                    );
                    return Ok(None);
                }
                let fd = copier.create_directory(source.as_fd(), into, entry.path)?;
                let metadata = Some(copier.copy_metadata(source.as_fd())?);
                let hides_internal_names = subvolumes::is_subvolume_root(source.as_fd())
                    || copier.subvolumes.contains(entry.path);
                return Ok(Some((source, CopiedDirectory { fd, metadata, hides_internal_names })));
            }
            FileType::RegularFile if copier.link_to_earlier_copy(entry, into, name)? => {}
            FileType::RegularFile => {
                let source = entry.open()?;
                let metadata = copier.copy_metadata(source.as_fd())?;
                metadata.write(copy_file(source, (into, name), || copier.report())?.as_fd())?;
                if entry.stat.st_nlink > 1 {
                    let first_copy = LinkedFile {
                        top: Rc::clone(self.into),
                        path: entry.path.to_owned(),
                        top_offset: self.top_offset,
                        missing_names: entry.stat.st_nlink as usize - 1,
                    };
                    copier.linked_files.insert((entry.stat.st_dev, entry.stat.st_ino), first_copy);
                }
            }
            FileType::Symlink | FileType::Fifo | FileType::Socket => {
                copy_special_file(entry, into, name)?
            }
            // A copy from another site must not give anybody a way to this host's disks.
            FileType::BlockDevice | FileType::CharacterDevice | FileType::Unknown => {
                eprintln!(
                    "warning: {} is left out: it is a device file, which clients do not see",
                    shown(entry.path)
                );
                return Ok(None);
            }
        }
        copier.file_count += 1;
        Ok(None)
    }

    fn leave(&mut self, _: &Entry<'_>, directory: CopiedDirectory) -> io::Result<()> {
        Ok(directory.metadata.map_or(Ok(()), |metadata| metadata.write(directory.fd.as_fd()))?)
    }
}

/// Copies a symbolic link, a pipe or a socket, none of which can be opened.
fn copy_special_file(entry: &Entry<'_>, into: BorrowedFd<'_>, name: &str) -> Result<(), Errno> {
    let stat = entry.stat;
    let name = &*encode_name(name);
    if entry.kind() == FileType::Symlink {
        let target = rustix::fs::readlinkat(entry.parent, &*encode_name(entry.name), Vec::new())?;
        rustix::fs::symlinkat(target, into, name)?;
    } else {
        rustix::fs::mknodat(into, name, entry.kind(), Mode::from_raw_mode(stat.st_mode), 0)?;
    }
    let user = Uid::from_raw(stat.st_uid);
    let group = Gid::from_raw(stat.st_gid);
    rustix::fs::chownat(into, name, Some(user), Some(group), AtFlags::SYMLINK_NOFOLLOW)?;
    let modified = Timespec { tv_sec: stat.st_mtime, tv_nsec: stat.st_mtime_nsec as _ };
    let times = Timestamps { last_access: modified, last_modification: modified };
    rustix::fs::utimensat(into, name, &times, AtFlags::SYMLINK_NOFOLLOW)
}
