//! The end of an open ([MS-FSA] 2.1.5.5).

use holdfast_proto::types::CreateAction;
use holdfast_proto::types::LeaseState;

use super::ServerModel;
use super::leases::BreakDelivery;
use super::step::{ModelStep, StepInterruption, StepResult};
use super::tree::{FileLink, LastClose, LinkId, StreamId};

use crate::deviation::Deviation;
use crate::event::{HistoryRequestId, ModelResponse, ModelValue, ServerMessage};
use crate::operation::{ClientOperation, HistoryClientId, HistoryHandleId};

impl ServerModel {
    /// True for a named stream that is deleted and closed.
    pub(super) fn awaits_removal(&self, stream: StreamId) -> bool {
        self.tree.streams[&stream].delete_pending
            && self.opens.values().all(|open| open.stream != stream)
    }

    /// True if an unanswered request is about to close the open.
    pub(super) fn is_closing(&self, handle: HistoryHandleId) -> bool {
        self.requests.iter().any(|(id, request)| {
            request.operation.closed_handle() == Some(handle) && !self.awaits_predecessor(*id)
                || request.earlier_instance == Some(handle)
        })
    }

    /// True if a CLOSE has read the size that it returns. No change through its open may succeed after that.
    pub(super) fn has_final_size(&self, handle: HistoryHandleId) -> bool {
        self.requests.values().any(|request| {
            request.operation.closed_handle() == Some(handle) && request.queried.is_some()
        })
    }

    /// True for a break notification whose lease may end before it is sent: by an unanswered request, or by one of `later`.
    pub fn may_discard<'a>(
        &'a self,
        message: &ServerMessage,
        later: impl Iterator<Item = &'a ClientOperation>,
    ) -> bool {
        let ServerMessage::BreakNotification(notification) = message else { return false };
        let unanswered = self.requests.values().map(|request| &*request.operation);
        unanswered.chain(later).any(|operation| match operation {
            ClientOperation::OnHandle(handle, operation) if operation.is_close() => {
                self.opens.get(handle).is_some_and(|open| open.lease == Some(notification.lease))
            }
            ClientOperation::Open(_, open) | ClientOperation::Replay(_, open) => {
                open.app_instance.is_some()
            }
            _ => false,
        })
    }
}

impl ModelStep<'_> {
    pub fn serve_close(
        &mut self,
        id: HistoryRequestId,
        handle: HistoryHandleId,
    ) -> StepResult<ModelResponse> {
        let open = self.opens[&handle].clone();
        if self.requests[&id].has_seen_empty_directory {
            self.set_delete_pending_flag(&open, true);
        } else if open.delete_on_close {
            self.pause_after_emptiness_check(id, open.stream)?;
        }
        self.close(handle);
        self.complete_close(id, handle).or(Err(StepInterruption::Performed(handle)))
    }

    /// [MS-SMB2] 3.3.5.10 queries the size and closes the open in two steps. Other opens can change the size in between.
    pub fn serve_close_with_size(
        &mut self,
        id: HistoryRequestId,
        handle: HistoryHandleId,
    ) -> StepResult<ModelResponse> {
        if self.requests[&id].queried.is_none() {
            let is_alone = self.requests.len() == 1;
            let has_rivals = self.requests.values().any(|it| it.operation.handle() != Some(handle));
            // A server may also query the size after the close, when requests that waited for it have changed the file.
            let size = match has_rivals && self.other_server_may() {
                true => ModelValue::Any,
                false => self.size_of(self.opens[&handle].stream),
            };
            // The section closes the open without attributes if the storage does not return them.
            let is_unreadable = self.tolerances.failures && self.either_way();
            self.request_mut(id).queried = Some(match is_unreadable {
                true => ModelResponse::SUCCESS,
                false => ModelResponse::Closed(size),
            });
            if !is_alone && self.either_way() {
                return Err(StepInterruption::Waits);
            }
        }
        self.serve_close(id, handle)
    }

    /// Closes an open without a request of its client.
    pub fn force_close(&mut self, handle: HistoryHandleId) {
        let open = self.opens[&handle].clone();
        if open.delete_on_close
            && self.has_entries(open.stream)
            && self.deviates(Deviation::DoomedFullDirectory)
        {
            self.set_delete_pending_flag(&open, true);
        }
        if self.tolerances.failures
            && !self.sessions[&open.client].share.continuously_available
            && (open.delete_on_close || self.tree.links[&open.link].delete_pending)
            && self.deviates(Deviation::DeletionLostWithNode)
        {
            self.open_mut(handle).delete_on_close = false;
            self.set_delete_pending_flag(&open, false);
        }
        // As for a name, other requests may come before the phase that removes a stream. Only a failure shows that.
        if self.tolerances.failures {
            self.release(handle);
        } else {
            self.close(handle);
        }
    }

    pub fn close(&mut self, handle: HistoryHandleId) {
        let stream = self.opens[&handle].stream;
        self.release(handle);
        if self.awaits_removal(stream) {
            self.tree.streams.remove(&stream);
        }
    }

    /// The phases of a close before the removal of a stream or name.
    fn release(&mut self, handle: HistoryHandleId) {
        self.flush(handle);
        let open = self.opens.remove(&handle).expect("the caller has checked the handle");
        if let Some(lease) = open.lease
            && self.opens.values().all(|other| other.lease != open.lease)
        {
            let notification = self.leases.remove(&lease).and_then(|ended| ended.notification);
            // [MS-SMB2] 3.3.4.7 sends no notification for a lease that has ended meanwhile.
            let is_obsolete = |(_, message): &(HistoryClientId, ServerMessage)| matches!(message, ServerMessage::BreakNotification(sent) if sent.lease == lease);
            if self.outbox.iter().any(is_obsolete) && self.either_way() {
                self.outbox.retain(|message| !is_obsolete(message));
            }
            // That section also uses a connection on which the client has not reclaimed the open. Such a notification
            // may be in flight when its lease ends.
            if let Some((notification, BreakDelivery::Uncertain)) = notification
                && self.is_listening(open.client)
                && self.either_way()
            {
                self.send(open.client, ServerMessage::BreakNotification(notification));
            }
        }
        self.tree.stream_mut(open.stream).locks.retain(|lock| lock.owner != handle);
        // [MS-FSA] 2.1.5.5 notifies the directory that has the name now. One that the file has left lists it no more.
        let parent = self.tree.links[&open.link].parent;
        let outdated = self.leases.iter().filter(|(_, lease)| {
            lease.outdated_by.contains(&handle) && Some(lease.stream.file) == parent
        });
        for lease in outdated.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.limit_lease(lease, LeaseState::NONE);
        }
        if open.delete_on_close && !self.has_entries(open.stream) {
            let is_first_request =
                open.stream.name.is_none() && !self.tree.links[&open.link].delete_pending;
            if self.tolerances.recycle_bin && is_first_request {
                self.tree.link_mut(open.link).is_temporary = open.action == CreateAction::Created;
            }
            self.set_delete_pending_flag(&open, true);
        }
        if self.tree.links[&open.link].delete_pending
            && self.opens.values().all(|other| other.link != open.link)
        {
            self.tree.link_mut(open.link).last_close =
                Some(LastClose { handle, parent_lease: open.parent_lease });
        }
    }

    /// Removes a name after its last close. Other requests may come between the phases of a close.
    pub fn unlink(&mut self, id: LinkId) {
        let link = self.tree.links[&id];
        if self.has_entries(StreamId::main(link.file)) {
            *self.tree.link_mut(id) = FileLink { delete_pending: false, last_close: None, ..link };
        } else {
            self.report_removed(id, link.last_close.and_then(|close| close.parent_lease));
            self.recycle(link);
            self.tree.remove_link(id);
        }
    }

    /// The response to a CLOSE, once the name that it deletes is gone.
    pub fn complete_close(
        &self,
        id: HistoryRequestId,
        handle: HistoryHandleId,
    ) -> StepResult<ModelResponse> {
        let is_unlinking = self
            .tree
            .links
            .values()
            .any(|link| link.last_close.is_some_and(|close| close.handle == handle));
        if is_unlinking {
            return Err(StepInterruption::Waits);
        }
        Ok(self.requests[&id].queried.clone().unwrap_or(ModelResponse::SUCCESS))
    }
}
