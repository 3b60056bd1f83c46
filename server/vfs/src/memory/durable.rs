//! State of the storage after a power cut.
//!
//! There are two trees: the current one and the stable one. A sync copies from the first to the second.
//!
//! - The sync of a file copies its data and metadata.
//! - The sync of a directory copies the names that were added, moved or removed there. It includes
//!   all other names of the same objects.
//!
//! A move becomes stable in both directories at once, as with a journal. If the name of a file is stable, but
//! its data never was, the file comes back empty and without its mark. A stream has its mark from the beginning.

use holdfast_proto::types::FileTime;

use super::tree::{Body, Id, Node, ROOT, STAGING, Tree};

/// The current tree and the stable tree.
#[derive(Debug)]
pub(super) struct Trees {
    pub(super) seen: Tree,
    pub(super) stable: Tree,
}

impl Trees {
    pub(super) fn new(at: FileTime) -> Trees {
        let seen = Tree::new(at);
        Trees { stable: seen.clone(), seen }
    }

    /// Makes data and metadata of one object stable. Its name becomes stable with its directory.
    pub(super) fn sync(&mut self, id: Id) {
        let Some(node) = self.seen.nodes.get(&id) else { return };
        let metadata = node.metadata.clone();
        let body = node.body.clone();
        let kept = stable_node(&self.seen, &mut self.stable, id);
        kept.metadata = metadata;
        match body {
            Body::File(pages) => kept.body = Body::File(pages),
            Body::Directory(_) => self.sync_names(id),
        }
    }

    /// Makes the current names in a directory stable.
    pub(super) fn sync_names(&mut self, dir: Id) {
        let mut ids = Vec::new();
        for tree in [&self.stable, &self.seen] {
            ids.extend(tree.entries(dir).chain(tree.streams(dir)).map(|(_, id)| id));
        }
        for id in ids {
            self.sync_places(id);
        }
    }

    /// Makes the names of an object stable.
    fn sync_places(&mut self, id: Id) {
        let places = self.seen.places(id);
        if places == self.stable.places(id) && self.stable.nodes.contains_key(&id) {
            return;
        }
        for (dir, _) in &places {
            self.sync_above(id, *dir);
        }
        for (dir, name) in self.stable.places(id).difference(&places) {
            self.stable.unlink(*dir, name);
        }
        if places.is_empty() {
            let gone = self.stable.nodes.remove(&id);
            for stream in gone.iter().flat_map(|node| node.streams.values()) {
                self.stable.nodes.remove(stream);
            }
            return;
        }
        stable_node(&self.seen, &mut self.stable, id);
        for (dir, name) in places {
            let occupant = self.stable.exact(dir, &name);
            if occupant == Some(id) {
                continue;
            }
            self.stable.unlink(dir, &name);
            self.stable.link(id, dir, &name);
            // The object that had the name has moved or was removed. That becomes stable, too.
            if let Some(occupant) = occupant {
                self.sync_places(occupant);
            }
        }
    }

    /// Makes those changes stable that must come before `id` can get a name in `dir`.
    fn sync_above(&mut self, id: Id, dir: Id) {
        if !self.stable.nodes.contains_key(&dir) {
            self.sync_places(dir);
        }
        // A directory may have moved below one of its own former children. The move of the child
        // came first, and must become stable first.
        while self.stable.is_above(id, dir) {
            let seen = &self.seen;
            let stable = &self.stable;
            let mut chain = std::iter::successors(Some(dir), |at| seen.parent(*at));
            let moved = chain.find(|at| seen.places(*at) != stable.places(*at));
            self.sync_places(moved.expect("what is seen has no cycle"));
        }
    }

    /// Removes an object that has no name and no descriptor any more.
    pub(super) fn forget(&mut self, id: Id) {
        self.seen.nodes.remove(&id);
        if self.stable.places(id).is_empty() {
            self.stable.nodes.remove(&id);
        }
    }

    /// Simulates a power cut. For each change that no sync has made stable, `keep` decides whether
    /// it survives. Afterwards the current tree is the same as the stable one.
    pub(super) fn power_cut(&mut self, keep: &mut dyn FnMut() -> bool) {
        let mut ids: Vec<Id> = self.seen.nodes.keys().copied().collect();
        ids.extend(self.stable.nodes.keys().filter(|id| !self.seen.nodes.contains_key(id)));
        for id in ids.iter().copied().filter(|id| !matches!(*id, ROOT | STAGING)) {
            if self.seen.places(id) != self.stable.places(id) && keep() {
                self.sync_places(id);
            }
        }
        for id in ids {
            let Some(new) = self.seen.nodes.get(&id) else { continue };
            let Some(old) = self.stable.nodes.get_mut(&id) else { continue };
            if new.metadata != old.metadata && keep() {
                old.metadata = new.metadata.clone();
            }
            if let (Body::File(old), Body::File(new)) = (&mut old.body, &new.body) {
                old.tear(new, keep);
            }
        }
        let stable = &self.stable;
        let lost: Vec<Id> =
            stable.nodes.keys().copied().filter(|id| !stable.is_above(ROOT, *id)).collect();
        for id in lost {
            self.stable.nodes.remove(&id);
        }
        self.seen = self.stable.clone();
    }
}

/// The stable copy of an object. If there is none, an empty one is added.
fn stable_node<'a>(seen: &Tree, stable: &'a mut Tree, id: Id) -> &'a mut Node {
    stable.nodes.entry(id).or_insert_with(|| {
        let node = seen.nodes.get(&id).expect("only what is seen becomes stable");
        let mut kept = Node::new(node.kind(), node.metadata.creation);
        // A stream and its mark are attributes of one file, and the mark is written first.
        kept.metadata.mark = node.metadata.mark.filter(|_| node.stream_of.is_some());
        Node { stream_of: node.stream_of, ..kept }
    })
}
