//! The real cache of names above a volume in memory, so that the simulator notices a change that a node was not told of.

use super::state::StorageState;
use super::tree::InodeId;
use crate::name_cache::{MissPolicy, NameCache, SearchedDirectory};
use crate::{DirEntry, ResolvedPath, VfsResult, is_stream};

const TICKS_PER_SECOND: u64 = 10_000_000;

#[derive(Clone, Copy)]
struct MemoryDirectory<'a> {
    state: &'a StorageState,
    id: InodeId,
}

impl SearchedDirectory for MemoryDirectory<'_> {
    fn for_each_name(self, mut visit: impl FnMut(&str)) -> VfsResult<()> {
        self.state.trees.current.entries(self.id).for_each(|(name, _)| visit(name));
        Ok(())
    }

    fn has_name(self, name: &str) -> VfsResult<bool> {
        Ok(self.state.trees.current.find_exact(self.id, name).is_some())
    }

    fn change_time(self) -> VfsResult<(i64, u32)> {
        let ticks = self.state.inode(self.id)?.metadata.change.0;
        Ok(((ticks / TICKS_PER_SECOND) as i64, (ticks % TICKS_PER_SECOND) as u32))
    }

    /// The directories of a simulation are small, and would always be read.
    fn is_large(self, _name_count: usize) -> bool {
        true
    }
}

impl StorageState {
    /// Like [`Self::find`], for a name that the caller has reserved.
    pub(super) fn find_reserved(
        &self,
        cache: Option<&NameCache>,
        id: InodeId,
        name: &str,
    ) -> VfsResult<Option<DirEntry>> {
        let Some(cache) = cache.filter(|_| !is_stream(name)) else { return self.find(id, name) };
        let (dir, key) = (MemoryDirectory { state: self, id }, self.key(id));
        if dir.has_name(name)? {
            if cache.is_known_absent(dir, key, name)? {
                cache.invalidate(Some(&[key]));
            }
            return self.find(id, name);
        }
        match cache.find(dir, key, name, MissPolicy::NameReserved)? {
            Some(stored_name) => self.find(id, &stored_name),
            None => {
                self.record_examined(id);
                Ok(None)
            }
        }
    }

    /// Drops the last component of a path if the cache lacks it.
    pub(super) fn as_cached(
        &self,
        cache: Option<&NameCache>,
        mut path: ResolvedPath,
    ) -> VfsResult<ResolvedPath> {
        let dir = MemoryDirectory { state: self, id: StorageState::id(path.parent.key) };
        if cache
            .map_or(Ok(false), |cache| cache.is_known_absent(dir, path.parent.key, &path.name))?
        {
            (path.leaf, path.reparse_point, path.security.leaf) = (None, None, None);
        }
        Ok(path)
    }
}
