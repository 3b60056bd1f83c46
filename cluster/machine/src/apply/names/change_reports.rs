//! Reports what an entry changes to clients that watch directories.

use holdfast_proto::types::{AccessMask, CompletionFilter, CreateAction, OpenId};

use crate::apply::*;
use crate::command::FileLocation;
use crate::outcome::DutyKind;
use crate::state::Open;

/// What an overwrite changes of a file ([MS-FSA] 2.1.5.1.2.1).
const OVERWRITE_CHANGES: CompletionFilter = CompletionFilter(
    CompletionFilter::ATTRIBUTES.0 | CompletionFilter::SIZE.0 | CompletionFilter::LAST_WRITE.0,
);

/// Access by which an open can change more than names.
const MODIFYING_ACCESS: AccessMask = AccessMask(
    AccessMask::WRITE_DATA.0
        | AccessMask::APPEND_DATA.0
        | AccessMask::WRITE_ATTRIBUTES.0
        | AccessMask::WRITE_EA.0
        | AccessMask::WRITE_DAC.0
        | AccessMask::WRITE_OWNER.0,
);

impl StateTransition<'_> {
    pub(in crate::apply) fn report_change(&mut self, change: DirectoryChange) {
        self.changes.push(change);
    }

    /// Reports what the storage step of a CREATE has changed.
    pub(in crate::apply) fn report_create(
        &mut self,
        location: &FileLocation,
        directory: bool,
        action: CreateAction,
    ) {
        let location = location.clone();
        match action {
            CreateAction::Created => {
                self.report_change(DirectoryChange::Added { location, directory })
            }
            CreateAction::Overwritten | CreateAction::Superseded => {
                let filter = match location.is_stream() {
                    true => OVERWRITE_CHANGES.without(CompletionFilter::ATTRIBUTES),
                    false => OVERWRITE_CHANGES,
                };
                self.report_change(DirectoryChange::Modified { location, filter });
            }
            CreateAction::Opened => {}
        }
    }

    /// Reports a duty that was carried out.
    pub(in crate::apply) fn report_completed_duty(&mut self, kind: &DutyKind) {
        self.report_change(match kind.clone() {
            DutyKind::Delete { location, directory, .. } => {
                DirectoryChange::Removed { location, directory }
            }
            DutyKind::Rename { to, link: true, .. } => {
                DirectoryChange::Added { location: to, directory: false }
            }
            DutyKind::Rename { from, to, replace, directory, .. } => {
                DirectoryChange::Renamed { from, to, directory, replaced: replace.is_some() }
            }
            DutyKind::CheckEmpty { .. } | DutyKind::Restore { .. } => return,
        });
    }

    /// Reports that `file` is deleted with its last open, if it is a directory.
    pub(in crate::apply) fn report_delete_pending(&mut self, file: FileKey) {
        if self.state.file(file).is_some_and(|state| state.is_directory()) {
            self.report_change(DirectoryChange::DeletePending { dir: file });
        }
    }

    /// Reports unknown changes through the opens of a failed node, which may not have reported all of them.
    pub(in crate::apply) fn report_lost_changes(&mut self, opens: &[OpenId]) {
        let opens = opens.iter().filter_map(|open| self.state.open(*open));
        let modifying = opens.filter(|open| open.access.intersects(MODIFYING_ACCESS));
        // Changes of names go through the log and are not lost.
        let filter = CompletionFilter::ALL.without(CompletionFilter::NAMES);
        let unknown = unknown_change(modifying.map(|open: &Open| &open.location), filter);
        self.changes.extend(unknown);
    }

    /// Reports that the file at the location may have been changed or created.
    pub(in crate::apply) fn report_unknown_change_at(&mut self, location: &FileLocation) {
        self.changes.extend(unknown_change([location], CompletionFilter::ALL));
    }
}

fn unknown_change<'a>(
    locations: impl IntoIterator<Item = &'a FileLocation>,
    filter: CompletionFilter,
) -> Option<DirectoryChange> {
    let mut parents = BTreeSet::new();
    let mut ancestors = BTreeSet::new();
    for location in locations {
        if parents.insert(location.listing_directory()) {
            ancestors.extend(location.ancestors.iter().copied());
        }
    }
    (!parents.is_empty()).then_some(DirectoryChange::Unknown { parents, ancestors, filter })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_right_to_change_a_file_counts() {
        let attributes = [AccessMask::WRITE_ATTRIBUTES, AccessMask::WRITE_EA];
        let rights = [AccessMask::WRITE_DAC, AccessMask::WRITE_OWNER];
        let data = [AccessMask::WRITE_DATA, AccessMask::APPEND_DATA];
        for right in [attributes, rights, data].concat() {
            assert!(MODIFYING_ACCESS.contains(right), "{right:?}");
        }
        assert!(!MODIFYING_ACCESS.intersects(AccessMask::FILE_GENERIC_READ | AccessMask::DELETE));
    }
}
