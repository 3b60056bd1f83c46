//! Attributes and access control lists of files, and what they forbid ([MS-FSA] 2.1.5.1.2.1).

use holdfast_proto::NtStatus;
use holdfast_proto::types::{AccessMask, CreateDisposition, FileAttributes, LeaseState};

use super::leases::BreakWait;
use super::step::{ModelStep, StepInterruption, StepResult};
use super::tree::{FileId, StreamId};
use crate::deviation::Deviation;
use crate::event::HistoryRequestId;
use crate::operation::{HistoryHandleId, OpenParameters};

impl ModelStep<'_> {
    /// [MS-FSA] 2.1.5.15.2.
    pub fn set_attributes(&mut self, handle: HistoryHandleId, attributes: FileAttributes) {
        let file = self.opens[&handle].stream.file;
        if self.tree.files[&file].attributes != attributes {
            self.tree.file_mut(file).attributes = attributes;
            self.record_modification(handle);
            self.report_modified(handle);
        }
    }

    /// [MS-FSA] 2.1.5.17. Opens keep the access that they have.
    pub fn deny(&mut self, handle: HistoryHandleId, denied: AccessMask) -> StepResult {
        let open = self.opens[&handle].clone();
        if !self.always_deviates(Deviation::SecurityWithoutBreak) {
            self.break_leases(open.stream, open.lease, LeaseState::RW, BreakWait::ForAll)?;
        }
        self.tree.file_mut(open.stream.file).denied = denied;
        Ok(())
    }

    /// Fails a CREATE of a stream of an existing file if the file's attributes or permissions forbid it.
    pub fn check_open_permitted(
        &mut self,
        id: HistoryRequestId,
        stream: StreamId,
        request: &OpenParameters,
    ) -> StepResult {
        self.check_file(id, stream.file, |step| {
            let file = step.tree.files[&stream.file].clone();
            let is_read_only = file.attributes.contains(FileAttributes::READONLY);
            if file.denied.is_empty() && file.attributes.is_empty() {
                return Ok(());
            }
            let is_new_stream = !step.tree.streams.contains_key(&stream);
            let replaces_content = is_new_stream
                || match request.disposition {
                    CreateDisposition::SUPERSEDE => step.deviates(Deviation::SupersedeAsOverwrite),
                    disposition => disposition.overwrites(),
                };
            let writes = request.access.contains(AccessMask::WRITE_DATA);
            let unhides = request.disposition.overwrites()
                && stream.name.is_none()
                && file.attributes.contains(FileAttributes::HIDDEN)
                && !request.attributes.contains(FileAttributes::HIDDEN);
            let is_denied = unhides
                || request.access.intersects(file.denied)
                || replaces_content && file.denied.contains(AccessMask::WRITE_DATA)
                // The section compares READONLY with the access that is asked for, not with what an overwrite implies.
                || is_read_only && (writes || replaces_content && step.either_way());
            step.refuse_if(is_denied, NtStatus::ACCESS_DENIED)?;
            step.refuse_if(is_read_only && request.delete_on_close, NtStatus::CANNOT_DELETE)
        })
    }

    /// Fails a request with `status` if the file is read-only.
    pub fn check_not_read_only(
        &mut self,
        id: HistoryRequestId,
        file: FileId,
        status: NtStatus,
    ) -> StepResult {
        self.check_file(id, file, |step| {
            let is_read_only = step.tree.files[&file].attributes.contains(FileAttributes::READONLY);
            step.refuse_if(is_read_only, status)
        })
    }

    /// Runs a check of attributes or permissions. The server need not repeat one that the request has passed before.
    fn check_file(
        &mut self,
        id: HistoryRequestId,
        file: FileId,
        check: impl FnOnce(&mut Self) -> StepResult,
    ) -> StepResult {
        if self.requests[&id].checked_file == Some(file) {
            return if self.either_way() { Ok(()) } else { check(self) };
        }
        check(self)?;
        let may_be_outdated = self
            .requests
            .iter()
            .any(|(other, request)| *other != id && request.operation.may_restrict_file());
        if may_be_outdated && self.deviates(Deviation::EarlyAccessCheck) {
            self.end_checks()?;
            self.request_mut(id).checked_file = Some(file);
            return Err(StepInterruption::Waits);
        }
        Ok(())
    }
}
