//! The moment in which a name is missing because a directory replaces its file. POSIX needs two calls for that.

use holdfast_proto::types::FileKey;

use super::state::StorageState;
use super::store::SharedStorage;
use crate::{FileKind, RenameMode};

/// Hides the name of a file from lookups until it is dropped.
pub(super) struct VacatedName<'a> {
    store: &'a SharedStorage,
    dir: FileKey,
    file: FileKey,
}

impl<'a> VacatedName<'a> {
    /// None unless a rename of `source` into `dir` with this mode puts a directory in the place of a file.
    pub(super) fn for_rename(
        store: &'a SharedStorage,
        source: FileKey,
        dir: FileKey,
        mode: RenameMode,
    ) -> Option<VacatedName<'a>> {
        let RenameMode::Replace(file) = mode else { return None };
        store.with_state(|state| {
            let kind = state.inode(StorageState::id(source)).ok()?.kind();
            (kind == FileKind::Directory).then(|| {
                state.vacated_names.insert((StorageState::id(dir), StorageState::id(file)));
                VacatedName { store, dir, file }
            })
        })
    }
}

impl Drop for VacatedName<'_> {
    fn drop(&mut self) {
        let entry = (StorageState::id(self.dir), StorageState::id(self.file));
        self.store.with_state(|state| state.vacated_names.remove(&entry));
    }
}
