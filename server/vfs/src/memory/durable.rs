//! State of the storage after a power cut.
//!
//! There are two trees: the current one and the stable one. A sync copies from the first to the second.
//!
//! - The sync of a file copies its data and metadata.
//! - The sync of a directory copies the names that were added, moved or removed there. It includes all other names of
//!   the same objects.
//!
//! A move becomes stable in both directories at once, as with a journal, and together with the removal of a name that it
//! replaces. If the name of a file is stable, but its data never was, the file comes back empty and without its marker.
//! A stream has its marker from the beginning.

use std::collections::BTreeMap;

use holdfast_proto::types::FileTime;

use super::tree::{Inode, InodeBody, InodeId, InodeTree, ROOT, STAGING};

/// The current tree and the stable tree.
#[derive(Debug)]
pub(super) struct VolumeTrees {
    pub(super) current: InodeTree,
    pub(super) stable: InodeTree,
    /// For each object, those that have replaced it under a name that it still has in the stable tree.
    replaced_by: BTreeMap<InodeId, Vec<InodeId>>,
}

impl VolumeTrees {
    pub(super) fn new(at: FileTime) -> VolumeTrees {
        let current = InodeTree::new(at);
        VolumeTrees { stable: current.clone(), current, replaced_by: BTreeMap::new() }
    }

    /// Records that `successor` takes an existing name atomically, so that no power cut leaves the name free.
    pub(super) fn record_replacement(&mut self, dir: InodeId, name: &str, successor: InodeId) {
        if let Some(replaced) = self.stable.find_exact(dir, name) {
            self.replaced_by.entry(replaced).or_default().push(successor);
        }
    }

    /// Makes data and metadata of one object stable. Its name becomes stable with its directory.
    pub(super) fn sync(&mut self, id: InodeId) {
        let Some(inode) = self.current.inodes.get(&id) else { return };
        let metadata = inode.metadata.clone();
        let body = inode.body.clone();
        let stable_copy = stable_inode(&self.current, &mut self.stable, id);
        stable_copy.metadata = metadata;
        match body {
            InodeBody::File(pages) => stable_copy.body = InodeBody::File(pages),
            InodeBody::Directory(_) => self.sync_names(id),
        }
    }

    /// Makes the current names in a directory stable.
    pub(super) fn sync_names(&mut self, dir: InodeId) {
        let mut ids = Vec::new();
        for tree in [&self.stable, &self.current] {
            ids.extend(tree.entries(dir).chain(tree.streams(dir)).map(|(_, id)| id));
        }
        for id in ids {
            self.sync_links(id);
        }
    }

    /// Makes the current names in all directories stable.
    pub(super) fn sync_all_names(&mut self) {
        let ids = self.stable.inodes.keys().chain(self.current.inodes.keys());
        for id in Vec::from_iter(ids.copied().filter(|id| *id != STAGING)) {
            self.sync_names(id);
        }
    }

    /// Makes the names of an object stable.
    fn sync_links(&mut self, id: InodeId) {
        for successor in self.replaced_by.remove(&id).unwrap_or_default() {
            self.sync_links(successor);
        }
        let links = self.current.links(id);
        if links == self.stable.links(id) && self.stable.inodes.contains_key(&id) {
            return;
        }
        for (dir, _) in &links {
            self.sync_ancestors(id, *dir);
        }
        for (dir, name) in self.stable.links(id).difference(&links) {
            self.stable.unlink(*dir, name);
        }
        if links.is_empty() {
            let removed = self.stable.inodes.remove(&id);
            for stream in removed.iter().flat_map(|inode| inode.streams.values()) {
                self.stable.inodes.remove(stream);
            }
            return;
        }
        stable_inode(&self.current, &mut self.stable, id);
        for (dir, name) in links {
            let occupant = self.stable.find_exact(dir, &name);
            if occupant == Some(id) {
                continue;
            }
            self.stable.unlink(dir, &name);
            self.stable.link(id, dir, &name);
            // The object that had the name has moved or was removed. That becomes stable, too.
            if let Some(occupant) = occupant {
                self.sync_links(occupant);
            }
        }
    }

    /// Makes those changes stable that must come before `id` can get a name in `dir`.
    fn sync_ancestors(&mut self, id: InodeId, dir: InodeId) {
        if !self.stable.inodes.contains_key(&dir) {
            self.sync_links(dir);
        }
        // A directory may have moved below one of its own former children. The move of the child
        // came first, and must become stable first.
        while self.stable.is_ancestor_or_self(id, dir) {
            let current = &self.current;
            let stable = &self.stable;
            let mut chain = std::iter::successors(Some(dir), |at| current.parent(*at));
            let moved = chain.find(|at| current.links(*at) != stable.links(*at));
            self.sync_links(moved.expect("the current tree has no cycle"));
        }
    }

    /// Removes an object that has no name and no descriptor any more.
    pub(super) fn forget(&mut self, id: InodeId) {
        self.current.inodes.remove(&id);
        if self.stable.links(id).is_empty() {
            self.stable.inodes.remove(&id);
        }
    }

    /// Simulates a power cut. For each change that no sync has made stable, `survives` decides whether
    /// it survives. Afterwards the current tree is the same as the stable one.
    pub(super) fn power_cut(&mut self, survives: &mut dyn FnMut() -> bool) {
        let mut ids: Vec<InodeId> = self.current.inodes.keys().copied().collect();
        ids.extend(self.stable.inodes.keys().filter(|id| !self.current.inodes.contains_key(id)));
        for id in ids.iter().copied().filter(|id| !matches!(*id, ROOT | STAGING)) {
            if self.current.links(id) != self.stable.links(id) && survives() {
                self.sync_links(id);
            }
        }
        for id in ids {
            let Some(new) = self.current.inodes.get(&id) else { continue };
            let Some(old) = self.stable.inodes.get_mut(&id) else { continue };
            if new.metadata != old.metadata && survives() {
                old.metadata = new.metadata.clone();
            }
            if let (InodeBody::File(old), InodeBody::File(new)) = (&mut old.body, &new.body) {
                old.apply_torn_write(new, survives);
            }
        }
        let stable = &self.stable;
        let lost: Vec<InodeId> = stable
            .inodes
            .keys()
            .copied()
            .filter(|id| !stable.is_ancestor_or_self(ROOT, *id))
            .collect();
        for id in lost {
            self.stable.inodes.remove(&id);
        }
        self.current = self.stable.clone();
        self.replaced_by.clear();
    }
}

/// The stable copy of an object. If there is none, an empty one is added.
fn stable_inode<'a>(current: &InodeTree, stable: &'a mut InodeTree, id: InodeId) -> &'a mut Inode {
    stable.inodes.entry(id).or_insert_with(|| {
        let inode = current.inodes.get(&id).expect("only current inodes become stable");
        let mut stable_copy = Inode::new(inode.kind(), inode.metadata.creation);
        // A stream and its marker are attributes of one file, and the marker is written first.
        stable_copy.metadata.marker = inode.metadata.marker.filter(|_| inode.stream_of.is_some());
        Inode { stream_of: inode.stream_of, ..stable_copy }
    })
}
