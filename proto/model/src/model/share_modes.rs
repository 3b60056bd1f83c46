//! Share modes ([MS-FSA] 2.1.5.1.2.1 and 2.1.5.1.2.2).

use holdfast_proto::NtStatus;
use holdfast_proto::types::{AccessMask, ShareAccess};

use super::Open;
use super::step::{ModelStep, StepResult};
use super::tree::StreamId;
use crate::deviation::Deviation;
use crate::operation::ModelLeaseId;

/// What an open does with a stream, and what it lets others do.
#[derive(Clone, Copy, Debug)]
pub(super) struct ShareMode {
    pub stream: StreamId,
    pub access: AccessMask,
    pub share: ShareAccess,
}

impl Open {
    pub(super) fn share_mode(&self) -> ShareMode {
        ShareMode { stream: self.stream, access: self.access, share: self.share }
    }
}

impl ShareMode {
    /// True if this open does something that `other` does not share.
    fn is_denied_by(self, other: ShareMode) -> bool {
        let is_denied =
            |access, share| self.access.contains(access) && !other.share.contains(share);
        let deletes = is_denied(AccessMask::DELETE, ShareAccess::DELETE);
        if other.access.is_empty() || self.stream.file != other.stream.file {
            false
        } else if self.stream == other.stream {
            deletes
                || is_denied(AccessMask::READ_DATA, ShareAccess::READ)
                || is_denied(AccessMask::WRITE_DATA, ShareAccess::WRITE)
        } else {
            // Deleting a file deletes all of its streams.
            deletes && self.stream.name.is_none()
        }
    }

    pub fn conflicts_with(self, other: ShareMode) -> bool {
        self.is_denied_by(other) || other.is_denied_by(self)
    }
}

impl ModelStep<'_> {
    /// Fails if another open conflicts with `mode`, after clients have had the chance to close cached handles.
    pub fn check_sharing(&mut self, mode: ShareMode, own: Option<ModelLeaseId>) -> StepResult {
        let mut conflicts = self.opens_where(|open| mode.conflicts_with(open.share_mode()));
        if conflicts.is_empty() {
            return Ok(());
        }
        let is_delete_pending =
            conflicts.iter().any(|handle| self.is_delete_pending(&self.opens[handle]));
        if is_delete_pending && self.deviates(Deviation::DeletePendingStatus) {
            return self.refuse_if(true, NtStatus::DELETE_PENDING);
        }
        if self.deviates(Deviation::MinimalBreaks) {
            // The server looks at one stream after the other.
            let first = self.choose(conflicts.len());
            let stream = self.opens[&conflicts[first]].stream;
            conflicts.retain(|handle| self.opens[handle].stream == stream);
            self.break_handles_if_all_are_cached(&conflicts, own)?;
        } else {
            self.break_handles(&self.opens_where(|open| open.stream == mode.stream), own)?;
        }
        self.refuse_if(true, NtStatus::SHARING_VIOLATION)
    }
}
