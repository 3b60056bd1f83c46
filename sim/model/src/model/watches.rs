//! Change notification for names ([MS-FSA] 2.1.4.1 and 2.1.5.11).

use holdfast_proto::NtStatus;
use holdfast_proto::types::AccessMask;

use super::ServerModel;
use super::step::{ModelStep, StepInterruption, StepResult, refuse};
use super::tree::LinkId;
use crate::deviation::Deviation;
use crate::event::{ModelResponse, ModelValue, NameChange};
use crate::operation::{HistoryHandleId, ModelLeaseId};
use crate::path::ModelPath;

/// What an open of a directory collects from its first CHANGE_NOTIFY on.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct DirectoryWatch {
    tree: bool,
    changes: Vec<NameChange>,
    /// The open was reconnected, so the server may have lost changes.
    pub has_gap: bool,
}

impl ServerModel {
    pub(super) fn is_watched(&self) -> bool {
        self.opens.values().any(|open| open.watch.is_some())
    }

    /// True if changes are collected for this open.
    pub fn is_watching(&self, handle: HistoryHandleId) -> bool {
        self.opens.get(&handle).is_none_or(|open| open.watch.is_some())
    }
}

impl ModelStep<'_> {
    pub fn watch(&mut self, handle: HistoryHandleId, tree: bool) -> StepResult<ModelResponse> {
        self.require(handle, AccessMask::READ_DATA)?;
        let open = self.open_mut(handle);
        let has_gap = std::mem::take(&mut open.is_reclaimed_unwatched);
        let watch = open.watch.get_or_insert(DirectoryWatch { tree, changes: Vec::new(), has_gap });
        let pending = watch.changes.len();
        let may_overflow = pending > 0 || watch.has_gap || self.tolerances.failures;
        if self.tree.links[&self.opens[&handle].link].delete_pending
            && (pending == 0 || self.either_way())
            // The section refuses only opens that have seen the deletion.
            && (self.opens[&handle].has_seen_deletion || !self.other_server_may())
        {
            return refuse(NtStatus::DELETE_PENDING);
        }
        if self.opens[&handle].has_unwatched_changes && self.deviates(Deviation::EarlyChanges) {
            let reported = self.choose(pending + 1);

            let open = self.open_mut(handle);
            open.has_unwatched_changes = false;
            open.watch.as_mut().expect("it was set above").changes.drain(..reported);
            return Ok(ModelResponse::Changes(ModelValue::Any));
        }
        // [MS-SMB2] 3.3.5.19: a server that cannot report the changes has the client list the directory.
        if may_overflow && self.either_way() {
            self.open_mut(handle).watch =
                Some(DirectoryWatch { tree, changes: Vec::new(), has_gap: false });
            return refuse(NtStatus::NOTIFY_ENUM_DIR);
        }
        if pending == 0 {
            return Err(StepInterruption::Waits);
        }
        let reported = pending - self.choose(pending);
        let watch = self.open_mut(handle).watch.as_mut().expect("it was set above");
        Ok(ModelResponse::Changes(ModelValue::Is(watch.changes.drain(..reported).collect())))
    }

    /// Reports a new name to the watches and leases of its directory.
    pub fn report_added(&mut self, link: LinkId, exempt: Option<ModelLeaseId>) {
        self.report(link, NameChange::Added);
        self.break_leases_of_parent(link, exempt);
    }

    /// Reports a name that is about to go.
    pub fn report_removed(&mut self, link: LinkId, exempt: Option<ModelLeaseId>) {
        self.report(link, NameChange::Removed);
        self.break_leases_of_parent(link, exempt);
    }

    /// Reports a name that a rename is about to give to another file. [MS-FSA] 2.1.5.15.12 reports its removal only if
    /// its case changes.
    pub fn report_replaced(&mut self, link: LinkId) {
        if self.is_watched() && self.either_way() {
            self.report(link, NameChange::Removed);
        }
    }

    fn break_leases_of_parent(&mut self, link: LinkId, exempt: Option<ModelLeaseId>) {
        if let Some(parent) = self.tree.links[&link].parent {
            self.break_directory_leases(parent, exempt);
        }
    }

    fn report(&mut self, link: LinkId, change: fn(ModelPath) -> NameChange) {
        let ServerModel { opens, tree, .. } = &mut **self;
        for open in opens.values_mut() {
            let Some(path) = tree.path_from(open.stream.file, &tree.links[&link]) else { continue };
            open.has_unwatched_changes |= open.watch.is_none();
            if let Some(watch) = &mut open.watch
                && (watch.tree || path.names.len() == 1)
            {
                watch.changes.push(change(path.folded()));
            }
        }
    }
}
