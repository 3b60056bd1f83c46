//! A POSIX tree as a volume, through Linux: a local directory, or a cluster file system that every node mounts.
//!
//! The file system must offer `openat2`, extended attributes of users, and inode numbers that do
//! not change. Whether nodes see each other's changes in time is not tested here.
//!
//! The issuer of an operation is not checked, because POSIX has no means for that. Instead, a
//! fencer has to prove that an incarnation is dead.

mod allocation_size;
mod append;
mod attribute_cache;
mod closing;
mod copying;
mod create;
mod directory_lock;
mod dos_attributes;
mod errno;
mod file;
mod file_system;
mod hidden_folders;
mod host_changes;
mod identity;
mod in_memory;
mod inherited;
mod journal;
mod listing;
mod metadata;
mod mount;
mod name_cache;
mod names;
mod node_staging;
mod open_fd;
mod pool;
mod posix_acl;
mod profile;
mod read_buffers;
mod read_range;
mod refusal;
mod removable;
mod reparse;
mod reservation;
mod security;
mod snapshots;
mod sparse;
mod staging;
mod streams;
mod sync_group;
mod target;
#[cfg(test)]
mod tests;
mod thread_role;
mod volume;
mod volume_mark;
mod walk;

use std::os::fd::AsFd;
use std::path::Path;
use std::sync::{Arc, Weak};

use async_trait::async_trait;
use holdfast_proto::types::{FileKey, FileTime, VolumeId};

use super::{
    DirRef, Entry, FileKind, FileRef, FileStat, HostChange, IntentMark, Issuer, LinkTarget,
    LockHolders, Marked, MountReport, NameChange, Named, NewFile, NewNode, OpenAccess, Removed,
    RenameMode, Renamed, Resolved, SnapshotPattern, Staged, StorageLock, Vfs, VfsError, VfsFile,
    VfsResult, VolumePath, VolumeStatistics, WatchScope,
};
use errno::on;
use file::LocalFile;
use names::OwnedNamed;
pub use pool::BLOCKING_THREADS_MAX;
pub use refusal::VolumeRefusal;
use snapshots::Snapshots;
use sync_group::{SyncGroup, sync_failed};
use target::Target;
pub use thread_role::mark_connection_thread;
use volume::{StatFields, View, Volume};
pub use volume_mark::VolumeMark;
use walk::Purpose;

/// One directory of this host, served as a volume.
#[derive(Clone, Debug)]
pub struct LocalVolume(Arc<Volume>, Option<Arc<Snapshots>>);

impl LocalVolume {
    /// True if files are identified here in the way that the mark of the volume demands.
    pub fn identifies_files_as(&self, mark: &VolumeMark) -> bool {
        self.0.identity == mark.identity
    }

    /// Opens `root` as the volume `id`, and creates its staging folder if it is missing. Blocks;
    /// meant for the start of a node.
    pub fn open(root: &Path, id: VolumeId) -> Result<LocalVolume, VolumeRefusal> {
        LocalVolume::with_snapshots(root, id, None)
    }

    /// Opens `root` like [`LocalVolume::open`], with the snapshots to which `pattern` leads. They
    /// must be on the same mount.
    pub fn with_snapshots(
        root: &Path,
        id: VolumeId,
        pattern: Option<SnapshotPattern>,
    ) -> Result<LocalVolume, VolumeRefusal> {
        let hidden = pattern.as_ref().map(|pattern| pattern.own_folder().to_owned());
        let volume = Volume::open(root, id, View::Now { snapshots: hidden })?;
        volume.remove_leftovers();
        let mount = mount::Mount::new(volume.root(), volume.stats_at_once).map_err(|error| {
            VolumeRefusal::Root { path: root.to_owned(), reason: error.to_string() }
        })?;
        volume.pool.mount.get_or_init(|| Arc::new(mount));
        let snapshots = match pattern {
            Some(pattern) => Some(Arc::new(Snapshots::open(root, id, pattern)?)),
            None => None,
        };
        Ok(LocalVolume(Arc::new(volume), snapshots))
    }

    /// Runs `work` on the blocking pool.
    async fn run<T, F>(&self, work: F) -> VfsResult<T>
    where
        T: Send + 'static,
        F: FnOnce(&Arc<Volume>) -> VfsResult<T> + Send + 'static,
    {
        run_on(&self.0, work).await
    }

    /// Runs `work`, which may begin by taking the lock of a file, on the blocking pool. Changes to
    /// the names of streams take such a lock.
    async fn run_locking<T, F>(&self, work: F) -> VfsResult<T>
    where
        T: Send + 'static,
        F: Fn(&Arc<Volume>) -> VfsResult<T> + Send + Sync + 'static,
    {
        let volume = Arc::clone(&self.0);
        self.0.pool.run_locking(move || work(&volume)).await
    }

    /// Runs `work`, which only looks at what is at `path`: at once if all of it is in memory, else on the blocking pool.
    /// The path may lead into a snapshot.
    async fn look<T, F>(&self, path: &VolumePath, work: F) -> VfsResult<T>
    where
        T: Send + 'static,
        F: Fn(&Arc<Volume>) -> VfsResult<T> + Send + 'static,
    {
        let volume = self.volume_of(path);
        match attempt_on(volume, || work(volume)) {
            Some(found) => found,
            None => run_on(volume, work).await,
        }
    }

    /// The volume that contains `path`: the current files, or those in snapshots.
    fn volume_of(&self, path: &VolumePath) -> &Arc<Volume> {
        let past = self.1.as_ref().filter(|snapshots| snapshots.hold(path));
        past.map_or(&self.0, |snapshots| snapshots.volume())
    }

    /// Resolves a client's path like [`LocalVolume::look`]. If only the last component is not in memory, the way to it is
    /// not walked again.
    async fn resolve_path(
        &self,
        root: &DirRef,
        components: &[&str],
        purpose: Purpose,
    ) -> VfsResult<Resolved> {
        let volume = self.volume_of(&root.path);
        let components: Vec<String> = components.iter().map(|part| (*part).to_owned()).collect();
        let mut parent = None;
        if let Some(known) = attempt_on(volume, || volume.resolve_parent(root, &components)) {
            let known = known?;
            if let Some(resolved) = attempt_on(volume, || volume.resolve_in(&known, purpose)) {
                return resolved;
            }
            parent = Some(known);
        }
        let root = root.clone();
        run_on(volume, move |volume| {
            let parent = match parent {
                Some(known) => known,
                None => volume.resolve_parent(&root, &components)?,
            };
            volume.resolve_in(&parent, purpose)
        })
        .await
    }

    /// The group that lets concurrent syncs of one directory share one sync.
    fn syncs_of(&self, key: FileKey) -> Arc<SyncGroup> {
        let mut groups = self.0.dir_syncs.lock();
        if let Some(group) = groups.get(&key).and_then(Weak::upgrade) {
            return group;
        }
        groups.retain(|_, group| group.strong_count() > 0);
        let group = Arc::new(SyncGroup::default());
        groups.insert(key, Arc::downgrade(&group));
        group
    }
}

/// Runs `work`, which only looks at the tree, on this thread. None if not all of it is in memory.
fn attempt_on<T>(volume: &Volume, work: impl FnOnce() -> T) -> Option<T> {
    if volume.stats_at_once { in_memory::attempt(work) } else { None }
}

/// Runs `work` on the threads of its volume.
async fn run_on<T, F>(volume: &Arc<Volume>, work: F) -> VfsResult<T>
where
    T: Send + 'static,
    F: FnOnce(&Arc<Volume>) -> VfsResult<T> + Send + 'static,
{
    let worked_on = Arc::clone(volume);
    volume.pool.run(move || work(&worked_on)).await
}

#[async_trait]
impl Vfs for LocalVolume {
    fn volume(&self) -> VolumeId {
        self.0.id
    }

    fn has_silly_rename(&self) -> bool {
        self.0.profile.has_silly_rename()
    }

    async fn root(&self, _by: Issuer, share_path: &VolumePath) -> VfsResult<DirRef> {
        let path = share_path.clone();
        self.run(move |volume| volume.share_root(&path)).await
    }

    async fn resolve(
        &self,
        _by: Issuer,
        root: &DirRef,
        components: &[&str],
    ) -> VfsResult<Resolved> {
        self.resolve_path(root, components, Purpose::Open).await
    }

    async fn resolve_with_ea_size(
        &self,
        _by: Issuer,
        root: &DirRef,
        components: &[&str],
    ) -> VfsResult<Resolved> {
        self.resolve_path(root, components, Purpose::Query).await
    }

    async fn resolve_new(
        &self,
        _by: Issuer,
        root: &DirRef,
        components: &[&str],
    ) -> VfsResult<Resolved> {
        self.resolve_path(root, components, Purpose::Create).await
    }

    async fn resolve_rename_target(
        &self,
        by: Issuer,
        root: &DirRef,
        components: &[&str],
    ) -> VfsResult<Resolved> {
        let resolved = self.resolve_new(by, root, components).await?;
        // Unlike `resolve_new`, a lookup asks the storage for the exact name.
        if resolved.leaf.is_none()
            && self.lookup(by, &resolved.parent, &resolved.name).await?.is_some()
        {
            return self.resolve(by, root, components).await;
        }
        Ok(resolved)
    }

    fn name_changed(&self, change: &NameChange) {
        self.0.spellings.apply_change(change);
    }

    fn names_unknown(&self, dirs: Option<&[FileKey]>) {
        self.0.spellings.forget(dirs);
    }

    fn set_lock_holders(&self, holders: Arc<dyn LockHolders>) {
        self.0.pool.set_lock_holders(holders);
    }

    async fn lookup(&self, _by: Issuer, dir: &DirRef, name: &str) -> VfsResult<Option<Entry>> {
        let path = &dir.path;
        let dir = dir.clone();
        let name = name.to_owned();
        self.look(path, move |volume| volume.lookup(&dir, &name)).await
    }

    async fn open(
        &self,
        _by: Issuer,
        place: &FileRef,
        access: OpenAccess,
    ) -> VfsResult<Arc<dyn VfsFile>> {
        let path = &place.path;
        let place = place.clone();
        if place.stream().is_some() {
            return self.look(path, move |volume| streams::open(volume, &place, access)).await;
        }
        let file = self.look(path, move |volume| file::open(volume, &place, access)).await?;
        Ok(Arc::new(file))
    }

    async fn stat(&self, _by: Issuer, place: &FileRef) -> VfsResult<FileStat> {
        let path = &place.path;
        let place = place.clone();
        self.look(path, move |volume| {
            if place.stream().is_some() {
                return volume.stat_stream(&place);
            }
            let (handle, statx) = volume.open_handle(&place)?;
            let stat = volume.stat_of(&Target::Handle(handle.as_fd()), &statx, place.key)?;
            stat.ok_or(VfsError::NotAFile)
        })
        .await
    }

    async fn create_exclusive(
        &self,
        by: Issuer,
        dir: &DirRef,
        name: &str,
        new: &NewNode,
    ) -> VfsResult<FileKey> {
        let dir = dir.clone();
        let name = name.to_owned();
        let new = new.clone();
        self.run(move |volume| volume.create_exclusive(by.node, &dir, &name, &new)).await
    }

    async fn create_new(
        &self,
        by: Issuer,
        dir: &DirRef,
        name: &str,
        new: &NewNode,
    ) -> VfsResult<NewFile> {
        let dir = dir.clone();
        let name = name.to_owned();
        let new = new.clone();
        self.run(move |volume| {
            let (key, fd) = volume.create_new(by.node, &dir, &name, &new)?;
            if let Some(fd) = &fd {
                volume.profile.avoid_stale_data(fd.as_fd()).map_err(on("open"))?;
            }
            let opened = fd.map(|fd| LocalFile::adopt(volume, fd, key, FileKind::File, true));
            let opened = opened.transpose()?.map(|file| Arc::new(file) as Arc<dyn VfsFile>);
            Ok(NewFile { key, opened })
        })
        .await
    }

    async fn create_stream(
        &self,
        _by: Issuer,
        file: &DirRef,
        name: &str,
        mark: Option<IntentMark>,
    ) -> VfsResult<FileKey> {
        let file = file.clone();
        let name = name.to_owned();
        self.run_locking(move |volume| volume.create_stream(&file, &name, mark)).await
    }

    async fn stage(&self, by: Issuer, mark: IntentMark, new: &NewNode) -> VfsResult<Staged> {
        let new = new.clone();
        self.run(move |volume| volume.stage(by.node, mark, &new)).await
    }

    async fn put_in_place(
        &self,
        by: Issuer,
        staged: &Staged,
        dir: &DirRef,
        name: &str,
    ) -> VfsResult<FileKey> {
        let staged = staged.clone();
        let dir = dir.clone();
        let name = name.to_owned();
        self.run(move |volume| volume.put_in_place(by.node, &staged, &dir, &name)).await
    }

    async fn find_mark(&self, _by: Issuer, dir: &DirRef, name: &str) -> VfsResult<Option<Marked>> {
        let dir = dir.clone();
        let name = name.to_owned();
        self.run(move |volume| volume.find_mark(&dir, &name)).await
    }

    async fn find_mark_by_key(
        &self,
        _by: Issuer,
        place: &FileRef,
    ) -> VfsResult<Option<IntentMark>> {
        let place = place.clone();
        self.run(move |volume| volume.find_mark_by_key(&place)).await
    }

    async fn clear_mark(&self, _by: Issuer, place: &FileRef, mark: IntentMark) -> VfsResult<()> {
        let place = place.clone();
        self.run(move |volume| volume.clear_mark(&place, mark)).await
    }

    async fn discard_staged(&self, by: Issuer, mark: IntentMark) -> VfsResult<()> {
        self.run(move |volume| volume.discard_staged(by.node, mark)).await
    }

    async fn staged_marks(&self, _by: Issuer, limit: usize) -> VfsResult<Vec<IntentMark>> {
        self.run(move |volume| volume.staged_marks(limit)).await
    }

    async fn rename(
        &self,
        _by: Issuer,
        from: Named<'_>,
        dir: &DirRef,
        name: &str,
        mode: RenameMode,
    ) -> VfsResult<Renamed> {
        let from = OwnedNamed::from(from);
        let dir = dir.clone();
        let name = name.to_owned();
        self.run_locking(move |volume| volume.rename(&from, &dir, &name, mode)).await
    }

    async fn link(
        &self,
        _by: Issuer,
        what: Named<'_>,
        dir: &DirRef,
        name: &str,
        mode: RenameMode,
    ) -> VfsResult<()> {
        let from = OwnedNamed::from(what);
        let dir = dir.clone();
        let name = name.to_owned();
        self.run(move |volume| volume.link(&from, &dir, &name, mode)).await
    }

    async fn folder_aside(&self, _by: Issuer) -> VfsResult<DirRef> {
        self.run(|volume| volume.folder_aside()).await
    }

    async fn remove(&self, _by: Issuer, what: Named<'_>) -> VfsResult<Removed> {
        let what = OwnedNamed::from(what);
        self.run_locking(move |volume| volume.remove(&what)).await
    }

    async fn may_remove(&self, _by: Issuer, what: Named<'_>) -> VfsResult<()> {
        let what = OwnedNamed::from(what);
        self.look(&what.dir.path.clone(), move |volume| volume.may_remove(&what)).await
    }

    async fn sync_dir(&self, _by: Issuer, dir: &DirRef) -> VfsResult<()> {
        let group = self.syncs_of(dir.key);
        let volume = Arc::clone(self.volume_of(&dir.path));
        let place = dir.place();
        // The directory is opened by the job, so that callers who share another's sync make no call at all.
        let sync = move || {
            let (handle, statx) = volume.open_handle_with(&place, StatFields::Identity)?;
            // A file can have names, too: those of its streams.
            let kind = volume::kind_of(&statx).ok_or(VfsError::NotADirectory)?;
            let fd = open_fd::reopen(handle.as_fd(), kind, false).map_err(on("open"))?;
            rustix::fs::fsync(&fd).map_err(sync_failed)
        };
        group.sync(&self.0.names_lost, || self.0.pool.sync(sync)).await
    }

    async fn lock(&self, _by: Issuer, object: &DirRef) -> VfsResult<StorageLock> {
        let object = object.clone();
        self.run(move |volume| volume.lock_object(&object)).await
    }

    async fn inspect_mount(&self, _by: Issuer) -> VfsResult<MountReport> {
        self.run(|volume| volume.inspect_mount()).await
    }

    async fn trial_folder(&self, _by: Issuer) -> VfsResult<DirRef> {
        self.run(|volume| volume.trial_folder()).await
    }

    async fn snapshots(&self, _by: Issuer) -> VfsResult<Vec<FileTime>> {
        let Some(snapshots) = self.1.clone() else { return Ok(Vec::new()) };
        let volume = Arc::clone(snapshots.volume());
        volume.pool.run(move || snapshots.times()).await
    }

    async fn root_at(
        &self,
        _by: Issuer,
        share_path: &VolumePath,
        at: FileTime,
    ) -> VfsResult<DirRef> {
        let snapshots = self.1.clone().ok_or(VfsError::PathNotFound)?;
        let share_path = share_path.clone();
        let volume = Arc::clone(snapshots.volume());
        volume.pool.run(move || snapshots.share_root(&share_path, at)).await
    }

    fn shares_blocks(&self) -> bool {
        self.0.shares_blocks
    }

    async fn probe(&self, by: Issuer, depth: super::ProbeDepth) -> VfsResult<()> {
        let Some(mount) = self.0.pool.mount.get() else { return Ok(()) };
        let probed = Arc::clone(mount);
        let result = self.0.pool.run(move || probed.probe(by.node, depth)).await;
        mount.must_be_alive().and(result)
    }

    async fn statistics(&self, by: Issuer) -> VfsResult<VolumeStatistics> {
        self.statistics_at(by, &VolumePath::root()).await
    }

    async fn statistics_at(&self, _by: Issuer, path: &VolumePath) -> VfsResult<VolumeStatistics> {
        let at = path.clone();
        self.look(path, move |volume| volume.statistics(&at)).await
    }

    fn hears_of_the_host(&self) -> bool {
        true
    }

    fn watch_scope(&self) -> WatchScope {
        self.0.watch_scope
    }

    async fn watch_host(&self, _by: Issuer, dir: &DirRef) -> VfsResult<WatchScope> {
        let dir = dir.clone();
        self.run(move |volume| volume.watch_host(&dir)).await
    }

    async fn unwatch_host(&self, dir: FileKey) {
        let unwatch = move |volume: &Arc<Volume>| {
            volume.unwatch_host(dir);
            Ok(())
        };
        if let Err(error) = self.run(unwatch).await {
            tracing::debug!(%dir, %error, "cannot end the watch of a directory");
        }
    }

    async fn host_changes(&self) -> VfsResult<Vec<HostChange>> {
        self.run(|volume| volume.host_changes()).await
    }

    async fn read_link(&self, _by: Issuer, place: &FileRef) -> VfsResult<LinkTarget> {
        let path = &place.path;
        let place = place.clone();
        self.look(path, move |volume| volume.read_link(&place)).await
    }
}

impl From<Named<'_>> for OwnedNamed {
    fn from(named: Named<'_>) -> OwnedNamed {
        OwnedNamed { dir: named.dir.clone(), name: named.name.to_owned(), key: named.key }
    }
}
