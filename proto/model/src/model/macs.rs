//! The requests with which Macs continue after a reconnect. The specification refuses each of them (`docs/macos.md`).

use holdfast_proto::NtStatus;

use super::step::{ModelStep, StepResult, refuse};
use super::{Open, ServerModel};
use crate::deviation::Deviation;
use crate::event::{HistoryRequestId, ModelValue};
use crate::operation::{ModelDurability, OpenParameters, ReconnectForm};

impl ServerModel {
    /// Records that a request has the FileId from before the first reclaim of its open.
    pub fn mark_old_file_id(&mut self, id: HistoryRequestId) {
        self.request_mut(id).has_old_file_id = true;
    }
}

impl ModelStep<'_> {
    /// [MS-SMB2] 3.3.5.10 and the sections of the other requests find an open by the volatile half of its FileId.
    pub fn check_file_id(&mut self, id: HistoryRequestId) -> StepResult {
        if !self.requests[&id].has_old_file_id {
            return Ok(());
        }
        self.refuse_unless(Deviation::OldFileIdAfterReclaim, NtStatus::FILE_CLOSED)
    }

    /// [MS-SMB2] 3.3.5.9.10 refuses a CreateGuid that is in use, and 3.3.5.9.12 a lease that the open does not have.
    pub fn check_reconnect_form(&mut self, form: ReconnectForm) -> StepResult {
        match form {
            ReconnectForm::Exact
            | ReconnectForm::PersistentFlag
            | ReconnectForm::OtherLeaseVersion => Ok(()),
            ReconnectForm::RepeatedRequest => {
                self.refuse_unless(Deviation::ReclaimByDurableRequest, NtStatus::DUPLICATE_OBJECTID)
            }
            ReconnectForm::WithUngrantedLease => {
                self.refuse_unless(Deviation::ReclaimIgnoresLease, NtStatus::OBJECT_NAME_NOT_FOUND)
            }
        }
    }

    /// [MS-SMB2] 3.3.5.9.10, for a repeated CREATE whose first attempt has made an open.
    pub fn check_replay_flag(&mut self, request: &OpenParameters) -> StepResult {
        if request.apple.is_none() {
            return Ok(());
        }
        self.refuse_unless(Deviation::ReplayWithoutFlag, NtStatus::DUPLICATE_OBJECTID)
    }

    /// What the response to a reclaim says about durability. A Mac reclaims an open again only if that response has a lease or
    /// a DH2Q, and ignores a DH2Q with the flag for persistence. Other clients do not look at it.
    pub fn durability_after_reclaim(&mut self, open: &Open) -> ModelValue<ModelDurability> {
        if !open.is_of_mac || open.durability != ModelDurability::Persistent || open.lease.is_some()
        {
            return ModelValue::Any;
        }
        if self.always_deviates(Deviation::DurableResponseAtReclaim) {
            ModelValue::Is(ModelDurability::Durable)
        } else {
            ModelValue::Is(ModelDurability::Volatile)
        }
    }

    fn refuse_unless(&mut self, deviation: Deviation, status: NtStatus) -> StepResult {
        if self.always_deviates(deviation) { Ok(()) } else { refuse(status) }
    }
}
