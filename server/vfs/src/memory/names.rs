//! Operations on names. Each is one step on the state.

use holdfast_proto::types::{FileAttributes, FileKey, FileTime, FoldedName};

use super::metadata;
use super::state::StorageState;
use super::tree::{Inode, InodeId, ROOT, STAGING};
use crate::name_rules::{DOCTOR_DIRECTORY, STAGING_DIRECTORY};
use crate::{
    CreateParams, DirRef, FileKind, FileRef, IntentMarker, LinkTarget, MAX_DEPTH, MarkedObject,
    PathSecurity, RemoveResult, RenameMode, RenameResult, ResolvedPath, StagedObject, VfsError,
    VfsResult, VolumePath, check_name, check_stream_name, is_stream, symlink_reparse_point,
};

impl StorageState {
    /// The directory that a share exports.
    pub(super) fn share_root(&self, path: &VolumePath) -> VfsResult<DirRef> {
        let mut here =
            DirRef { key: self.key(ROOT), path: VolumePath::root(), ancestors: Vec::new() };
        for name in path.components() {
            let dir = StorageState::id(here.key);
            let next = self
                .trees
                .current
                .find_exact(dir, name)
                .filter(|_| !StorageState::is_hidden(dir, name));
            here = here.child_dir(name, self.key(self.require_directory(next)?));
        }
        Ok(here)
    }

    /// Resolves a client's path from a share's root.
    pub(super) fn resolve(&self, root: &DirRef, components: &[String]) -> VfsResult<ResolvedPath> {
        let (name, ancestors) = components.split_last().ok_or(VfsError::InvalidPath)?;
        if root.depth() + components.len() > MAX_DEPTH {
            return Err(VfsError::TooDeep);
        }
        for component in components {
            check_name(component)?;
        }
        let mut id = self.dir(root)?;
        let mut parent = root.clone();
        for (component, requested) in ancestors.iter().enumerate() {
            let found = self.trees.current.find_ignoring_case(id, requested);
            let found = found.filter(|(stored_name, _)| !StorageState::is_hidden(id, stored_name));
            if found.is_none() {
                self.check_not_reparse_point(id, component)?;
            }
            let (stored_name, next) = found.ok_or(VfsError::PathNotFound)?;
            let found = self.inode(next)?;
            if found.kind() == FileKind::Symlink {
                let point = found.metadata.reparse_point.clone();
                return Err(VfsError::ReparsePointInPath { component, point });
            }
            id = self.require_directory(Some(next))?;
            parent = parent.child_dir(&stored_name, self.key(id));
        }
        let leaf = self.find(id, name)?;
        if leaf.is_none() {
            self.check_not_reparse_point(id, ancestors.len())?;
        }
        let found = leaf.as_ref().and_then(|leaf| self.inode(StorageState::id(leaf.stat.key)).ok());
        let found = found.map(|inode| &inode.metadata);
        let security = PathSecurity {
            traversed: Vec::new(),
            parent: self.inode(id)?.metadata.security.clone(),
            leaf: found.and_then(|metadata| metadata.security.clone()),
        };
        let reparse_point = found.and_then(|metadata| metadata.reparse_point.clone());
        Ok(ResolvedPath { parent, name: name.clone(), leaf, reparse_point, security })
    }

    /// Fails if `dir` is a reparse point. `component` is the index of the path component that was not found in `dir`. A
    /// directory that is a reparse point has no entries, so the component belongs to its target.
    fn check_not_reparse_point(&self, dir: InodeId, component: usize) -> VfsResult<()> {
        let Some(component) = component.checked_sub(1) else { return Ok(()) };
        match self.inode(dir)?.metadata.reparse_point.clone() {
            None => Ok(()),
            point => Err(VfsError::ReparsePointInPath { component, point }),
        }
    }

    fn require_directory(&self, id: Option<InodeId>) -> VfsResult<InodeId> {
        let id = id.ok_or(VfsError::PathNotFound)?;
        match self.inode(id)?.kind() {
            FileKind::Directory => Ok(id),
            _ => Err(VfsError::PathNotFound),
        }
    }

    /// Creates a complete object under its name.
    pub(super) fn create(
        &mut self,
        dir: &DirRef,
        name: &str,
        params: &CreateParams,
        now: FileTime,
    ) -> VfsResult<FileKey> {
        let parent = self.dir(dir)?;
        StorageState::check_new_name(parent, name)?;
        let inode = new_inode(params, now)?;
        if self.trees.current.find_exact(parent, name).is_some() {
            return Err(VfsError::AlreadyExists);
        }
        let id = self.add(inode);
        self.current_tree().link(id, parent, name);
        self.current_tree().touch(parent, now);
        if params.stable {
            self.trees.sync(id);
        }
        Ok(self.key(id))
    }

    /// Creates a symbolic link, as a program on the host does.
    pub(super) fn create_symlink(
        &mut self,
        dir: &VolumePath,
        name: &str,
        target: LinkTarget,
    ) -> VfsResult<()> {
        let parent = self.require_directory(self.at_path(dir))?;
        if self.trees.current.find_exact(parent, name).is_some() {
            return Err(VfsError::AlreadyExists);
        }
        let mut inode = Inode::new(FileKind::Symlink, self.inode(parent)?.metadata.write);
        if let LinkTarget::Relative(path) = &target {
            inode.metadata.reparse_point = symlink_reparse_point(path);
        }
        inode.metadata.link_target = Some(target);
        let id = self.add(inode);
        self.current_tree().link(id, parent, name);
        Ok(())
    }

    /// Moves the entry `name` of the directory `from` to the directory `to`.
    pub(super) fn move_entry(
        &mut self,
        from: &VolumePath,
        name: &str,
        to: &VolumePath,
    ) -> VfsResult<()> {
        let old = self.require_directory(self.at_path(from))?;
        let new = self.require_directory(self.at_path(to))?;
        let id = self.trees.current.find_exact(old, name).ok_or(VfsError::NotFound)?;
        if self.trees.current.find_exact(new, name).is_some() {
            return Err(VfsError::AlreadyExists);
        }
        self.current_tree().unlink(old, name);
        self.current_tree().link(id, new, name);
        Ok(())
    }

    /// Creates an empty stream.
    pub(super) fn create_stream(
        &mut self,
        file: &DirRef,
        name: &str,
        marker: Option<IntentMarker>,
        now: FileTime,
    ) -> VfsResult<FileKey> {
        check_stream_name(name)?;
        let file = self.container_of(file, name)?;
        if self.trees.current.find_exact(file, name).is_some() {
            return Err(VfsError::AlreadyExists);
        }
        let mut inode = Inode { stream_of: Some(file), ..Inode::new(FileKind::File, now) };
        inode.metadata.marker = marker;
        let id = self.add(inode);
        self.current_tree().link(id, file, name);
        self.inode_mut(file)?.metadata.change = now;
        Ok(self.key(id))
    }

    /// The directory for the storage tests of `holdfast doctor`, created if it is missing.
    pub(super) fn doctor_directory(&mut self, now: FileTime) -> VfsResult<DirRef> {
        let id = match self.trees.current.find_exact(ROOT, DOCTOR_DIRECTORY) {
            Some(id) => id,
            None => {
                let id = self.add(Inode::new(FileKind::Directory, now));
                self.current_tree().link(id, ROOT, DOCTOR_DIRECTORY);
                id
            }
        };
        let root = self.share_root(&VolumePath::root())?;
        Ok(root.child_dir(DOCTOR_DIRECTORY, self.key(id)))
    }

    /// Creates an object with an intent marker in the staging directory.
    pub(super) fn stage(
        &mut self,
        marker: IntentMarker,
        params: &CreateParams,
        now: FileTime,
    ) -> VfsResult<StagedObject> {
        let staged = self.stage_unmarked(marker, params, now)?;
        self.inode_mut(self.staged_inode(marker)?)?.metadata.marker = Some(marker);
        if params.stable {
            self.sync_staged(marker)?;
        }
        Ok(staged)
    }

    pub(super) fn sync_staged(&mut self, marker: IntentMarker) -> VfsResult<()> {
        self.trees.sync(self.staged_inode(marker)?);
        Ok(())
    }

    fn staged_inode(&self, marker: IntentMarker) -> VfsResult<InodeId> {
        self.trees.current.find_exact(STAGING, &staged_name(marker)).ok_or(VfsError::NotFound)
    }

    /// Creates an object in the staging directory that is only named after `marker`, and is not stable yet.
    pub(super) fn stage_unmarked(
        &mut self,
        marker: IntentMarker,
        params: &CreateParams,
        now: FileTime,
    ) -> VfsResult<StagedObject> {
        let inode = new_inode(params, now)?;
        self.discard(marker);
        let id = self.add(inode);
        self.current_tree().link(id, STAGING, &staged_name(marker));
        Ok(StagedObject {
            marker,
            key: self.key(id),
            kind: params.kind,
            mode: params.mode,
            owner: params.owner,
            stable: params.stable,
            subvolume: crate::VolumePath::root(),
        })
    }

    /// Gives a staged object its name.
    pub(super) fn publish_staged(
        &mut self,
        staged: &StagedObject,
        dir: &DirRef,
        name: &str,
        now: FileTime,
    ) -> VfsResult<FileKey> {
        let parent = self.dir(dir)?;
        StorageState::check_new_name(parent, name)?;
        let id = self.staged_inode(staged.marker)?;
        if self.key(id) != staged.key {
            let found = Some(self.key(id));
            return Err(VfsError::Replaced { expected: staged.key, found });
        }
        if self.trees.current.find_exact(parent, name).is_some() {
            return Err(VfsError::AlreadyExists);
        }
        self.current_tree().unlink(STAGING, &staged_name(staged.marker));
        self.current_tree().link(id, parent, name);
        self.current_tree().touch(parent, now);
        Ok(staged.key)
    }

    /// The marker of the object with exactly this name.
    pub(super) fn find_marker(&self, dir: &DirRef, name: &str) -> VfsResult<Option<MarkedObject>> {
        let parent = self.container_of(dir, name)?;
        let found = self
            .trees
            .current
            .find_exact(parent, name)
            .filter(|_| !StorageState::is_hidden(parent, name));
        let Some(id) = found else { return Ok(None) };
        let inode = self.inode(id)?;
        let key = self.key(id);
        let kind = inode.kind();
        Ok(inode.metadata.marker.map(|marker| MarkedObject { marker, key, kind }))
    }

    /// The marker of the object at `location`.
    pub(super) fn marker_at(&self, location: &FileRef) -> VfsResult<Option<IntentMarker>> {
        Ok(self.inode(self.at_location(location)?)?.metadata.marker)
    }

    /// Removes a marker, if it is the given one.
    pub(super) fn clear_marker(
        &mut self,
        location: &FileRef,
        marker: IntentMarker,
    ) -> VfsResult<()> {
        let id = self.at_location(location)?;
        let metadata = &mut self.inode_mut(id)?.metadata;
        if metadata.marker == Some(marker) {
            metadata.marker = None;
        }
        Ok(())
    }

    /// Removes what an intent has staged.
    pub(super) fn discard(&mut self, marker: IntentMarker) {
        self.remove(STAGING, &staged_name(marker));
    }

    /// The intents that have an object in the staging directory.
    pub(super) fn staged_markers(&self, limit: usize) -> Vec<IntentMarker> {
        let entries = self.trees.current.entries(STAGING);
        entries
            .filter_map(|(name, _)| u128::from_str_radix(name, 16).ok().map(IntentMarker))
            .take(limit)
            .collect()
    }

    /// Moves a name.
    pub(super) fn rename(
        &mut self,
        from: (&DirRef, &str, FileKey),
        dir: &DirRef,
        name: &str,
        mode: RenameMode,
        now: FileTime,
    ) -> VfsResult<RenameResult> {
        let (old_dir, old_name, key) = from;
        if dir.key == key || dir.ancestors.contains(&key) {
            return Err(VfsError::IntoItself);
        }
        let old = self.container_of(old_dir, old_name)?;
        let new = self.container_of(dir, name)?;
        StorageState::check_new_name(new, name)?;
        if is_stream(name) != is_stream(old_name) || is_stream(name) && old != new {
            return Err(VfsError::NotSupported);
        }
        let target = self.trees.current.find_exact(new, name);
        let target_is_source = target.is_some_and(|id| self.key(id) == key);
        match self.trees.current.find_exact(old, old_name).map(|id| self.key(id)) {
            Some(found) if found == key => {}
            _ if target_is_source => return Ok(RenameResult::AlreadyMoved),
            Some(found) => {
                return Err(VfsError::Replaced { expected: key, found: Some(found) });
            }
            None => return Err(VfsError::NotFound),
        }
        if target_is_source && (old, old_name) == (new, name) {
            return Ok(RenameResult::AlreadyMoved);
        }
        if target_is_source {
            // The file has both names.
            mode.check_own_link()?;
            self.remove(old, old_name);
            self.current_tree().touch(old, now);
            return Ok(RenameResult::Moved);
        }
        if self.trees.current.is_ancestor_or_self(StorageState::id(key), new) {
            return Err(VfsError::IntoItself);
        }
        if let Some(target) = target {
            self.check_replaceable(target, mode)?;
            self.trees.record_replacement(new, name, StorageState::id(key));
            self.remove(new, name);
        } else if !is_stream(name) {
            self.check_other_spellings(Some((old, old_name)), new, name)?;
        }
        self.current_tree().unlink(old, old_name);
        self.current_tree().link(StorageState::id(key), new, name);
        let moved = self.inode_mut(StorageState::id(key))?;
        moved.metadata.change = now;
        if moved.kind() == FileKind::File {
            metadata::set_attribute_flag(&mut moved.metadata, FileAttributes::ARCHIVE, true);
        }
        self.current_tree().touch(old, now);
        self.current_tree().touch(new, now);
        Ok(RenameResult::Moved)
    }

    /// Adds a hard link to a file.
    pub(super) fn link(
        &mut self,
        from: (&DirRef, &str, FileKey),
        dir: &DirRef,
        name: &str,
        mode: RenameMode,
        now: FileTime,
    ) -> VfsResult<()> {
        let (old_dir, old_name, key) = from;
        let old = self.dir(old_dir)?;
        let new = self.dir(dir)?;
        StorageState::check_new_name(new, name)?;
        let target = self.trees.current.find_exact(new, name);
        if target.is_some_and(|id| self.key(id) == key) {
            return mode.check_own_link();
        }
        let found = self.trees.current.find_exact(old, old_name).ok_or(VfsError::NotFound)?;
        if self.key(found) != key {
            return Err(VfsError::Replaced { expected: key, found: Some(self.key(found)) });
        }
        if self.inode(found)?.kind() == FileKind::Directory {
            return Err(VfsError::IsADirectory);
        }
        if let Some(target) = target {
            self.check_replaceable(target, mode)?;
            self.trees.record_replacement(new, name, StorageState::id(key));
            self.remove(new, name);
        } else if !is_stream(name) {
            self.check_other_spellings(None, new, name)?;
        }
        self.current_tree().link(found, new, name);
        self.inode_mut(found)?.metadata.change = now;
        self.current_tree().touch(new, now);
        Ok(())
    }

    /// Fails if `name` denotes an entry of `dir` in another spelling, unless that entry is `renamed`.
    fn check_other_spellings(
        &self,
        renamed: Option<(InodeId, &str)>,
        dir: InodeId,
        name: &str,
    ) -> VfsResult<()> {
        let is_source = |found: &str| {
            renamed.is_some_and(|(old, old_name)| {
                dir == old && FoldedName::new(found) == FoldedName::new(old_name)
            })
        };
        match self.find(dir, name)? {
            Some(found) if !is_source(&found.name) => Err(VfsError::AlreadyExists),
            _ => Ok(()),
        }
    }

    /// The directory for files that were unlinked while they are open.
    pub(super) fn orphan_directory(&self) -> DirRef {
        let path = VolumePath::root().join(STAGING_DIRECTORY);
        DirRef { key: self.key(STAGING), path, ancestors: vec![self.key(ROOT)] }
    }

    /// Checks whether another object may take the name of `target`.
    fn check_replaceable(&self, target: InodeId, mode: RenameMode) -> VfsResult<()> {
        let found = self.key(target);
        match mode {
            RenameMode::NeverReplace | RenameMode::Exclusive => Err(VfsError::AlreadyExists),
            RenameMode::Replace(expected) if found != expected => {
                Err(VfsError::Replaced { expected, found: Some(found) })
            }
            RenameMode::Replace(_) if self.inode(target)?.kind() == FileKind::Directory => {
                Err(VfsError::IsADirectory)
            }
            RenameMode::Replace(_) => Ok(()),
        }
    }

    /// Removes a name.
    pub(super) fn remove_name(
        &mut self,
        dir: &DirRef,
        name: &str,
        key: FileKey,
        now: FileTime,
    ) -> VfsResult<RemoveResult> {
        let parent = self.container_of(dir, name)?;
        StorageState::check_new_name(parent, name)?;
        let Some(id) = self.trees.current.find_exact(parent, name) else {
            return Ok(RemoveResult::AlreadyRemoved);
        };
        if self.key(id) != key {
            return Err(VfsError::Replaced { expected: key, found: Some(self.key(id)) });
        }
        if self.trees.current.entries(id).next().is_some() {
            return Err(VfsError::DirectoryNotEmpty);
        }
        self.remove(parent, name);
        self.current_tree().touch(parent, now);
        Ok(RemoveResult::Removed)
    }
}

/// Creates a new object with its metadata.
fn new_inode(params: &CreateParams, now: FileTime) -> VfsResult<Inode> {
    if params.kind.is_link_or_special() {
        return Err(VfsError::NotSupported);
    }
    let mut inode = Inode::new(params.kind, now);
    metadata::set_attributes(&mut inode.metadata, params.attributes);
    inode.metadata.creation = params.creation.unwrap_or(now);
    inode.metadata.security = params.security.clone();
    if params.kind == FileKind::File {
        inode.metadata.allocation = params.allocation;
    }
    for (name, value) in &params.extended_attributes {
        metadata::set_extended_attribute(&mut inode.metadata, name, value)?;
    }
    Ok(inode)
}

/// Staged objects are named after their intent.
fn staged_name(marker: IntentMarker) -> String {
    format!("{:032x}", marker.0)
}
