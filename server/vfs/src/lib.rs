//! The storage port: one volume ([`Vfs`]) and one open file or directory ([`VfsFile`]).
//!
//! There are two back ends. [`local`] is a POSIX tree, through Linux. `memory`, a feature, serves unit tests and the simulator;
//! its operations in flight outlive their node. The test suite `conformance` runs against both.
//!
//! This layer is independent of requests, create contexts, leases, share modes, statuses and clients. It makes no
//! decision that affects another node; the caller checks permissions. "Stable" means on stable storage: the change
//! survives a power cut.
//!
//! Invariants:
//! - No operation leaves the volume, and none below a share's root leaves the share. Paths only lead down, and symbolic
//!   links are never followed.
//! - An operation names its object by [`FileKey`]. If the path leads to another object by now, the operation fails with
//!   [`VfsError::Replaced`] and changes nothing.
//! - A step that gives an object its name never replaces another object. The exceptions are [`Vfs::rename`] and
//!   [`Vfs::link`] when the caller gives the key of the object to replace.
//! - A failed sync is reported, and never repeated on the same descriptor.
//!
//! A named stream is an object of its own, with its own key. It belongs to its file as a name belongs to a directory,
//! and its name begins with a colon: `directory/file/:stream`. Operations on names therefore work on streams, too, with
//! the file as the directory. Times, attributes, the security descriptor and the extended attributes belong to the
//! file, whichever stream is open.
//!
//! Dropping a future does not undo its operation, which may still be carried out at once or later. A caller that counts
//! operations in flight must hold the count until the future is ready.

mod apple_double;
pub mod byte_names;
#[cfg(test)]
mod conformance;
pub mod local;
pub mod mac_metadata;
#[cfg(any(test, feature = "memory"))]
pub mod memory;
mod mount_report;
pub mod name_rules;
pub mod name_translation;
pub mod short_names;
pub mod unix_rights;

mod creation;
mod entry;
mod error;
mod file;
mod hash;
mod host_change;
mod issuer;
mod lock_wait;
mod name_cache;
mod name_filter;
mod path;
mod quota;
mod range_clone;
mod reparse;
mod restore;
mod search;
mod snapshot_pattern;
mod snapshot_provider;
mod zeros;

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use holdfast_proto::fsctl::ReparsePoint;
use holdfast_proto::types::{FileAttributes, FileKey, FileTime, VolumeId};

pub use creation::{
    CreateParams, CreatedFile, IntentMarker, MarkedObject, StagedObject, UnixOwner,
};
pub use entry::{
    DirEntry, DirListing, FSCTL_ATTRIBUTES, FileKind, FileStat, FileTimes, SETTABLE_ATTRIBUTES,
    SetTimes, StreamInfo, UnreadableEntry, VolumeStatistics, client_attributes, ea_size,
};
pub use error::{VfsError, VfsResult};
pub use file::VfsFile;
pub use host_change::{HostChange, HostChangeKind, WatchScope};
pub use issuer::IoIssuer;
pub use lock_wait::{LockHolder, LockHolderSource, StorageLock};
pub use mount_report::MountReport;
pub use name_filter::NameFilter;
pub use name_rules::{NameError, check_name, check_stream_name, is_stream};
pub use path::{DirRef, FileRef, MAX_DEPTH, VolumePath};
pub use quota::{DirectoryQuota, QuotaError};
pub use range_clone::RangeCloneId;
pub use reparse::symlink_reparse_point;
pub use restore::{RestoreId, StagedRestore};
pub use search::name_matches;
pub use snapshot_pattern::{SnapshotPattern, SnapshotPatternError};
pub use snapshot_provider::{
    OmissionCause, OmittedSubvolume, SnapshotAccess, SnapshotError, SnapshotProgram,
    SnapshotProvider,
};

/// A name that was added to a directory or removed from it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NameChange {
    pub dir: FileKey,
    /// The name in the storage's spelling.
    pub name: String,
    pub exists: bool,
}

/// The access for which an object is opened. With neither flag, the descriptor allows only metadata operations and
/// listing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct OpenAccess {
    /// Data will be read.
    pub read: bool,
    /// Data will be written, or the size changed.
    pub write: bool,
}

impl OpenAccess {
    /// Metadata and listing only.
    pub const METADATA: OpenAccess = OpenAccess { read: false, write: false };
    /// Reading.
    pub const READ: OpenAccess = OpenAccess { read: true, write: false };
    /// Reading and writing.
    pub const READ_WRITE: OpenAccess = OpenAccess { read: true, write: true };
}

/// Result of resolving a client's path.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ResolvedPath {
    /// The directory that holds, or would hold, the last component.
    pub parent: DirRef,
    /// The last component as the client spelt it.
    pub name: String,
    /// The entry that the last component denotes, in the storage's spelling; `None` if there is none.
    pub leaf: Option<DirEntry>,
    /// The reparse point at the last component, if there is one that clients may see.
    pub reparse_point: Option<ReparsePoint>,
    /// Security descriptors for the access check.
    pub security: PathSecurity,
}

/// Target of a symbolic link of the storage: components joined by `/`, which may include `..`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LinkTarget {
    /// A path from the directory that contains the link.
    Relative(String),
    /// A path from the root of the volume.
    InVolume(String),
    /// A target outside the volume.
    OutsideVolume,
}

/// Self-relative security descriptors. Each is stored with its file, or follows from owner, mode
/// and POSIX ACL ([`unix_rights`]). `None` where the storage has neither.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PathSecurity {
    /// Descriptors for the traverse check: those of the directories from the share's root to the parent that deny
    /// traversal to some users.
    pub traversed: Vec<Bytes>,
    /// Descriptor of the parent directory.
    pub parent: Option<Bytes>,
    /// Descriptor of the object that was found.
    pub leaf: Option<Bytes>,
}

impl ResolvedPath {
    /// Path and key of the object that was found.
    pub fn file_ref(&self) -> Option<FileRef> {
        self.leaf.as_ref().map(|leaf| self.parent.child(&leaf.name, leaf.stat.key))
    }
}

/// A name in a directory, with the key of the object that it must denote.
#[derive(Clone, Copy, Debug)]
pub struct EntryRef<'a> {
    /// The directory.
    pub dir: &'a DirRef,
    /// The name in the storage's spelling.
    pub name: &'a str,
    /// The object that the name must denote.
    pub key: FileKey,
}

/// What a rename does if its new name exists already.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RenameMode {
    /// Fails with [`VfsError::AlreadyExists`]. A link of the file itself counts as the result of an earlier attempt.
    NeverReplace,
    /// Like `NeverReplace`, but also fails for a link of the file itself. Not idempotent, so only for a first attempt.
    Exclusive,
    /// Replaces the file with this key. Any other object there is [`VfsError::Replaced`].
    Replace(FileKey),
}

impl RenameMode {
    /// Fails unless the new name may be a link of the file already.
    fn check_own_link(self) -> VfsResult<()> {
        match self {
            RenameMode::Exclusive => Err(VfsError::AlreadyExists),
            RenameMode::NeverReplace | RenameMode::Replace(_) => Ok(()),
        }
    }
}

/// Result of a successful rename.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RenameResult {
    /// The object has its new name.
    Moved,
    /// The object had its new name already, from an earlier attempt.
    AlreadyMoved,
}

/// Result of a successful removal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RemoveResult {
    /// The name is gone.
    Removed,
    /// The name did not exist any more, because of an earlier attempt.
    AlreadyRemoved,
}

/// Parameters of an overwrite. A file that is overwritten loses its content, extended attributes
/// and streams. A stream that is overwritten loses only its content.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OverwriteParams {
    /// The new attributes, in full.
    pub attributes: FileAttributes,
    /// True for FILE_SUPERSEDE: CreationTime becomes the current time.
    pub supersede: bool,
    /// Space to allocate for the data, in bytes.
    pub allocation: u64,
    /// The new extended attributes.
    pub extended_attributes: Vec<(String, Bytes)>,
    /// Streams that stay, because clients have them open.
    pub streams_in_use: Vec<FileKey>,
    /// True if the result must be stable before the call returns.
    pub stable: bool,
}

/// How thoroughly [`Vfs::probe`] tests the storage.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ProbeDepth {
    /// Any reply suffices, even one from a cache.
    Read,
    /// A stable write to a file that only this node uses.
    Write,
}

/// One volume of the shared storage, as one node sees it.
///
/// Each `name` argument is one component. A new name is checked against the name rules ([`VfsError::InvalidName`]) and
/// stored as it is spelt. The storage does not prevent two names that differ only in case. Callers do: they reserve the
/// name in the cluster, and then search with [`Vfs::resolve`] or [`Vfs::lookup`].
#[async_trait]
pub trait Vfs: Send + Sync + fmt::Debug {
    /// The id that the volume has in the cluster.
    fn volume(&self) -> VolumeId;

    /// True if a file that is unlinked while this host has it open keeps a hidden name in its directory until it is
    /// closed: the "silly rename" of NFS. That name counts as a link, and prevents the removal of the directory.
    fn has_silly_rename(&self) -> bool {
        false
    }

    /// This volume, with paths that resolve to strict security descriptors. `None` if the storage has no Unix rights.
    fn with_strict_permissions(
        &self,
        _strict: unix_rights::StrictPermissions,
    ) -> Option<Arc<dyn Vfs>> {
        None
    }

    /// The storage's quota for the tree of a directory.
    async fn quota(
        &self,
        _issuer: IoIssuer,
        _path: &VolumePath,
    ) -> Result<DirectoryQuota, QuotaError> {
        Err(QuotaError::Unsupported)
    }

    /// Sets or removes the limit of [`Vfs::quota`], in bytes.
    async fn set_quota(
        &self,
        _issuer: IoIssuer,
        _path: &VolumePath,
        _limit: Option<u64>,
    ) -> Result<(), QuotaError> {
        Err(QuotaError::Unsupported)
    }

    /// The directory that a share exports. `share_path` is a path from the root of the volume, in
    /// the storage's spelling.
    async fn share_root(&self, issuer: IoIssuer, share_path: &VolumePath) -> VfsResult<DirRef>;

    /// Walks `components` down from `root`. Each of them is matched exactly first, then case-insensitively, and then as
    /// the short name of a file ([`short_names`]). At least one component is needed; callers handle the root itself.
    ///
    /// If a directory on the path is missing or unsuitable, the result is [`VfsError::PathNotFound`]. A reparse point
    /// on the path is [`VfsError::ReparsePointInPath`]. As the last component, it is returned like any other entry.
    async fn resolve(
        &self,
        issuer: IoIssuer,
        root: &DirRef,
        components: &[&str],
    ) -> VfsResult<ResolvedPath>;

    /// Resolves a path like [`Vfs::resolve`]. The entry of its last component also has its [`DirEntry::ea_size`].
    async fn resolve_with_ea_size(
        &self,
        issuer: IoIssuer,
        root: &DirRef,
        components: &[&str],
    ) -> VfsResult<ResolvedPath> {
        self.resolve(issuer, root, components).await
    }

    /// Resolves a path whose last component the caller will create if it is missing. A miss may be stale: the caller
    /// reserves the name and looks it up again.
    async fn resolve_for_create(
        &self,
        issuer: IoIssuer,
        root: &DirRef,
        components: &[&str],
    ) -> VfsResult<ResolvedPath> {
        self.resolve(issuer, root, components).await
    }

    /// Resolves the destination of a [`Vfs::rename`] or [`Vfs::link`]. A name that exists only in another spelling may
    /// be missed: those calls find it once the caller has reserved the name.
    async fn resolve_rename_target(
        &self,
        issuer: IoIssuer,
        root: &DirRef,
        components: &[&str],
    ) -> VfsResult<ResolvedPath> {
        self.resolve(issuer, root, components).await
    }

    /// Updates cached names after a node of the cluster has added or removed one. Must not block.
    fn notify_name_change(&self, _change: &NameChange) {}

    /// Drops the cached names of these directories, or of all for `None`. Must not block.
    fn invalidate_names(&self, _dirs: Option<&[FileKey]>) {}

    /// Sets the source that an operation queries for the holder of a file lock while it waits for that lock. Without
    /// one, the wait times out after a few seconds.
    fn set_lock_holder_source(&self, _source: Arc<dyn LockHolderSource>) {}

    /// True if the storage reports changes that programs of this host make to watched directories.
    fn supports_host_notifications(&self) -> bool {
        false
    }

    /// The scope of a watch on the volume's root. File systems that are mounted below it may differ.
    fn watch_scope(&self) -> WatchScope {
        WatchScope::AllHosts
    }

    /// Starts to report changes that programs on this host make to a directory.
    async fn watch_host(&self, _issuer: IoIssuer, _dir: &DirRef) -> VfsResult<WatchScope> {
        Err(VfsError::NotSupported)
    }

    /// Stops reporting changes to a directory.
    async fn unwatch_host(&self, _dir: FileKey) {}

    /// The changes in watched directories since the last call.
    async fn host_changes(&self) -> VfsResult<Vec<HostChange>> {
        Ok(Vec::new())
    }

    /// Finds the entry that `name` denotes in `dir`, matched as in [`Vfs::resolve`]. `None` is reliable only if the
    /// caller has reserved the name. Otherwise there may be a name that differs only in case.
    async fn lookup(
        &self,
        issuer: IoIssuer,
        dir: &DirRef,
        name: &str,
    ) -> VfsResult<Option<DirEntry>>;

    /// Opens the object at `location` if it still has the key of `location`. Never creates and never
    /// truncates. Write access to a directory is [`VfsError::IsADirectory`]. A symbolic link is
    /// opened itself, whatever the access.
    async fn open(
        &self,
        issuer: IoIssuer,
        location: &FileRef,
        access: OpenAccess,
    ) -> VfsResult<Arc<dyn VfsFile>>;

    /// Metadata of the object at `location`, if it still has the key of `location`.
    async fn stat(&self, issuer: IoIssuer, location: &FileRef) -> VfsResult<FileStat>;

    /// Target of the symbolic link at `location`.
    async fn read_link(&self, _issuer: IoIssuer, _location: &FileRef) -> VfsResult<LinkTarget> {
        Ok(LinkTarget::OutsideVolume)
    }

    /// Creates an object under `name`, or fails with [`VfsError::AlreadyExists`]. The object is complete when it gets
    /// its name. The exception is a directory that no rename can enter, such as a subvolume or one with its own quota:
    /// there the object may be visible earlier, and lack its attributes after a crash.
    ///
    /// The object has no intent marker unless `params` names one. Use this only for creates that no other node may have to repeat.
    async fn create_exclusive(
        &self,
        issuer: IoIssuer,
        dir: &DirRef,
        name: &str,
        params: &CreateParams,
    ) -> VfsResult<FileKey>;

    /// Creates an object like [`Vfs::create_exclusive`], unless `name` stands for an existing object in another
    /// spelling. The caller must have reserved the name.
    async fn create_new(
        &self,
        issuer: IoIssuer,
        dir: &DirRef,
        name: &str,
        params: &CreateParams,
    ) -> VfsResult<CreatedFile> {
        match self.lookup(issuer, dir, name).await? {
            Some(_) => Err(VfsError::AlreadyExists),
            None => {
                Ok(CreatedFile::closed(self.create_exclusive(issuer, dir, name, params).await?))
            }
        }
    }

    /// Creates an empty stream of a file, or fails with [`VfsError::AlreadyExists`]. If a marker is given, the stream
    /// never exists without it. The stream is stable after [`Vfs::sync_dir`] of its file.
    async fn create_stream(
        &self,
        issuer: IoIssuer,
        file: &DirRef,
        name: &str,
        marker: Option<IntentMarker>,
    ) -> VfsResult<FileKey>;

    /// Creates a complete object with an intent marker in a staging directory from which it can be moved to `dir`. Replaces
    /// what an earlier attempt of the same intent left there.
    async fn stage(
        &self,
        issuer: IoIssuer,
        marker: IntentMarker,
        dir: &DirRef,
        params: &CreateParams,
    ) -> VfsResult<StagedObject>;

    /// Like [`Vfs::stage`], for an object whose key the log records. No marker is stored, and the object is stable only
    /// after [`Vfs::sync_staged`].
    async fn stage_unmarked(
        &self,
        issuer: IoIssuer,
        name: IntentMarker,
        dir: &DirRef,
        params: &CreateParams,
    ) -> VfsResult<StagedObject>;

    /// Ensures that a staged object becomes stable no later than its name, if [`CreateParams::stable`] asks for that.
    async fn sync_staged(&self, issuer: IoIssuer, staged: &StagedObject) -> VfsResult<()>;

    /// Moves a staged object to `name` in `dir`, in one step that never replaces another object. On
    /// [`VfsError::AlreadyExists`] the object stays staged.
    async fn publish_staged(
        &self,
        issuer: IoIssuer,
        staged: &StagedObject,
        dir: &DirRef,
        name: &str,
    ) -> VfsResult<CreatedFile>;

    /// Moves a staged object like [`Vfs::publish_staged`], unless `name` stands for an existing object in another spelling. The
    /// caller must have reserved the name.
    async fn publish_new(
        &self,
        issuer: IoIssuer,
        staged: &StagedObject,
        dir: &DirRef,
        name: &str,
    ) -> VfsResult<CreatedFile> {
        match self.lookup(issuer, dir, name).await? {
            Some(_) => Err(VfsError::AlreadyExists),
            None => self.publish_staged(issuer, staged, dir, name).await,
        }
    }

    /// The marker of the object that `name`, in exactly this spelling, denotes in `dir`. `None` if there is no object,
    /// or one without a marker.
    async fn find_marker(
        &self,
        issuer: IoIssuer,
        dir: &DirRef,
        name: &str,
    ) -> VfsResult<Option<MarkedObject>>;

    /// The marker of the object at `location`, of whichever intent.
    async fn find_marker_by_key(
        &self,
        issuer: IoIssuer,
        location: &FileRef,
    ) -> VfsResult<Option<IntentMarker>>;

    /// Removes `marker` from the object at `location`. Idempotent. The marker of another intent stays.
    async fn clear_marker(
        &self,
        issuer: IoIssuer,
        location: &FileRef,
        marker: IntentMarker,
    ) -> VfsResult<()>;

    /// Removes what an intent left in the staging directory. Succeeds if there is nothing.
    async fn discard_staged(&self, issuer: IoIssuer, marker: IntentMarker) -> VfsResult<()>;

    /// The intents that have an object in the staging directory, in order, at most `limit`.
    async fn staged_markers(&self, issuer: IoIssuer, limit: usize) -> VfsResult<Vec<IntentMarker>>;

    /// Moves `from` to `name` in `dir`. Idempotent: if `from` does not exist any more and the new name denotes its key,
    /// the result is [`RenameResult::AlreadyMoved`]. If both names denote the same file, `from` is removed.
    ///
    /// A new name that denotes another entry in another spelling is [`VfsError::AlreadyExists`], here and in
    /// [`Vfs::link`]. The caller has reserved the name.
    async fn rename(
        &self,
        issuer: IoIssuer,
        from: EntryRef<'_>,
        dir: &DirRef,
        name: &str,
        mode: RenameMode,
    ) -> VfsResult<RenameResult>;

    /// Adds a hard link to a file. Idempotent. A directory can have only one name: [`VfsError::IsADirectory`].
    async fn link(
        &self,
        issuer: IoIssuer,
        entry: EntryRef<'_>,
        dir: &DirRef,
        name: &str,
        mode: RenameMode,
    ) -> VfsResult<()>;

    /// The directory for the orphans of `dir`: files that were unlinked while clients have them open. Clients can neither see
    /// nor access it. Every node can reopen the files there.
    async fn orphan_directory(&self, issuer: IoIssuer, dir: &DirRef) -> VfsResult<DirRef>;

    /// Removes a file or an empty directory. A name that denotes another object by now is
    /// [`VfsError::Replaced`] and stays.
    async fn remove(&self, issuer: IoIssuer, entry: EntryRef<'_>) -> VfsResult<RemoveResult>;

    /// Like [`Vfs::remove`], for a caller that needs the removal to be stable. True if it is. Otherwise [`Vfs::sync_dir`] has to
    /// follow.
    async fn remove_and_try_sync(&self, issuer: IoIssuer, entry: EntryRef<'_>) -> VfsResult<bool> {
        self.remove(issuer, entry).await.map(|_| false)
    }

    /// Checks whether [`Vfs::remove`] would fail, as far as that is predictable: a read-only volume, a directory that
    /// the server may not write to, an immutable file.
    async fn check_removable(&self, _issuer: IoIssuer, _entry: EntryRef<'_>) -> VfsResult<()> {
        Ok(())
    }

    /// Checks whether the operating system lets the server change a file, or add names to a directory. Opens nothing, so
    /// programs on the host do not notice.
    async fn check_writable(&self, _issuer: IoIssuer, _location: &FileRef) -> VfsResult<()> {
        Ok(())
    }

    /// Makes the current names in `dir` stable. One sync serves all callers that wait.
    async fn sync_dir(&self, issuer: IoIssuer, dir: &DirRef) -> VfsResult<()>;

    /// Makes the current names in all directories stable, also those that a failed node has changed.
    async fn sync_all_names(&self, issuer: IoIssuer) -> VfsResult<()>;

    /// The directory for the storage tests of `holdfast doctor`, created if it is missing. Clients can neither see nor
    /// access it.
    async fn doctor_directory(&self, issuer: IoIssuer) -> VfsResult<DirRef>;

    /// Checks whether this host's mount options keep the volume coherent between hosts.
    async fn inspect_mount(&self, _issuer: IoIssuer) -> VfsResult<MountReport> {
        Ok(MountReport::default())
    }

    /// Takes the lock that excludes other nodes while a node changes a file or directory in several steps. Only storage
    /// tests call this. Fails with [`VfsError::Locked`] if another process holds the lock.
    async fn lock(&self, issuer: IoIssuer, object: &DirRef) -> VfsResult<StorageLock>;

    /// Looks up the destination of a restore whose files root has staged.
    async fn staged_restore(&self, _issuer: IoIssuer, _id: RestoreId) -> VfsResult<StagedRestore> {
        Err(VfsError::NotSupported)
    }

    /// Puts the staged files of a restore in place, and makes that stable. Idempotent. After [`VfsError::Unavailable`] the
    /// restore may be half done, and the call must be repeated. Any other error leaves the files as they were.
    async fn commit_restore(&self, _issuer: IoIssuer, _id: RestoreId) -> VfsResult<()> {
        Err(VfsError::NotSupported)
    }

    /// What creates and deletes snapshots of the volume. Must not block.
    fn snapshot_provider(&self) -> Result<Arc<dyn SnapshotProvider>, SnapshotError> {
        Err(SnapshotError::Unsupported)
    }

    /// Creation times of the snapshots of the volume, the newest first.
    async fn snapshots(&self, _issuer: IoIssuer) -> VfsResult<Vec<FileTime>> {
        Ok(Vec::new())
    }

    /// The directory that a share exports, in the snapshot taken at the given time. Its tree is read-only. Its objects
    /// have their own keys, so that they are never confused with the current ones.
    async fn snapshot_share_root(
        &self,
        _issuer: IoIssuer,
        _share_path: &VolumePath,
        _time: FileTime,
    ) -> VfsResult<DirRef> {
        Err(VfsError::PathNotFound)
    }

    /// True if the file system supports reflinks. [`VfsFile::copy_from`] then clones whole blocks instead of copying
    /// them.
    fn supports_block_cloning(&self) -> bool {
        false
    }

    /// True if the file system is of a kind that verifies data by checksums.
    fn has_data_checksums(&self) -> bool {
        false
    }

    /// Keeps the current data of `range`, which must exist in `source`, at the same offsets in a stable, hidden file.
    /// [`VfsError::NotSupported`] if the storage cannot copy from this source.
    async fn create_range_clone(
        &self,
        _issuer: IoIssuer,
        _id: RangeCloneId,
        _source: &dyn VfsFile,
        _range: Range<u64>,
    ) -> VfsResult<()> {
        Err(VfsError::NotSupported)
    }

    /// Opens a range clone of any node for reading. The clone may contain more than the requested range.
    async fn open_range_clone(
        &self,
        _issuer: IoIssuer,
        _id: RangeCloneId,
    ) -> VfsResult<Arc<dyn VfsFile>> {
        Err(VfsError::NotFound)
    }

    /// Removes up to `limit` expired range clones of all nodes, and returns their number.
    async fn remove_expired_range_clones(
        &self,
        _issuer: IoIssuer,
        _now_millis: u64,
        _limit: usize,
    ) -> VfsResult<usize> {
        Ok(0)
    }

    /// Bytes in the sparse bundles (disk images of macOS) that are entries of the directory `path`. An estimate for
    /// large bundles.
    async fn sparse_bundle_usage(&self, _issuer: IoIssuer, _path: &VolumePath) -> VfsResult<u64> {
        Err(VfsError::NotSupported)
    }

    /// Tests whether this node can reach the storage. [`VfsError::Unavailable`] means that the storage has not replied.
    /// Any other error means that the mount is dead: all other calls then fail permanently with
    /// [`VfsError::Unavailable`].
    async fn probe(&self, issuer: IoIssuer, _depth: ProbeDepth) -> VfsResult<()> {
        self.statistics(issuer).await.map(drop)
    }

    /// The current files and directories that this node's listings could not read, in order of path. Must not block.
    fn unreadable_entries(&self) -> Vec<UnreadableEntry> {
        Vec::new()
    }

    /// Removes what was repaired or deleted from [`Vfs::unreadable_entries`]. Changes nothing on the storage.
    async fn recheck_unreadable_entries(&self, _issuer: IoIssuer) -> VfsResult<()> {
        Ok(())
    }

    /// Capacity and free space of the volume.
    async fn statistics(&self, issuer: IoIssuer) -> VfsResult<VolumeStatistics>;

    /// Capacity and free space of the file system that contains the directory `path`. Another file system may be
    /// mounted there.
    async fn statistics_at(
        &self,
        issuer: IoIssuer,
        _path: &VolumePath,
    ) -> VfsResult<VolumeStatistics> {
        self.statistics(issuer).await
    }
}
