//! An application that has moved to another client closes what it has left open ([MS-SMB2] 3.3.5.9.13).

use holdfast_proto::NtStatus;
use holdfast_proto::types::AccessMask;

use super::step::{ModelStep, StepInterruption, StepResult};
use super::tree::{LinkId, StreamId};
use crate::event::HistoryRequestId;
use crate::operation::{HistoryClientId, ModelAppInstance};

impl ModelStep<'_> {
    /// Finds an open that the application has by this name through another client of the same share. The section first
    /// locates such an open and then closes it, so other requests may come in between.
    pub fn locate_earlier_instance(
        &mut self,
        id: HistoryRequestId,
        client: HistoryClientId,
        instance: ModelAppInstance,
        link: LinkId,
        stream: StreamId,
    ) -> StepResult {
        // Histories with application instances have one share of each kind at most.
        let share_of = |client| self.sessions[&client].share;
        let earlier = self.opens_where(|open| {
            open.app_instance.is_some()
                && open.link == link
                && open.stream == stream
                && open.client != client
                && share_of(open.client) == share_of(client)
        });
        let is_outdated = earlier.iter().any(|handle| {
            let version = self.opens[handle].app_instance.and_then(|other| other.version);
            version.is_some() && instance.version <= version
        });
        if is_outdated {
            return self.refuse_if(true, NtStatus::FILE_FORCED_CLOSED);
        }
        let is_available = share_of(client).continuously_available;
        let may_read = !self.tree.files[&stream.file].denied.contains(AccessMask::READ_DATA);
        let is_outdated_check = self.requests[&id].checked_file == Some(stream.file);
        // A user who may not read the file closes no open, except on other shares one that has no CreateGuid.
        let is_optional = is_outdated_check || !may_read && !is_available;
        let closes = !earlier.is_empty() && if is_optional { self.either_way() } else { may_read };
        if !closes || self.is_skipped(true) {
            return Ok(());
        }
        self.end_checks()?;
        // The section does not say which of several opens is located.
        let handle = earlier[self.choose(earlier.len())];
        self.request_mut(id).earlier_instance = Some(handle);
        Err(StepInterruption::Waits)
    }

    /// Closes the open that a CREATE has located. The CREATE begins again in a further step.
    pub fn close_earlier_instance(&mut self, id: HistoryRequestId) -> StepResult {
        let Some(handle) = self.requests[&id].earlier_instance else { return Ok(()) };
        if !self.opens.get(&handle).is_some_and(|open| open.awaits_truncation) {
            self.request_mut(id).earlier_instance = None;
            if self.opens.contains_key(&handle) {
                self.force_close(handle);
            }
        }
        Err(StepInterruption::Waits)
    }
}
