//! Streams in files of their own. A hidden folder of the volume has one folder for each file with such
//! streams, named after the file's id. Each stream in it is a file that is named after the id of the stream.
//!
//! A crash can leave a file to which no pointer leads. It is overwritten when the stream is moved
//! there again, and removed with its owner, or by [`super::collecting`].

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use holdfast_proto::types::FileKey;
use rustix::fs::{AtFlags, Mode, OFlags, Statx, XattrFlags};
use rustix::io::Errno;

use super::Source;
use super::attribute::{Pointer, stream_of};
use crate::byte_names::text_of;
use crate::local::copying;
use crate::local::errno::on;
use crate::local::identity::has_birth_time;
use crate::local::open_fd::lock;
use crate::local::sync_group::sync_failed;
use crate::local::target::Target;
use crate::local::volume::{DIRECTORY_MODE, FILE_MODE, Volume, beneath, birth, last_write, retry};
use crate::local::walk::each_name;
use crate::name_rules::STREAMS_FOLDER;
use crate::{VfsError, VfsResult};

/// Attribute by which a stream's file identifies itself. A copy has another inode.
pub(super) const SELF_ATTRIBUTE: &str = "user.holdfast.stream";

pub(super) fn folder_of(owner: u128) -> String {
    format!("{STREAMS_FOLDER}/{owner:032x}")
}

fn path_of(pointer: &Pointer) -> String {
    format!("{}/{:016x}", folder_of(pointer.owner), pointer.id)
}

impl Volume {
    /// Opens the file of an external stream of the open file `owner`, or the copy that came with a
    /// copy of the volume. A snapshot has its own folders of streams.
    pub(super) fn open_external(
        &self,
        owner: BorrowedFd<'_>,
        pointer: &Pointer,
        write: bool,
    ) -> VfsResult<OwnedFd> {
        const FAILED: &str = "open an external stream";
        let flags = if write { OFlags::RDWR } else { OFlags::RDONLY };
        let path = match self.snapshot_of(owner).map_err(on(FAILED))? {
            Some(snapshot) => format!("{snapshot}/{}", path_of(pointer)),
            None => path_of(pointer),
        };
        let opened = beneath(self.root(), &path, flags, Mode::empty()).map_err(on(FAILED))?;
        self.profile.avoid_stale_data(opened.as_fd()).map_err(on(FAILED))?;
        Ok(opened)
    }

    /// The path of the snapshot that contains an open file. `None` for current files.
    fn snapshot_of(&self, file: BorrowedFd<'_>) -> Result<Option<String>, Errno> {
        if self.snapshot_depth == 0 {
            return Ok(None);
        }
        let path = self.path_below_root(file)?;
        let path = text_of(&path);
        let components = path.split('/').take(self.snapshot_depth).collect::<Vec<_>>();
        Ok(Some(components.join("/")))
    }

    /// The path of an open file below the root, as the kernel reports it.
    pub(super) fn path_below_root(&self, file: BorrowedFd<'_>) -> Result<Vec<u8>, Errno> {
        let path = |fd| {
            let link = rustix::fs::readlink(Target::Open(fd).own_path(), Vec::new())?;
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
        pointer: &Pointer,
        source: &Source<'_>,
    ) -> VfsResult<OwnedFd> {
        const FAILED: &str = "store an external stream";
        let folder = folder_of(pointer.owner);
        self.make_folder(STREAMS_FOLDER).map_err(on(FAILED))?;
        self.make_folder(&folder).map_err(on(FAILED))?;
        self.note_owner(pointer.owner, owner);
        let made =
            match beneath(self.root(), &path_of(pointer), OFlags::RDWR | OFlags::CREATE, FILE_MODE)
            {
                // The folder was empty, and has just been collected.
                Err(Errno::NOENT) => return Err(VfsError::Locked),
                made => made.map_err(on(FAILED))?,
            };
        lock(made.as_fd())?;
        if rustix::fs::fstat(&made).map_err(on(FAILED))?.st_nlink == 0 {
            return Err(VfsError::Locked);
        }
        rustix::fs::ftruncate(&made, 0).map_err(on(FAILED))?;
        match source {
            Source::Bytes(content) => write_all(made.as_fd(), 0, content)?,
            Source::File(source) => copy_all(source.as_fd(), made.as_fd())?,
        }
        let target = Target::Open(made.as_fd());
        let own = self_of(&target.statx().map_err(on(FAILED))?);
        target.set_attribute(SELF_ATTRIBUTE, &own, XattrFlags::empty()).map_err(on(FAILED))?;
        rustix::fs::fsync(&made).map_err(sync_failed)?;
        self.sync_folder(&folder).map_err(sync_failed)?;
        Ok(made)
    }

    /// False if the folder of an object's streams need not be looked for. CephFS would ask its metadata server for the
    /// folder, but has the object's attributes in its cache. What a crash has left in the folder is then only collected later.
    pub(in crate::local) fn may_have_external(&self, owner: &Target<'_>) -> bool {
        let has_no_stream = |names: Vec<String>| names.iter().all(|name| stream_of(name).is_none());
        !(self.profile.is_cephfs() && owner.attribute_names().is_ok_and(has_no_stream))
    }

    /// Removes the file of a stream. Succeeds if there is none.
    pub(super) fn remove_external(&self, pointer: &Pointer) -> VfsResult<()> {
        match rustix::fs::unlinkat(self.root(), path_of(pointer), AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => Ok(()),
            Err(errno) => Err(on("remove an external stream")(errno)),
        }
    }

    /// Removes all external streams of a file that is gone.
    pub(in crate::local) fn remove_all_external(&self, file: FileKey) -> VfsResult<()> {
        const FAILED: &str = "remove the streams of a file";
        let path = folder_of(file.file);
        let flags = OFlags::RDONLY | OFlags::DIRECTORY;
        let folder = match beneath(self.root(), &path, flags, Mode::empty()) {
            Ok(folder) => folder,
            Err(Errno::NOENT) => return Ok(()),
            Err(errno) => return Err(on(FAILED)(errno)),
        };
        let mut names = Vec::new();
        each_name(folder.as_fd(), |name| names.push(name.to_owned()))?;
        for name in names.iter().filter(|name| !matches!(name.as_str(), "." | "..")) {
            match rustix::fs::unlinkat(&folder, name.as_str(), AtFlags::empty()) {
                Ok(()) | Err(Errno::NOENT) => {}
                Err(errno) => return Err(on(FAILED)(errno)),
            }
        }
        match rustix::fs::unlinkat(self.root(), path, AtFlags::REMOVEDIR) {
            Ok(()) | Err(Errno::NOENT) => {}
            Err(errno) => return Err(on(FAILED)(errno)),
        }
        self.sync_folder(STREAMS_FOLDER).map_err(sync_failed)
    }

    /// Creates a folder if it is missing, and makes its name stable in any case: another node may
    /// have created it a moment ago.
    fn make_folder(&self, path: &str) -> Result<(), Errno> {
        match rustix::fs::mkdirat(self.root(), path, DIRECTORY_MODE) {
            Ok(()) | Err(Errno::EXIST) => {}
            Err(errno) => return Err(errno),
        }
        self.sync_folder(path.rsplit_once('/').map_or(".", |(above, _)| above))
    }

    fn sync_folder(&self, path: &str) -> Result<(), Errno> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY;
        rustix::fs::fsync(beneath(self.root(), path, flags, Mode::empty())?)
    }
}

/// True if the content of a stream was copied or restored with its whole volume.
pub(super) fn is_copied(content: BorrowedFd<'_>) -> VfsResult<bool> {
    const FAILED: &str = "read the attributes of an external stream";
    let target = Target::Open(content);
    let statx = target.statx().map_err(on(FAILED))?;
    if let Some(own) = target.attribute(SELF_ATTRIBUTE).map_err(on(FAILED))? {
        return Ok(own != self_of(&statx));
    }
    // An older program created the file without this attribute. Content that is older than its file is a copy.
    Ok(has_birth_time(&statx) && last_write(&statx) < birth(&statx))
}

/// Identifies a stream's file among its copies: its inode, and its birth time if that is known.
fn self_of(statx: &Statx) -> Vec<u8> {
    let made = if has_birth_time(statx) { birth(statx).0 } else { 0 };
    [statx.stx_ino.to_le_bytes(), made.to_le_bytes()].concat()
}

fn write_all(into: BorrowedFd<'_>, offset: u64, content: &[u8]) -> VfsResult<()> {
    let mut written = 0;
    while written < content.len() {
        match retry(|| rustix::io::pwrite(into, &content[written..], offset + written as u64)) {
            Ok(0) => return Err(VfsError::NoSpace),
            Ok(more) => written += more,
            Err(errno) => return Err(on("store an external stream")(errno)),
        }
    }
    Ok(())
}

fn copy_all(source: BorrowedFd<'_>, into: BorrowedFd<'_>) -> VfsResult<()> {
    let len = rustix::fs::fstat(source).map_err(on("stat"))?.st_size as u64;
    if copying::run(source, 0, into, 0, len)? {
        return Ok(());
    }
    let mut buffer = vec![0; 1 << 20];
    let mut at = 0;
    loop {
        match retry(|| rustix::io::pread(source, &mut buffer, at)).map_err(on("read a stream"))? {
            0 => return Ok(()),
            read => {
                write_all(into, at, &buffer[..read])?;
                at += read as u64;
            }
        }
    }
}
