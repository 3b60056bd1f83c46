//! State of single names of a file. A file may have several names (hard links), and deleting one of them leaves the
//! others ([MS-FSA] 2.1.5.5 marks the link).

use super::{FileState, Open};
use crate::command::FileLocation;
use crate::outcome::RecycleRequest;
use crate::state::wait::NameKey;

/// A name that is deleted with the last open by it (Link.IsDeleted).
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct DeletePendingName {
    pub name: NameKey,
    /// A rename gave the file's name to another file. The file stays only for its opens, and its deletion cannot be
    /// cancelled.
    pub irrevocable: bool,
    pub recycle: Option<RecycleRequest>,
}

impl Open {
    /// True if the file was opened by that name.
    pub(crate) fn was_opened_by(&self, name: &NameKey) -> bool {
        self.location.parent == name.parent && self.location.folded_name() == name.name
    }
}

impl FileState {
    /// True if one of the file's names is deleted with the last open by it. Directories and streams have only one name.
    pub fn delete_pending(&self) -> bool {
        self.delete_pending || !self.delete_pending_names.is_empty()
    }

    /// Number of the file's names that are about to be deleted.
    pub fn delete_pending_name_count(&self) -> u32 {
        let by_name = u32::try_from(self.delete_pending_names.len()).unwrap_or(u32::MAX);
        by_name.saturating_add(u32::from(self.delete_pending))
    }

    /// True if the name at `location` is deleted with the last open by it.
    pub fn is_delete_pending_at(&self, location: &FileLocation) -> bool {
        self.delete_pending || self.delete_pending_name_at(location).is_some()
    }

    /// True if the file has lost its name to another file by a rename, and stays at `location` only for its opens.
    pub(crate) fn is_replaced_at(&self, location: &FileLocation) -> bool {
        self.delete_pending_name_at(location).is_some_and(|deleted| deleted.irrevocable)
    }

    fn delete_pending_name_at(&self, location: &FileLocation) -> Option<&DeletePendingName> {
        if self.delete_pending_names.is_empty() {
            return None;
        }
        let name = NameKey::of(location);
        self.delete_pending_names.iter().find(|deleted| deleted.name == name)
    }

    /// True if the file is open by that name.
    pub(crate) fn is_open_by(&self, name: &NameKey) -> bool {
        self.opens().any(|open| open.was_opened_by(name))
    }

    /// The recycle bin that the file moves to when its name at `location` is deleted.
    pub(crate) fn recycle_request_at(&self, location: &FileLocation) -> Option<&RecycleRequest> {
        self.delete_pending_name_at(location)?.recycle.as_ref()
    }

    /// Marks one name to be deleted with the last open by it.
    pub(crate) fn set_name_delete_pending(
        &mut self,
        name: NameKey,
        recycle: Option<RecycleRequest>,
    ) {
        self.clear_name_delete_pending(&name);
        self.delete_pending_names.push(DeletePendingName { name, irrevocable: false, recycle });
    }

    pub(crate) fn clear_name_delete_pending(&mut self, name: &NameKey) {
        self.delete_pending_names.retain(|other| other.name != *name);
    }
}
