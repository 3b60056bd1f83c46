//! Promised deletions: on a continuously available share, a file that is to be deleted at its close is deleted even if its node
//! fails.
//!
//! The holder of a delegation keeps deciding about such a file, and gives the log a copy of the open that deletes it. The log
//! uses the copy only if the holder is lost. A promise may outlast its deletion: the name then denotes no file or another one,
//! and stays as it is.

use holdfast_proto::types::FileKey;

use super::invariants::{InvariantViolation, violation};
use super::{ClusterState, FileState, Open};
use crate::command::{NodeIncarnation, OpenDurability};

impl FileState {
    /// What the log needs to close the file's only open. None if the file has no open, or several.
    pub fn to_promised_deletion(&self) -> Option<FileState> {
        let open = self.opens().next().filter(|_| self.open_count() == 1)?;
        let mut promise = FileState {
            directory: self.directory,
            delete_pending_names: self.delete_pending_names.clone(),
            ..FileState::default()
        };
        // The keys of a lease and of a CREATE may belong to another file by the time that the promise is kept.
        promise.opens.insert(Open {
            durability: OpenDurability::None,
            create_guid: None,
            used: true,
            lease_key: None,
            oplock: 0,
            ..open.clone()
        });
        Some(promise)
    }
}

impl ClusterState {
    /// The files whose deletion `holder` has promised.
    pub fn deletions_promised_by(&self, holder: NodeIncarnation) -> impl Iterator<Item = FileKey> {
        let promises = self.promised_deletions.iter();
        promises.filter(move |(_, state)| promiser_of(state) == Some(holder)).map(|(file, _)| *file)
    }

    pub fn promised_deletion_count(&self) -> usize {
        self.promised_deletions.len()
    }

    /// The open with which the log would delete `file`.
    pub fn promised_deletion(&self, file: FileKey) -> Option<&Open> {
        self.promised_deletions.get(&file)?.opens().next()
    }

    /// True if the promise is of the form that holders make, and its node holds the directory.
    pub(crate) fn is_valid_promise(&self, state: &FileState) -> bool {
        let mut covering =
            state.opens().flat_map(|open| self.delegations_covering(&open.location, None));
        covering.any(|dir| {
            self.delegation(dir).map(|delegation| delegation.holder) == promiser_of(state)
        }) && state.to_promised_deletion().as_ref() == Some(state)
    }

    pub(super) fn check_promised_deletions(&self) -> Result<(), InvariantViolation> {
        match self.promised_deletions.iter().find(|(_, state)| !self.is_valid_promise(state)) {
            Some((file, _)) => {
                Err(violation!("the promise to delete {file} has outlived its delegation"))
            }
            None => Ok(()),
        }
    }
}

pub(crate) fn promiser_of(state: &FileState) -> Option<NodeIncarnation> {
    state.opens().next()?.bound_to().map(|(incarnation, _)| incarnation)
}
