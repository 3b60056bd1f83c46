//! The volume itself: its root, its staging folder, and the opening of paths.
//!
//! Every path is opened by `openat2` beneath the root, without following any link. It may lead into
//! other file systems that are mounted below ([`super::file_system`]).

use std::collections::BTreeMap;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;
use std::sync::Weak;

use bytes::Bytes;
use holdfast_proto::fsctl::ReparseTag;
use holdfast_proto::types::{FileAttributes, FileKey, FileTime, VolumeId};
use parking_lot::Mutex;
use rustix::fs::{AtFlags, CWD, FileType, Mode, OFlags, ResolveFlags, Statx, XattrFlags};
use rustix::io::Errno;

use super::attribute_cache::{AttributeCache, tells_changes_apart};
use super::closing::{CloseQueues, StorageFd};
use super::create;
use super::dos_attributes::{DOS_ATTRIBUTE, DosAttributes};
use super::errno::on;
use super::file_system::profile_of;
use super::hidden_folders::{folds_names, open_staging};
use super::host_changes::{HostWatches, watch_scope};
use super::identity::{self, Identity, OF_THE_PAST, Subvolume, has_birth_time};
use super::in_memory;
use super::journal::{Device, journaled_device};
use super::listing::KeptNames;
use super::metadata::room_of_extended;
use super::name_cache::NameCache;
use super::node_staging::OpenStagings;
use super::pool::Pool;
use super::profile::Profile;
use super::refusal::VolumeRefusal;
use super::reparse;
use super::security::{Security, has_security, is_open_to_everybody};
use super::sparse;
use super::sync_group::{Lost, SyncGroup};
use super::target::Target;
use super::thread_role::debug_assert_may_call_storage;
use super::volume_mark::VolumeMark;
use crate::byte_names::{bytes_of, text_of};
use crate::{
    DirRef, FileKind, FileRef, FileStat, FileTimes, VfsError, VfsResult, VolumePath, WatchScope,
    shown_attributes,
};

/// Mode with which files are created: no access for other users of the host. See [`super::inherited`].
pub(super) const FILE_MODE: Mode = Mode::RUSR.union(Mode::WUSR);
/// Mode with which directories are created: no access for other users of the host.
pub(super) const DIRECTORY_MODE: Mode = Mode::RWXU;

/// Types of file systems in `statfs`.
pub(super) const EXT4: u64 = 0xef53;
pub(super) const XFS: u64 = 0x5846_5342;
pub(super) const BTRFS: u64 = 0x9123_683e;
pub(super) const TMPFS: u64 = 0x0102_1994;

/// An attribute of the staging folder that tests what the file system can do.
const PROBE: &str = "user.holdfast.probe";

/// Longer paths are opened in pieces: the kernel takes 4,095 bytes at once.
const PATH_PIECE: usize = 4000;

/// The part of a volume that is accessed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum View {
    /// The current files. The folder of snapshots is hidden, if there is one.
    Now { snapshots: Option<String> },
    /// The files in snapshots.
    Past,
}

/// The part of an object's stat data that has to be current. Asking a cluster file system for more costs a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum StatFields {
    /// Device, inode and kind, which never change.
    Identity,
    /// Owner and mode as well.
    Permissions,
    All,
}

/// State that all operations on one volume share.
#[derive(Debug)]
pub(super) struct Volume {
    pub(super) id: VolumeId,
    /// Absolute path of the root on this host, as it was configured.
    pub(super) path: String,
    pub(super) view: View,
    /// Number of path components that lead to the root of a snapshot; 0 for current files.
    pub(super) snapshot_depth: usize,
    root: StorageFd,
    pub(super) root_key: FileKey,
    staging: StorageFd,
    pub(super) node_stagings: OpenStagings,
    pub(super) identity: Identity,
    /// The subvolume that contains the root.
    pub(super) subvolume: Subvolume,
    /// The storage may find the server's own folders under other spellings of their names.
    pub(super) folds_names: bool,
    /// Files can be created without a name and get one later.
    pub(super) names_later: bool,
    /// A local file system, which holds inode and attributes of an open file in memory: they can be read without
    /// leaving the task. On other ones, reading them may mean waiting for another host.
    pub(super) stats_at_once: bool,
    /// The profile of the file system that contains the root.
    pub(super) profile: Profile,
    /// The device of the root, if new objects on it become stable with their names.
    pub(super) journaled: Option<Device>,
    /// Every change of a file gives it another change time.
    changes_exactly: bool,
    kept_attributes: AttributeCache<DosAttributes>,
    kept_security: AttributeCache<Security>,
    kept_rooms: AttributeCache<u32>,
    /// Bytes that the file system counts as a file's allocated space, but uses for its attributes.
    /// 0 if there are none.
    attributes_room: u64,
    /// Files can share blocks.
    pub(super) shares_blocks: bool,
    /// Held while attributes and creation time are read and written back, because they share one value.
    pub(super) dos_attributes: Mutex<()>,
    pub(super) pool: Pool,
    pub(super) close_queues: CloseQueues,
    /// Names that listings have read ahead.
    pub(super) kept_names: KeptNames,
    /// Cached names of large directories.
    pub(super) spellings: NameCache,
    pub(super) host_watches: Mutex<HostWatches>,
    /// The scope of a watch on the root.
    pub(super) watch_scope: WatchScope,
    /// Syncs of directories under way.
    pub(super) dir_syncs: Mutex<BTreeMap<FileKey, Weak<SyncGroup>>>,
    /// The error of the first sync of a directory that failed. From then on, the volume makes no
    /// name stable: descriptors of directories are opened for each sync, so that a later one could
    /// succeed without having written what this one lost.
    pub(super) names_lost: Lost,
}

impl Volume {
    /// Opens a directory as a volume, and creates its staging folder if it is missing.
    pub(super) fn open(path: &Path, id: VolumeId, view: View) -> Result<Volume, VolumeRefusal> {
        let at = || path.to_path_buf();
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let root = rustix::fs::openat(CWD, path, flags, Mode::empty())
            .map_err(|errno| VolumeRefusal::Root { path: at(), reason: errno.to_string() })?;
        beneath(root.as_fd(), ".", OFlags::PATH | OFlags::DIRECTORY, Mode::empty())
            .map_err(|errno| VolumeRefusal::NoOpenat2 { path: at(), reason: errno.to_string() })?;
        Target::Handle(root.as_fd())
            .attribute_names()
            .map_err(|errno| VolumeRefusal::NoProc { reason: errno.to_string() })?;
        let unusable = |errno: Errno| VolumeRefusal::Root { path: at(), reason: errno.to_string() };
        let no_attributes = |errno: Errno| VolumeRefusal::NoExtendedAttributes {
            path: at(),
            reason: errno.to_string(),
        };
        let target = Target::Open(root.as_fd());
        let statx = target.statx().map_err(unusable)?;
        let profile = profile_of(root.as_fd(), &statx).map_err(unusable)?;
        let marked = VolumeMark::read_in(root.as_fd())
            .map_err(|error| VolumeRefusal::Mark { path: at(), reason: error.to_string() })?;
        let identity = match marked {
            Some(mark) => mark.identity,
            None => Identity::first_choice(root.as_fd(), profile).map_err(no_attributes)?,
        };
        let staging = open_staging(root.as_fd())
            .map_err(|errno| VolumeRefusal::Staging { path: at(), reason: errno.to_string() })?;
        probe_attributes(staging.as_fd()).map_err(no_attributes)?;
        let subvolume = Subvolume::of(&target, &statx).map_err(unusable)?;
        let root_id = identity.on(profile).file_id(&target, &statx).map_err(no_attributes)?;
        identity.must_be_kept_to(has_birth_time(&statx))?;
        let root_id = root_id | if view == View::Past { OF_THE_PAST } else { 0 };
        let stats_at_once = is_one_of(root.as_fd(), &[EXT4, XFS, BTRFS, TMPFS]);
        let changes_exactly = is_one_of(root.as_fd(), &[EXT4, XFS, BTRFS]);
        let at_once = changes_exactly && tells_changes_apart(&Target::Open(staging.as_fd()), PROBE);
        let said = std::path::absolute(path).unwrap_or_else(|_| at());
        let close_queues = CloseQueues::default();
        Ok(Volume {
            id,
            path: text_of(said.as_os_str().as_encoded_bytes()).into_owned(),
            view,
            snapshot_depth: 0,
            stats_at_once,
            profile,
            watch_scope: watch_scope(root.as_fd()),
            journaled: journaled_device(root.as_fd()),
            changes_exactly,
            kept_attributes: AttributeCache::new(at_once),
            kept_security: AttributeCache::new(at_once),
            kept_rooms: AttributeCache::new(at_once),
            attributes_room: attributes_room(root.as_fd()),
            shares_blocks: sparse::shares_blocks(staging.as_fd()),
            folds_names: folds_names(root.as_fd()),
            names_later: create::names_later(staging.as_fd()),
            root: close_queues.adopt(root, &statx),
            root_key: FileKey { volume: id, file: root_id },
            staging: close_queues.adopt(staging, &statx),
            identity,
            subvolume,
            dos_attributes: Mutex::default(),
            pool: Pool::default(),
            close_queues,
            node_stagings: Mutex::default(),
            kept_names: KeptNames::default(),
            spellings: NameCache::default(),
            host_watches: Mutex::default(),
            dir_syncs: Mutex::default(),
            names_lost: Lost::new(),
        })
    }

    /// The volume's root.
    pub(super) fn root(&self) -> BorrowedFd<'_> {
        self.root.as_fd()
    }

    /// The staging folder.
    pub(super) fn staging(&self) -> BorrowedFd<'_> {
        self.staging.as_fd()
    }

    /// The key of an object.
    pub(super) fn key_of(&self, target: &Target<'_>, statx: &Statx) -> VfsResult<FileKey> {
        let id = self.identity_of(statx).file_id(target, statx).map_err(on("read a file's id"))?;
        self.key_from_id(id, target, statx)
    }

    /// How the object whose stat data is `statx` is identified.
    pub(super) fn identity_of(&self, statx: &Statx) -> Identity {
        // The kernel's CephFS client gives each snapshot a device number of its own.
        let is_same_storage = self.subvolume.has(statx) || self.view == View::Past;
        self.identity.on(if is_same_storage { self.profile } else { Profile::Other })
    }

    /// The key of an object that has the id `id` within its file system.
    pub(super) fn key_from_id(
        &self,
        id: u128,
        target: &Target<'_>,
        statx: &Statx,
    ) -> VfsResult<FileKey> {
        let file = id ^ self.subvolume.difference(target, statx).map_err(on("read a file's id"))?;
        let file = if self.view == View::Past { file | OF_THE_PAST } else { file };
        Ok(FileKey { volume: self.id, file })
    }

    /// True if `id` identifies the object by the other method, or if it is the id of the original
    /// of a file in a snapshot. Streams that were stored under this id belong to the object.
    pub(super) fn was_identified_as(&self, target: &Target<'_>, id: u128) -> VfsResult<bool> {
        const FAILED: &str = "read a file's id";
        let statx = target.statx().map_err(on(FAILED))?;
        // In a snapshot, subvolumes have other numbers.
        let ignored = match self.view {
            View::Past => OF_THE_PAST | u128::from(u32::MAX) << 96,
            View::Now { .. } => 0,
        };
        let difference = self.subvolume.difference(target, &statx).map_err(on(FAILED))?;
        let mut known = identity::known_ids(target, &statx).map_err(on(FAILED))?;
        if self.identity_of(&statx) == Identity::Inode {
            known.push(Identity::Inode.file_id(target, &statx).map_err(on(FAILED))?);
        }
        Ok(known.into_iter().any(|known| (known ^ difference ^ id) & !ignored == 0))
    }

    /// All metadata of the object `key`. `None` if its kind is unknown.
    pub(super) fn stat(&self, target: &Target<'_>, key: FileKey) -> VfsResult<Option<FileStat>> {
        self.stat_of(target, &target.statx().map_err(on("statx"))?, key)
    }

    /// All metadata of the object `key`, whose stat data is `statx`. `None` if its kind is unknown.
    pub(super) fn stat_of(
        &self,
        target: &Target<'_>,
        statx: &Statx,
        key: FileKey,
    ) -> VfsResult<Option<FileStat>> {
        let Some(kind) = kind_of(statx) else { return Ok(None) };
        let dos = match kind {
            FileKind::Symlink | FileKind::Special => DosAttributes::default(),
            _ => match self.dos_attributes_of(target, statx) {
                // An object that the server may not read is still listed, and must not hide its neighbours.
                Err(VfsError::AccessDenied) => DosAttributes::default(),
                kept => kept?,
            },
        };
        let kept = dos.attributes.unwrap_or(match kind {
            FileKind::File => FileAttributes::ARCHIVE,
            _ => FileAttributes::NONE,
        });
        let reparse_tag = match kind {
            FileKind::Symlink => ReparseTag::SYMLINK,
            _ if kept.contains(FileAttributes::REPARSE_POINT) => {
                reparse::kept(target)?.map_or(ReparseTag::NONE, |point| point.tag)
            }
            _ => ReparseTag::NONE,
        };
        let kept = match reparse_tag {
            ReparseTag::NONE => kept.without(FileAttributes::REPARSE_POINT),
            _ => kept,
        };
        let is_file = kind == FileKind::File;
        let write = last_write(statx);
        let own_change = last_change(statx);
        Ok(Some(FileStat {
            key,
            file: key,
            kind,
            len: if is_file { statx.stx_size } else { 0 },
            allocated: if is_file {
                self.room_of_data(target, statx).max(dos.allocation)
            } else {
                0
            },
            times: FileTimes {
                creation: dos.creation.unwrap_or_else(|| birth(statx)),
                access: file_time(statx.stx_atime.tv_sec, statx.stx_atime.tv_nsec),
                write,
                change: dos.change.map_or(own_change, |change| change.shown(write)),
            },
            attributes: shown_attributes(kind, kept),
            reparse_tag,
            links: statx.stx_nlink,
        }))
    }

    /// True if what is read from the attributes of this object may be cached: only a local file system has an exact
    /// change time.
    fn caches_attributes_of(&self, statx: &Statx) -> bool {
        self.changes_exactly && self.subvolume.has(statx)
    }

    /// Attributes and creation time that are stored with the object whose stat data is `statx`.
    fn dos_attributes_of(&self, target: &Target<'_>, statx: &Statx) -> VfsResult<DosAttributes> {
        match self.caches_attributes_of(statx) {
            true => self.kept_attributes.get_or_read(statx, || dos_attributes(target)),
            false => dos_attributes(target),
        }
    }

    /// Size of the extended attributes of clients in a listing.
    pub(super) fn room_of_extended(&self, target: &Target<'_>, statx: &Statx) -> VfsResult<u32> {
        match self.caches_attributes_of(statx) {
            true => self.kept_rooms.get_or_read(statx, || room_of_extended(target)),
            false => room_of_extended(target),
        }
    }

    /// The security of the object whose stat data is `statx`.
    pub(super) fn security_of(&self, target: &Target<'_>, statx: &Statx) -> VfsResult<Security> {
        match self.caches_attributes_of(statx) {
            true => self.kept_security.get_or_read(statx, || match kind_of(statx) {
                Some(FileKind::Directory) => {
                    target.read_as_directory(|dir| Security::of(dir, statx))
                }
                _ => Security::of(target, statx),
            }),
            false => Security::of(target, statx),
        }
    }

    /// [`Security::limit`] of a directory through which a path leads.
    pub(super) fn limit_of(&self, dir: &Target<'_>, statx: &Statx) -> VfsResult<Option<Bytes>> {
        if !self.caches_attributes_of(statx) && is_open_to_everybody(dir, statx)? {
            return Ok(None);
        }
        Ok(self.security_of(dir, statx)?.limit)
    }

    /// True if a security descriptor is stored with the object whose stat data is `statx`.
    fn keeps_security(&self, target: &Target<'_>, statx: &Statx) -> bool {
        let cached = self.caches_attributes_of(statx).then(|| match target {
            // Whoever opens the file next needs the descriptor, too.
            Target::Open(_) => self.security_of(target, statx).ok(),
            // A listing may contain more files than the cache.
            Target::Handle(_) | Target::Child(..) => self.kept_security.get(statx),
        });
        cached.flatten().map_or_else(|| has_security(target), |security| security.is_stored)
    }

    /// Opens `path` beneath the root.
    pub(super) fn open_path(&self, path: &VolumePath, flags: OFlags) -> Result<OwnedFd, Errno> {
        let text = path.as_str();
        if text.is_empty() {
            return beneath(self.root(), ".", flags, Mode::empty());
        }
        if text.len() <= PATH_PIECE {
            return beneath(self.root(), text, flags, Mode::empty());
        }
        let mut rest = text;
        let mut dir: Option<OwnedFd> = None;
        loop {
            let from = dir.as_ref().map_or(self.root(), |fd| fd.as_fd());
            if rest.len() <= PATH_PIECE {
                return beneath(from, rest, flags, Mode::empty());
            }
            let cut = rest.as_bytes()[..PATH_PIECE].iter().rposition(|byte| *byte == b'/');
            let (piece, after) = rest.split_at(cut.ok_or(Errno::NAMETOOLONG)?);
            let next = beneath(from, piece, OFlags::PATH | OFlags::DIRECTORY, Mode::empty())?;
            rest = &after[1..];
            dir = Some(next);
        }
    }

    /// AllocationSize: the space that is allocated for data. It is smaller than the length only if there are holes.
    fn room_of_data(&self, target: &Target<'_>, statx: &Statx) -> u64 {
        let counted = statx.stx_blocks.saturating_mul(512);
        let needed = statx.stx_size.next_multiple_of(u64::from(statx.stx_blksize.max(1)));
        let apart =
            counted > needed && self.attributes_room > 0 && self.keeps_security(target, statx);
        if apart { counted.saturating_sub(self.attributes_room).max(needed) } else { counted }
    }

    /// Opens the object at `place` as a handle, if it still has the key of `place`. Also returns its stat data.
    pub(super) fn open_handle(&self, place: &FileRef) -> VfsResult<(OwnedFd, Statx)> {
        self.open_handle_with(place, StatFields::All)
    }

    /// Like [`Volume::open_handle`], for a caller that needs only some of the stat data.
    pub(super) fn open_handle_with(
        &self,
        place: &FileRef,
        fields: StatFields,
    ) -> VfsResult<(OwnedFd, Statx)> {
        let other = |found| VfsError::Replaced { expected: place.key, found };
        let opened = retry_gone(|| self.try_handle_at(&place.path, fields))?;
        let (handle, statx, found) = opened.ok_or(other(None))?;
        if found != place.key {
            return Err(other(Some(found)));
        }
        Ok((handle, statx))
    }

    /// Opens the object to which a path leads, of whatever kind, as a handle.
    pub(super) fn handle_at(
        &self,
        path: &VolumePath,
    ) -> VfsResult<Option<(OwnedFd, Statx, FileKey)>> {
        retry_gone(|| self.try_handle_at(path, StatFields::All))
    }

    fn try_handle_at(
        &self,
        path: &VolumePath,
        fields: StatFields,
    ) -> VfsResult<Option<(OwnedFd, Statx, FileKey)>> {
        let handle = match self.open_path(path, OFlags::PATH | OFlags::NOFOLLOW) {
            Ok(handle) => handle,
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => return Ok(None),
            Err(errno) => return Err(on("open")(errno)),
        };
        let target = Target::Handle(handle.as_fd());
        // Opening the root takes no lookup.
        let fields = if path.as_str().is_empty() { StatFields::All } else { fields };
        let statx = self.statx_after_lookup(&target, fields)?;
        let key = self.key_of(&target, &statx)?;
        Ok(Some((handle, statx, key)))
    }

    /// The stat data of an object that was just opened by its name. ceph-fuse lets the kernel cache no name, and returns
    /// owner and mode with each lookup. Size and times cannot be taken from there: the kernel drops them if another
    /// request overlaps.
    pub(super) fn statx_after_lookup(
        &self,
        target: &Target<'_>,
        fields: StatFields,
    ) -> VfsResult<Statx> {
        let is_cached = match fields {
            StatFields::Identity => self.identity.on(self.profile) == Identity::Inode,
            StatFields::Permissions => self.profile == Profile::CephFuse,
            StatFields::All => false,
        };
        if is_cached {
            let statx = target.statx_with(AtFlags::STATX_DONT_SYNC).map_err(on("statx"))?;
            if self.subvolume.has(&statx) {
                return Ok(statx);
            }
        }
        target.statx().map_err(on("statx"))
    }

    /// Opens a directory as a handle, if it still has the key of `dir`.
    pub(super) fn open_dir(&self, dir: &DirRef) -> VfsResult<OwnedFd> {
        let opened = self.open_handle_with(&dir.place(), StatFields::Identity)?;
        must_be_directory(opened).map(|(handle, _)| handle)
    }

    /// Opens a directory like [`Volume::open_dir`], and returns its [`StatFields::Permissions`], too.
    pub(super) fn open_dir_with_stat(&self, dir: &DirRef) -> VfsResult<(OwnedFd, Statx)> {
        must_be_directory(self.open_handle_with(&dir.place(), StatFields::Permissions)?)
    }
}

fn must_be_directory((handle, statx): (OwnedFd, Statx)) -> VfsResult<(OwnedFd, Statx)> {
    match kind_of(&statx) {
        Some(FileKind::Directory) => Ok((handle, statx)),
        _ => Err(VfsError::NotADirectory),
    }
}

/// Calls `openat2` so that it stays beneath `dir` and follows no link. Mounted file systems are
/// entered like directories.
pub(super) fn beneath(
    dir: BorrowedFd<'_>,
    path: &str,
    flags: OFlags,
    mode: Mode,
) -> Result<OwnedFd, Errno> {
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS | ResolveFlags::NO_MAGICLINKS;
    let path = bytes_of(path);
    let resolve = resolve | in_memory::forbidden();
    retry(|| {
        let opened = rustix::fs::openat2(dir, &*path, flags | OFlags::CLOEXEC, mode, resolve);
        // Not tried again here, in contrast to a path that another process is changing.
        opened.map_err(|errno| if in_memory::is_miss(errno) { Errno::CANCELED } else { errno })
    })
}

/// Repeats a call that was interrupted by a signal, or by a concurrent rename.
pub(super) fn retry<T>(mut call: impl FnMut() -> Result<T, Errno>) -> Result<T, Errno> {
    debug_assert_may_call_storage();
    let mut again = 0;
    loop {
        match call() {
            Err(Errno::INTR) => {}
            Err(Errno::AGAIN) if again < 16 => again += 1,
            other => return other,
        }
    }
}

/// Repeats opening a handle and looking at its object. On NFS, another node can remove the object in between, and put
/// another one in its place.
pub(super) fn retry_gone<T>(mut look: impl FnMut() -> VfsResult<T>) -> VfsResult<T> {
    let mut again = 0;
    loop {
        match look() {
            Err(VfsError::NotFound) if again < 16 => again += 1,
            other => return other,
        }
    }
}

/// The kind of an object. `None` for objects that clients do not see.
pub(super) fn kind_of(statx: &Statx) -> Option<FileKind> {
    match FileType::from_raw_mode(statx.stx_mode.into()) {
        FileType::RegularFile => Some(FileKind::File),
        FileType::Directory => Some(FileKind::Directory),
        FileType::Symlink => Some(FileKind::Symlink),
        FileType::Fifo | FileType::Socket | FileType::CharacterDevice | FileType::BlockDevice => {
            Some(FileKind::Special)
        }
        FileType::Unknown => None,
    }
}

/// Attributes and creation time that are stored with a file.
pub(super) fn dos_attributes(target: &Target<'_>) -> VfsResult<DosAttributes> {
    let value = target.attribute(DOS_ATTRIBUTE).map_err(on("read attributes"))?;
    Ok(value.and_then(|bytes| DosAttributes::decode(&bytes)).unwrap_or_default())
}

/// Birth time of a file. If the file system does not report it, the time of the last write: the
/// file cannot be younger than its data.
pub(super) fn birth(statx: &Statx) -> FileTime {
    let at = if has_birth_time(statx) { statx.stx_btime } else { statx.stx_mtime };
    file_time(at.tv_sec, at.tv_nsec)
}

/// Time of the last change to a file's data, or to the names in a directory.
pub(super) fn last_write(statx: &Statx) -> FileTime {
    file_time(statx.stx_mtime.tv_sec, statx.stx_mtime.tv_nsec)
}

/// Time of the last change to a file's data or metadata.
pub(super) fn last_change(statx: &Statx) -> FileTime {
    file_time(statx.stx_ctime.tv_sec, statx.stx_ctime.tv_nsec)
}

fn file_time(seconds: i64, nanos: u32) -> FileTime {
    FileTime::from_unix(seconds, nanos)
}

/// True if the file system has one of these types.
pub(super) fn is_one_of(root: BorrowedFd<'_>, types: &[u64]) -> bool {
    rustix::fs::fstatfs(root).is_ok_and(|stat| types.contains(&(stat.f_type as u64)))
}

/// Space that ext4 allocates for attributes that do not fit into the inode, and counts as the
/// file's own. A security descriptor never fits. 0 for other file systems.
fn attributes_room(root: BorrowedFd<'_>) -> u64 {
    match rustix::fs::fstatfs(root) {
        Ok(stat) if stat.f_type as u64 == EXT4 => stat.f_bsize as u64,
        _ => 0,
    }
}

/// Tests extended attributes: writes and reads one on the staging folder.
fn probe_attributes(staging: BorrowedFd<'_>) -> Result<(), Errno> {
    let target = Target::Open(staging);
    target.set_attribute(PROBE, b"1", XattrFlags::empty())?;
    match target.attribute(PROBE)? {
        Some(_) => Ok(()),
        None => Err(Errno::OPNOTSUPP),
    }
}
