//! Streams in files of their own. A hidden directory of the volume has one directory for each file with such
//! streams, named after the file's id. Each stream in it is a file that is named after the id of the stream.
//!
//! A crash can leave a file to which no pointer leads. It is overwritten when the stream is moved
//! there again, and removed with its owner, or by [`super::garbage_collection`].

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use holdfast_proto::types::FileKey;
use rustix::fs::{AtFlags, Mode, OFlags, Statx, XattrFlags};
use rustix::io::Errno;

use super::ContentSource;
use super::attribute::{StreamPointer, stream_name};
use crate::byte_names::decode_name;
use crate::local::copying;
use crate::local::errno::os_error;
use crate::local::fs_object::FsObject;
use crate::local::identity::has_birth_time;
use crate::local::open_fd::{FdAccess, try_lock_file};
use crate::local::sync_calls;
use crate::local::volume::{
    DIRECTORY_MODE, FILE_MODE, VolumeState, birth_time, last_write, open_beneath, retry,
};
use crate::local::walk::for_each_name;
use crate::name_rules::STREAMS_DIRECTORY;
use crate::{VfsError, VfsResult};

/// Attribute by which a stream's file identifies itself. A copy has another inode.
pub(super) const FINGERPRINT_ATTRIBUTE: &str = "user.holdfast.stream";

pub(super) fn stream_directory_path(owner: u128) -> String {
    format!("{STREAMS_DIRECTORY}/{owner:032x}")
}

pub(super) fn stream_file_path(pointer: &StreamPointer) -> String {
    format!("{}/{:016x}", stream_directory_path(pointer.owner), pointer.id)
}

impl VolumeState {
    /// Opens the file of an external stream of the open file `owner`, or the copy that came with a
    /// copy of the volume. A snapshot has its own directories of streams.
    pub(super) fn open_external(
        &self,
        owner: BorrowedFd<'_>,
        pointer: &StreamPointer,
        access: FdAccess,
    ) -> VfsResult<OwnedFd> {
        const OPERATION: &str = "open an external stream";
        let flags = match access {
            FdAccess::ReadOnly => OFlags::RDONLY,
            FdAccess::ReadWrite => OFlags::RDWR,
        };
        let path = match self.snapshot_of(owner).map_err(os_error(OPERATION))? {
            Some(snapshot) => format!("{snapshot}/{}", stream_file_path(pointer)),
            None => stream_file_path(pointer),
        };
        let opened =
            open_beneath(self.root(), &path, flags, Mode::empty()).map_err(os_error(OPERATION))?;
        self.profile.avoid_stale_data(opened.as_fd()).map_err(os_error(OPERATION))?;
        Ok(opened)
    }

    /// The path of the snapshot that contains an open file. `None` for current files.
    fn snapshot_of(&self, file: BorrowedFd<'_>) -> Result<Option<String>, Errno> {
        if self.snapshot_depth == 0 {
            return Ok(None);
        }
        let path = self.path_below_root(file)?;
        let path = decode_name(&path);
        let components = path.split('/').take(self.snapshot_depth).collect::<Vec<_>>();
        Ok(Some(components.join("/")))
    }

    /// The path of an open file below the root, as the kernel reports it.
    pub(in crate::local) fn path_below_root(&self, file: BorrowedFd<'_>) -> Result<Vec<u8>, Errno> {
        let path = |fd| {
            let link = rustix::fs::readlink(FsObject::Open(fd).proc_path(), Vec::new())?;
            Ok::<_, Errno>(link.into_bytes())
        };
        let root = path(self.root())?;
        let path = path(file)?;
        // Only the root of the host ends with a separator.
        let root = root.strip_suffix(b"/").unwrap_or(&root);
        let below = path.strip_prefix(root).ok_or(Errno::XDEV)?;
        Ok(below.strip_prefix(b"/").unwrap_or(below).to_owned())
    }

    /// Stores a stream of the open file `owner` in a file of its own. The result is stable, and is
    /// not collected as long as the returned descriptor is open.
    pub(super) fn create_external(
        &self,
        owner: BorrowedFd<'_>,
        pointer: &StreamPointer,
        source: &ContentSource<'_>,
    ) -> VfsResult<OwnedFd> {
        const OPERATION: &str = "store an external stream";
        // The directory of streams at the root belongs to the current files.
        if self.snapshot_depth > 0 {
            return Err(VfsError::NoSpace);
        }
        let directory = stream_directory_path(pointer.owner);
        self.ensure_directory(STREAMS_DIRECTORY).map_err(os_error(OPERATION))?;
        self.ensure_directory(&directory).map_err(os_error(OPERATION))?;
        self.record_owner_path(pointer.owner, owner);
        let created = match open_beneath(
            self.root(),
            &stream_file_path(pointer),
            OFlags::RDWR | OFlags::CREATE,
            FILE_MODE,
        ) {
            // The directory was empty, and has just been collected.
            Err(Errno::NOENT) => return Err(VfsError::Locked),
            created => created.map_err(os_error(OPERATION))?,
        };
        try_lock_file(created.as_fd())?;
        if rustix::fs::fstat(&created).map_err(os_error(OPERATION))?.st_nlink == 0 {
            return Err(VfsError::Locked);
        }
        rustix::fs::ftruncate(&created, 0).map_err(os_error(OPERATION))?;
        match source {
            ContentSource::Bytes(content) => write_all(created.as_fd(), 0, content)?,
            ContentSource::File(source) => copy_all(source.as_fd(), created.as_fd())?,
        }
        let target = FsObject::Open(created.as_fd());
        let stored_fingerprint = fingerprint(&target.statx().map_err(os_error(OPERATION))?);
        target
            .set_attribute(FINGERPRINT_ATTRIBUTE, &stored_fingerprint, XattrFlags::empty())
            .map_err(os_error(OPERATION))?;
        sync_calls::fsync(&created)?;
        sync_calls::sync_result(self.sync_directory(&directory))?;
        Ok(created)
    }

    /// False if the directory of an object's streams need not be looked for. CephFS would ask its metadata server for the
    /// directory, but has the object's attributes in its cache. What a crash has left in the directory is then only collected later.
    pub(in crate::local) fn may_have_external(&self, owner: &FsObject<'_>) -> bool {
        let has_no_stream =
            |names: Vec<String>| names.iter().all(|name| stream_name(name).is_none());
        !(self.profile.is_cephfs() && owner.attribute_names().is_ok_and(has_no_stream))
    }

    /// Removes the file of a stream. Succeeds if there is none.
    pub(super) fn remove_external(&self, pointer: &StreamPointer) -> VfsResult<()> {
        // A pointer in a snapshot also names the stream of the current file. The snapshot's copy goes with the snapshot.
        if self.snapshot_depth > 0 {
            return Ok(());
        }
        match rustix::fs::unlinkat(self.root(), stream_file_path(pointer), AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => Ok(()),
            Err(errno) => Err(os_error("remove an external stream")(errno)),
        }
    }

    /// Removes all external streams of a file that is gone.
    pub(in crate::local) fn remove_all_external(&self, file: FileKey) -> VfsResult<()> {
        const OPERATION: &str = "remove the streams of a file";
        let path = stream_directory_path(file.file);
        let flags = OFlags::RDONLY | OFlags::DIRECTORY;
        let directory = match open_beneath(self.root(), &path, flags, Mode::empty()) {
            Ok(directory) => directory,
            Err(Errno::NOENT) => return Ok(()),
            Err(errno) => return Err(os_error(OPERATION)(errno)),
        };
        let mut names = Vec::new();
        for_each_name(directory.as_fd(), |name| names.push(name.to_owned()))?;
        for name in names.iter().filter(|name| !matches!(name.as_str(), "." | "..")) {
            match rustix::fs::unlinkat(&directory, name.as_str(), AtFlags::empty()) {
                Ok(()) | Err(Errno::NOENT) => {}
                Err(errno) => return Err(os_error(OPERATION)(errno)),
            }
        }
        match rustix::fs::unlinkat(self.root(), path, AtFlags::REMOVEDIR) {
            Ok(()) | Err(Errno::NOENT) => {}
            Err(errno) => return Err(os_error(OPERATION)(errno)),
        }
        sync_calls::sync_result(self.sync_directory(STREAMS_DIRECTORY))
    }

    /// Creates a directory if it is missing, and makes its name stable in any case: another node may
    /// have created it a moment ago.
    fn ensure_directory(&self, path: &str) -> Result<(), Errno> {
        match rustix::fs::mkdirat(self.root(), path, DIRECTORY_MODE) {
            Ok(()) | Err(Errno::EXIST) => {}
            Err(errno) => return Err(errno),
        }
        self.sync_directory(path.rsplit_once('/').map_or(".", |(parent, _)| parent))
    }

    fn sync_directory(&self, path: &str) -> Result<(), Errno> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY;
        rustix::fs::fsync(open_beneath(self.root(), path, flags, Mode::empty())?)
    }
}

/// True if the content of a stream was copied or restored with its whole volume.
pub(super) fn is_copied(content: BorrowedFd<'_>) -> VfsResult<bool> {
    const OPERATION: &str = "read the attributes of an external stream";
    let target = FsObject::Open(content);
    let statx = target.statx().map_err(os_error(OPERATION))?;
    if let Some(stored_fingerprint) =
        target.attribute(FINGERPRINT_ATTRIBUTE).map_err(os_error(OPERATION))?
    {
        return Ok(stored_fingerprint != fingerprint(&statx));
    }
    // An older release created the file without this attribute. Content that is older than its file is a copy.
    Ok(has_birth_time(&statx) && last_write(&statx) < birth_time(&statx))
}

/// Identifies a stream's file among its copies: its inode, and its birth time if that is known.
fn fingerprint(statx: &Statx) -> Vec<u8> {
    let birth_ticks = if has_birth_time(statx) { birth_time(statx).0 } else { 0 };
    [statx.stx_ino.to_le_bytes(), birth_ticks.to_le_bytes()].concat()
}

fn write_all(into: BorrowedFd<'_>, offset: u64, content: &[u8]) -> VfsResult<()> {
    let mut written = 0;
    while written < content.len() {
        match retry(|| rustix::io::pwrite(into, &content[written..], offset + written as u64)) {
            Ok(0) => return Err(VfsError::NoSpace),
            Ok(count) => written += count,
            Err(errno) => return Err(os_error("store an external stream")(errno)),
        }
    }
    Ok(())
}

fn copy_all(source: BorrowedFd<'_>, into: BorrowedFd<'_>) -> VfsResult<()> {
    let len = rustix::fs::fstat(source).map_err(os_error("stat"))?.st_size as u64;
    if copying::copy_range(source, 0, into, 0, len)? {
        return Ok(());
    }
    let mut buffer = vec![0; 1 << 20];
    let mut at = 0;
    loop {
        match retry(|| rustix::io::pread(source, &mut buffer, at))
            .map_err(os_error("read a stream"))?
        {
            0 => return Ok(()),
            read => {
                write_all(into, at, &buffer[..read])?;
                at += read as u64;
            }
        }
    }
}
