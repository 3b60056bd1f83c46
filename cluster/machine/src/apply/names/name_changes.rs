//! Reports what an entry changes to clients that watch directories.

use holdfast_proto::types::{AccessMask, CompletionFilter, CreateAction, OpenId};

use crate::apply::*;
use crate::command::Place;
use crate::outcome::DutyKind;
use crate::state::Open;

/// What an overwrite changes of a file ([MS-FSA] 2.1.5.1.2.1).
const OVERWRITTEN: CompletionFilter = CompletionFilter(
    CompletionFilter::ATTRIBUTES.0 | CompletionFilter::SIZE.0 | CompletionFilter::LAST_WRITE.0,
);

/// Access by which an open can change more than names.
const CHANGING: AccessMask = AccessMask(
    AccessMask::WRITE_DATA.0
        | AccessMask::APPEND_DATA.0
        | AccessMask::WRITE_ATTRIBUTES.0
        | AccessMask::WRITE_EA.0
        | AccessMask::WRITE_DAC.0
        | AccessMask::WRITE_OWNER.0,
);

impl Transition<'_> {
    pub(in crate::apply) fn report(&mut self, change: Change) {
        self.changes.push(change);
    }

    /// Reports what the storage step of a CREATE has changed.
    pub(in crate::apply) fn tell_created(
        &mut self,
        place: &Place,
        directory: bool,
        action: CreateAction,
    ) {
        let place = place.clone();
        match action {
            CreateAction::Created => self.report(Change::Added { place, directory }),
            CreateAction::Overwritten | CreateAction::Superseded => {
                let filter = match place.is_stream() {
                    true => OVERWRITTEN.without(CompletionFilter::ATTRIBUTES),
                    false => OVERWRITTEN,
                };
                self.report(Change::Modified { place, filter });
            }
            CreateAction::Opened => {}
        }
    }

    /// Reports a duty that was carried out.
    pub(in crate::apply) fn tell_carried_out(&mut self, kind: &DutyKind) {
        self.report(match kind.clone() {
            DutyKind::Delete { place, directory, .. } => Change::Removed { place, directory },
            DutyKind::Rename { to, link: true, .. } => {
                Change::Added { place: to, directory: false }
            }
            DutyKind::Rename { from, to, replace, directory, .. } => {
                Change::Renamed { from, to, directory, replaced: replace.is_some() }
            }
        });
    }

    /// Reports that `file` is deleted with its last open, if it is a directory.
    pub(in crate::apply) fn tell_doomed(&mut self, file: FileKey) {
        if self.state.file(file).is_some_and(|state| state.is_directory()) {
            self.report(Change::Doomed { dir: file });
        }
    }

    /// Reports unknown changes through the opens of a lost node, which may not have reported all of them.
    pub(in crate::apply) fn tell_lost(&mut self, opens: &[OpenId]) {
        let opens = opens.iter().filter_map(|open| self.state.open(*open));
        let changing = opens.filter(|open| open.access.intersects(CHANGING));
        // Changes of names go through the log and are not lost.
        let filter = CompletionFilter::ALL.without(CompletionFilter::NAMES);
        let unknown = unknown(changing.map(|open: &Open| &open.place), filter);
        self.changes.extend(unknown);
    }

    /// Reports that anything beneath a directory may have changed.
    pub(in crate::apply) fn tell_unknown_beneath(&mut self, dir: FileKey, place: &Place) {
        let above = place.ancestors.iter().copied().chain([place.parent, dir]).collect();
        let parents = BTreeSet::from([dir]);
        let filter = CompletionFilter::ALL;
        self.report(Change::Unknown { parents, above, filter });
    }

    /// Reports that the file at the place may have been changed or created.
    pub(in crate::apply) fn tell_unknown(&mut self, place: &Place) {
        self.changes.extend(unknown([place], CompletionFilter::ALL));
    }
}

fn unknown<'a>(
    places: impl IntoIterator<Item = &'a Place>,
    filter: CompletionFilter,
) -> Option<Change> {
    let mut parents = BTreeSet::new();
    let mut above = BTreeSet::new();
    for place in places {
        if parents.insert(place.listed_in()) {
            above.extend(place.ancestors.iter().copied());
        }
    }
    (!parents.is_empty()).then_some(Change::Unknown { parents, above, filter })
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
            assert!(CHANGING.contains(right), "{right:?}");
        }
        assert!(!CHANGING.intersects(AccessMask::FILE_GENERIC_READ | AccessMask::DELETE));
    }
}
