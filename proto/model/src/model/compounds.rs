//! Requests that come in one frame ([MS-SMB2] 3.3.5.2.7). Each one is a request of its own to the other rules.

use holdfast_proto::NtStatus;

use super::ServerModel;
use crate::event::{HistoryRequestId, ModelResponse, SentCompound};

impl ServerModel {
    /// Records that the last requests are one compound.
    pub fn join_compound(&mut self, compound: SentCompound) {
        for id in compound.requests() {
            self.request_mut(id).compound = Some(compound);
        }
    }

    /// True while an earlier request of the same related compound is being served ([MS-SMB2] 3.3.5.2.7.2).
    pub(super) fn awaits_predecessor(&self, id: HistoryRequestId) -> bool {
        let compound = self.requests[&id].compound.filter(|compound| compound.is_related);
        compound.is_some_and(|compound| self.requests.range(compound.first..id).next().is_some())
    }

    /// True if a response may wait for the rest of its compound, to go into one frame with it ([MS-SMB2] 3.3.4.1.3).
    pub(super) fn has_unfinished_compound(&self, id: HistoryRequestId) -> bool {
        let mut compounds = self.requests.values().filter_map(|request| request.compound);
        compounds.any(|compound| (compound.first..=compound.last).contains(&id))
    }

    /// Passes the error of a request on to the next related one. [MS-SMB2] 3.3.5.2.7.2 only recommends that it fails, too.
    pub(super) fn pass_on_error(&mut self, id: HistoryRequestId, response: &ModelResponse) {
        let next = HistoryRequestId(id.0 + 1);
        if let ModelResponse::Status(status) = *response
            && status != NtStatus::SUCCESS
            && self.requests[&id].compound.is_some_and(|it| it.is_related && next <= it.last)
        {
            self.request_mut(next).inherited_error = Some(status);
        }
    }
}
