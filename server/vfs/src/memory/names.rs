//! Operations on names. Each is one step on the state.

use holdfast_proto::types::{FileAttributes, FileKey, FileTime, FoldedName};

use super::metadata;
use super::state::State;
use super::tree::{Id, Node, ROOT, STAGING};
use crate::name_rules::{STAGING_FOLDER, TRIAL_FOLDER};
use crate::{
    DirRef, FileKind, FileRef, IntentMark, KeptSecurity, MAX_DEPTH, Marked, NewNode, Removed,
    RenameMode, Renamed, Resolved, Staged, VfsError, VfsResult, VolumePath, check_name,
    check_stream_name, is_stream,
};

impl State {
    /// The directory that a share exports.
    pub(super) fn share_root(&self, path: &VolumePath) -> VfsResult<DirRef> {
        let mut here =
            DirRef { key: self.key(ROOT), path: VolumePath::root(), ancestors: Vec::new() };
        for name in path.components() {
            let dir = State::id(here.key);
            let next = self.trees.seen.exact(dir, name).filter(|_| !State::is_hidden(dir, name));
            here = here.child_dir(name, self.key(self.is_dir(next)?));
        }
        Ok(here)
    }

    /// Resolves a client's path from a share's root.
    pub(super) fn resolve(&self, root: &DirRef, components: &[String]) -> VfsResult<Resolved> {
        let (name, above) = components.split_last().ok_or(VfsError::InvalidPath)?;
        if root.depth() + components.len() > MAX_DEPTH {
            return Err(VfsError::TooDeep);
        }
        for component in components {
            check_name(component)?;
        }
        let mut id = self.dir(root)?;
        let mut parent = root.clone();
        for (component, asked) in above.iter().enumerate() {
            let found = self.trees.seen.folded(id, asked);
            let found = found.filter(|(real, _)| !State::is_hidden(id, real));
            if found.is_none() {
                self.leads_on(id, component)?;
            }
            let (real, next) = found.ok_or(VfsError::PathNotFound)?;
            id = self.is_dir(Some(next))?;
            parent = parent.child_dir(&real, self.key(id));
        }
        let leaf = self.find(id, name)?;
        if leaf.is_none() {
            self.leads_on(id, above.len())?;
        }
        let found = leaf.as_ref().and_then(|leaf| self.node(State::id(leaf.stat.key)).ok());
        let found = found.map(|node| &node.metadata);
        let security = KeptSecurity {
            way: Vec::new(),
            parent: self.node(id)?.metadata.security.clone(),
            leaf: found.and_then(|metadata| metadata.security.clone()),
        };
        let reparse_point = found.and_then(|metadata| metadata.reparse_point.clone());
        Ok(Resolved { parent, name: name.clone(), leaf, reparse_point, security })
    }

    /// Fails if `dir` is a reparse point. `component` is the index of a path's component that was
    /// not found in `dir`. A directory that is a reparse point has no entries, so that the
    /// component lies where it leads.
    fn leads_on(&self, dir: Id, component: usize) -> VfsResult<()> {
        let Some(component) = component.checked_sub(1) else { return Ok(()) };
        match self.node(dir)?.metadata.reparse_point.clone() {
            None => Ok(()),
            point => Err(VfsError::ReparsePointInPath { component, point }),
        }
    }

    fn is_dir(&self, id: Option<Id>) -> VfsResult<Id> {
        let id = id.ok_or(VfsError::PathNotFound)?;
        match self.node(id)?.kind() {
            FileKind::Directory => Ok(id),
            _ => Err(VfsError::PathNotFound),
        }
    }

    /// Creates a complete object under its name.
    pub(super) fn create(
        &mut self,
        dir: &DirRef,
        name: &str,
        new: &NewNode,
        at: FileTime,
    ) -> VfsResult<FileKey> {
        let parent = self.dir(dir)?;
        State::check_new_name(parent, name)?;
        let node = furnished(new, at)?;
        if self.trees.seen.exact(parent, name).is_some() {
            return Err(VfsError::AlreadyExists);
        }
        let id = self.add(node);
        self.seen().link(id, parent, name);
        self.seen().touch(parent, at);
        if new.stable {
            self.trees.sync(id);
        }
        Ok(self.key(id))
    }

    /// Makes an empty stream.
    pub(super) fn create_stream(
        &mut self,
        file: &DirRef,
        name: &str,
        mark: Option<IntentMark>,
        at: FileTime,
    ) -> VfsResult<FileKey> {
        check_stream_name(name)?;
        let file = self.holder(file, name)?;
        if self.trees.seen.exact(file, name).is_some() {
            return Err(VfsError::AlreadyExists);
        }
        let mut node = Node { stream_of: Some(file), ..Node::new(FileKind::File, at) };
        node.metadata.mark = mark;
        let id = self.add(node);
        self.seen().link(id, file, name);
        self.node_mut(file)?.metadata.change = at;
        Ok(self.key(id))
    }

    /// The folder for tests of the storage. It is created if it is missing.
    pub(super) fn trial_folder(&mut self, at: FileTime) -> VfsResult<DirRef> {
        let id = match self.trees.seen.exact(ROOT, TRIAL_FOLDER) {
            Some(id) => id,
            None => {
                let id = self.add(Node::new(FileKind::Directory, at));
                self.seen().link(id, ROOT, TRIAL_FOLDER);
                id
            }
        };
        let root = self.share_root(&VolumePath::root())?;
        Ok(root.child_dir(TRIAL_FOLDER, self.key(id)))
    }

    /// Makes a marked object in the staging folder.
    pub(super) fn stage(
        &mut self,
        mark: IntentMark,
        new: &NewNode,
        at: FileTime,
    ) -> VfsResult<Staged> {
        let mut node = furnished(new, at)?;
        node.metadata.mark = Some(mark);
        self.discard(mark);
        let id = self.add(node);
        self.seen().link(id, STAGING, &staged_name(mark));
        if new.stable {
            self.trees.sync(id);
        }
        Ok(Staged { mark, key: self.key(id), kind: new.kind, mode: new.mode, stable: new.stable })
    }

    /// Gives a staged object its name.
    pub(super) fn put_in_place(
        &mut self,
        staged: &Staged,
        dir: &DirRef,
        name: &str,
        at: FileTime,
    ) -> VfsResult<FileKey> {
        let parent = self.dir(dir)?;
        State::check_new_name(parent, name)?;
        let found = self.trees.seen.exact(STAGING, &staged_name(staged.mark));
        let id = found.ok_or(VfsError::NotFound)?;
        if self.key(id) != staged.key {
            let found = Some(self.key(id));
            return Err(VfsError::Replaced { expected: staged.key, found });
        }
        if self.trees.seen.exact(parent, name).is_some() {
            return Err(VfsError::AlreadyExists);
        }
        self.seen().unlink(STAGING, &staged_name(staged.mark));
        self.seen().link(id, parent, name);
        self.seen().touch(parent, at);
        Ok(staged.key)
    }

    /// The mark of the object with exactly this name.
    pub(super) fn find_mark(&self, dir: &DirRef, name: &str) -> VfsResult<Option<Marked>> {
        let parent = self.holder(dir, name)?;
        let found = self.trees.seen.exact(parent, name).filter(|_| !State::is_hidden(parent, name));
        let Some(id) = found else { return Ok(None) };
        let node = self.node(id)?;
        let key = self.key(id);
        let kind = node.kind();
        Ok(node.metadata.mark.map(|mark| Marked { mark, key, kind }))
    }

    /// The mark of the object at a place.
    pub(super) fn mark_at(&self, place: &FileRef) -> VfsResult<Option<IntentMark>> {
        Ok(self.node(self.at_place(place)?)?.metadata.mark)
    }

    /// Removes a mark, if it is the given one.
    pub(super) fn clear_mark(&mut self, place: &FileRef, mark: IntentMark) -> VfsResult<()> {
        let id = self.at_place(place)?;
        let metadata = &mut self.node_mut(id)?.metadata;
        if metadata.mark == Some(mark) {
            metadata.mark = None;
        }
        Ok(())
    }

    /// Removes what an intent has staged.
    pub(super) fn discard(&mut self, mark: IntentMark) {
        self.remove(STAGING, &staged_name(mark));
    }

    /// The intents that have an object in the staging folder.
    pub(super) fn staged_marks(&self, limit: usize) -> Vec<IntentMark> {
        let marks = self.trees.seen.entries(STAGING);
        marks
            .filter_map(|(name, _)| u128::from_str_radix(name, 16).ok().map(IntentMark))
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
        at: FileTime,
    ) -> VfsResult<Renamed> {
        let (old_dir, old_name, key) = from;
        if dir.key == key || dir.ancestors.contains(&key) {
            return Err(VfsError::IntoItself);
        }
        let old = self.holder(old_dir, old_name)?;
        let new = self.holder(dir, name)?;
        State::check_new_name(new, name)?;
        if is_stream(name) != is_stream(old_name) || is_stream(name) && old != new {
            return Err(VfsError::NotSupported);
        }
        let target = self.trees.seen.exact(new, name);
        let is_there = target.is_some_and(|id| self.key(id) == key);
        match self.trees.seen.exact(old, old_name).map(|id| self.key(id)) {
            Some(found) if found == key => {}
            _ if is_there => return Ok(Renamed::AlreadyThere),
            Some(found) => {
                return Err(VfsError::Replaced { expected: key, found: Some(found) });
            }
            None => return Err(VfsError::NotFound),
        }
        if is_there && (old, old_name) == (new, name) {
            return Ok(Renamed::AlreadyThere);
        }
        if is_there {
            // The file has both names.
            self.remove(old, old_name);
            self.seen().touch(old, at);
            return Ok(Renamed::Moved);
        }
        if self.trees.seen.is_above(State::id(key), new) {
            return Err(VfsError::IntoItself);
        }
        if let Some(target) = target {
            self.may_replace(target, mode)?;
            self.remove(new, name);
        } else if !is_stream(name) {
            self.check_other_spellings((old, old_name), new, name)?;
        }
        self.seen().unlink(old, old_name);
        self.seen().link(State::id(key), new, name);
        let moved = self.node_mut(State::id(key))?;
        moved.metadata.change = at;
        if moved.kind() == FileKind::File {
            metadata::mark(&mut moved.metadata, FileAttributes::ARCHIVE, true);
        }
        self.seen().touch(old, at);
        self.seen().touch(new, at);
        Ok(Renamed::Moved)
    }

    /// Gives a file a further name.
    pub(super) fn give_name(
        &mut self,
        from: (&DirRef, &str, FileKey),
        dir: &DirRef,
        name: &str,
        mode: RenameMode,
        at: FileTime,
    ) -> VfsResult<()> {
        let (old_dir, old_name, key) = from;
        let old = self.dir(old_dir)?;
        let new = self.dir(dir)?;
        State::check_new_name(new, name)?;
        let target = self.trees.seen.exact(new, name);
        if target.is_some_and(|id| self.key(id) == key) {
            return Ok(());
        }
        let found = self.trees.seen.exact(old, old_name).ok_or(VfsError::NotFound)?;
        if self.key(found) != key {
            return Err(VfsError::Replaced { expected: key, found: Some(self.key(found)) });
        }
        if self.node(found)?.kind() == FileKind::Directory {
            return Err(VfsError::IsADirectory);
        }
        if let Some(target) = target {
            self.may_replace(target, mode)?;
            self.remove(new, name);
        } else if !is_stream(name) {
            self.check_other_spellings((old, old_name), new, name)?;
        }
        self.seen().link(found, new, name);
        self.node_mut(found)?.metadata.change = at;
        self.seen().touch(new, at);
        Ok(())
    }

    /// Fails if `name` denotes an entry of `dir` in another spelling, unless that entry is `from`.
    fn check_other_spellings(&self, from: (Id, &str), dir: Id, name: &str) -> VfsResult<()> {
        let is_source =
            |found: &str| dir == from.0 && FoldedName::new(found) == FoldedName::new(from.1);
        match self.find(dir, name)? {
            Some(found) if !is_source(&found.name) => Err(VfsError::AlreadyExists),
            _ => Ok(()),
        }
    }

    /// The folder for open files that have lost their names.
    pub(super) fn folder_aside(&self) -> DirRef {
        let path = VolumePath::root().join(STAGING_FOLDER);
        DirRef { key: self.key(STAGING), path, ancestors: vec![self.key(ROOT)] }
    }

    /// Checks whether another object may take the name of `target`.
    fn may_replace(&self, target: Id, mode: RenameMode) -> VfsResult<()> {
        let found = self.key(target);
        match mode {
            RenameMode::NeverReplace => Err(VfsError::AlreadyExists),
            RenameMode::Replace(expected) if found != expected => {
                Err(VfsError::Replaced { expected, found: Some(found) })
            }
            RenameMode::Replace(_) if self.node(target)?.kind() == FileKind::Directory => {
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
        at: FileTime,
    ) -> VfsResult<Removed> {
        let parent = self.holder(dir, name)?;
        State::check_new_name(parent, name)?;
        let Some(id) = self.trees.seen.exact(parent, name) else {
            return Ok(Removed::AlreadyGone);
        };
        if self.key(id) != key {
            return Err(VfsError::Replaced { expected: key, found: Some(self.key(id)) });
        }
        if self.trees.seen.entries(id).next().is_some() {
            return Err(VfsError::DirectoryNotEmpty);
        }
        self.remove(parent, name);
        self.seen().touch(parent, at);
        Ok(Removed::Gone)
    }
}

/// Creates a new object with its metadata.
fn furnished(new: &NewNode, at: FileTime) -> VfsResult<Node> {
    if new.kind.is_only_named() {
        return Err(VfsError::NotSupported);
    }
    let mut node = Node::new(new.kind, at);
    metadata::keep_attributes(&mut node.metadata, new.attributes);
    node.metadata.creation = new.creation.unwrap_or(at);
    node.metadata.security = new.security.clone();
    if new.kind == FileKind::File {
        node.metadata.allocation = new.allocation;
    }
    for (name, value) in &new.attributes_extended {
        metadata::set_extended(&mut node.metadata, name, value)?;
    }
    Ok(node)
}

/// Staged objects are named after their intent.
fn staged_name(mark: IntentMark) -> String {
    format!("{:032x}", mark.0)
}
