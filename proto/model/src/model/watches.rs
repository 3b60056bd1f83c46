//! Change notification for names ([MS-FSA] 2.1.4.1 and 2.1.5.11).

use std::collections::BTreeSet;

use holdfast_proto::NtStatus;
use holdfast_proto::types::AccessMask;

use super::ServerModel;
use super::metadata_watches::UnreportedModification;
use super::step::{ModelStep, StepInterruption, StepResult, refuse};
use super::tree::LinkId;
use crate::deviation::Deviation;
use crate::event::{ModelResponse, ModelValue, ReportedChange};
use crate::operation::{HistoryHandleId, ModelLeaseId, WatchFilter};
use crate::path::ModelPath;

/// What an open of a directory collects from its first CHANGE_NOTIFY on.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct DirectoryWatch {
    tree: bool,
    pub filter: WatchFilter,
    changes: Vec<ReportedChange>,
    pub modifications: BTreeSet<UnreportedModification>,
    /// The open was reconnected, so the server may have lost changes.
    pub has_gap: bool,
}

impl DirectoryWatch {
    /// True if changes at this path from the watched directory are reported.
    pub fn covers(&self, path: &ModelPath) -> bool {
        self.tree || path.names.len() == 1
    }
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
    pub fn watch(
        &mut self,
        handle: HistoryHandleId,
        tree: bool,
        filter: WatchFilter,
    ) -> StepResult<ModelResponse> {
        self.require(handle, AccessMask::READ_DATA)?;
        // [MS-FSA] 2.1.5.1.1 and 2.1.5.1.2 count delete-on-close as a deletion that the open has seen.
        if self.opens[&handle].delete_on_close
            && !self.always_deviates(Deviation::WatchDespiteDeleteOnClose)
        {
            return refuse(NtStatus::DELETE_PENDING);
        }
        let open = self.open_mut(handle);
        let has_gap = std::mem::take(&mut open.is_reclaimed_unwatched);
        let watch = open.watch.get_or_insert(DirectoryWatch {
            tree,
            filter,
            changes: Vec::new(),
            modifications: BTreeSet::new(),
            has_gap,
        });
        let pending = watch.changes.len();
        let is_of_metadata = watch.filter == WatchFilter::Metadata;
        let may_overflow = pending > 0 || watch.has_gap || self.tolerances.failures;
        if self.tree.links[&self.opens[&handle].link].delete_pending
            && (pending == 0 && !is_of_metadata || self.either_way())
            // The section refuses only opens that have seen the deletion.
            && (self.opens[&handle].has_seen_deletion || !self.other_server_may())
        {
            self.maybe_end_watch(handle);
            return refuse(NtStatus::DELETE_PENDING);
        }
        if is_of_metadata {
            return self.watch_metadata(handle);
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
            let watch = self.open_mut(handle).watch.as_mut().expect("it was set above");
            watch.changes.clear();
            watch.has_gap = false;
            return refuse(NtStatus::NOTIFY_ENUM_DIR);
        }
        if pending == 0 {
            return Err(StepInterruption::Waits);
        }
        let reported = pending - self.choose(pending);
        let watch = self.open_mut(handle).watch.as_mut().expect("it was set above");
        Ok(ModelResponse::Changes(ModelValue::Is(watch.changes.drain(..reported).collect())))
    }

    /// [MS-FSA] 2.1.5.11 and 2.1.5.15.3 end the watch of a directory that is to be deleted. If the deletion is cancelled,
    /// changes need not be collected before the next request.
    pub fn maybe_end_watch(&mut self, handle: HistoryHandleId) {
        if self.either_way() {
            let open = self.open_mut(handle);
            open.is_reclaimed_unwatched = open.watch.take().is_some_and(|watch| watch.has_gap);
        }
    }

    /// Reports a new name to the watches and leases of its directory.
    pub fn report_added(&mut self, link: LinkId, exempt: Option<ModelLeaseId>) {
        self.report(link, ReportedChange::Added);
        self.break_leases_of_parent(link, exempt);
    }

    /// Reports a name that is about to go.
    pub fn report_removed(&mut self, link: LinkId, exempt: Option<ModelLeaseId>) {
        self.report(link, ReportedChange::Removed);
        self.break_leases_of_parent(link, exempt);
    }

    /// Reports a name that a rename is about to give to another file. [MS-FSA] 2.1.5.15.12 reports its removal only if
    /// its case changes.
    pub fn report_replaced(&mut self, link: LinkId) {
        if self.is_watched() && self.either_way() {
            self.report(link, ReportedChange::Removed);
        }
    }

    fn break_leases_of_parent(&mut self, link: LinkId, exempt: Option<ModelLeaseId>) {
        if let Some(parent) = self.tree.links[&link].parent {
            self.break_directory_leases(parent, exempt);
        }
    }

    fn report(&mut self, link: LinkId, change: fn(ModelPath) -> ReportedChange) {
        let ServerModel { opens, tree, .. } = &mut **self;
        for open in opens.values_mut() {
            let Some(path) = tree.path_from(open.stream.file, &tree.links[&link]) else { continue };
            open.has_unwatched_changes |= open.watch.is_none();
            let Some(watch) = &mut open.watch else { continue };
            match watch.filter {
                WatchFilter::Names if watch.covers(&path) => {
                    watch.changes.push(change(path.folded()))
                }
                WatchFilter::Names => {}
                // The specification does not say by which name a late report calls a file that has moved.
                WatchFilter::Metadata => watch.modifications.clear(),
            }
        }
    }
}
