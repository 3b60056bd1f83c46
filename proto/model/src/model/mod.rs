//! One ideal server on one ideal file system, after [MS-FSA] 2.1 and [MS-SMB2] 3.3. It knows no nodes, log or caches.
//!
//! A request takes effect in one atomic step, at any time between its sending and its response. A request that has to
//! wait, for example for a lease break, is tried again from its beginning. Where the specification allows several
//! outcomes, a step has several successors.

mod app_instances;
mod close;
mod compounds;
mod copy_on_write;
mod create;
mod data;
mod grants;
mod leases;
mod locks;
mod macs;
mod metadata_watches;
mod names;
mod permissions;
mod queries;
mod recycle_bin;
mod sessions;
mod share_modes;
mod step;
mod tree;
mod unacknowledged;
mod unflushed;
mod watches;
mod write_times;

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_proto::NtStatus;
use holdfast_proto::types::{AccessMask, CreateAction, LeaseState, ShareAccess};

use crate::deviation::ModelTolerances;
use crate::event::{HistoryRequestId, ModelResponse, SentCompound, ServerMessage};
use crate::operation::{
    ClientOperation, HistoryClientId, HistoryHandleId, LockSequenceNumber, ModelAppInstance,
    ModelDurability, ModelLeaseId,
};
use copy_on_write::CopyOnWrite;
use leases::Lease;
use sessions::ModelSession;
use step::{ModelStep, StepOutcomes};
use tree::{FileId, FileTree, LinkId, StreamId};
use watches::DirectoryWatch;

/// The state of the server, with the messages that it has produced and clients have not yet received.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct ServerModel {
    outbox: Vec<(HistoryClientId, ServerMessage)>,
    requests: CopyOnWrite<BTreeMap<HistoryRequestId, PendingRequest>>,
    sessions: CopyOnWrite<BTreeMap<HistoryClientId, ModelSession>>,
    leases: CopyOnWrite<BTreeMap<ModelLeaseId, Lease>>,
    opens: CopyOnWrite<BTreeMap<HistoryHandleId, Open>>,
    tree: FileTree,
}

/// A request that has not been answered.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct PendingRequest {
    client: HistoryClientId,
    operation: Arc<ClientOperation>,
    status: RequestStatus,
    /// The open that the request has made, reconnected or closed. The response follows in a further step.
    performed: Option<HistoryHandleId>,
    /// What the QUERY_INFO of a compound, or a CLOSE, has read. The close follows in a further step.
    queried: Option<ModelResponse>,
    /// The open of an earlier application instance that this CREATE has found, and closes in a further step.
    earlier_instance: Option<HistoryHandleId>,
    has_awaited_acknowledgement: bool,
    /// The directory that the request deletes was empty at some time since it was sent.
    has_seen_empty_directory: bool,
    /// The file whose attributes and permissions have allowed the request.
    checked_file: Option<FileId>,
    /// This overwrite has met an open that excludes writers. Each further attempt may only open the file.
    may_open_instead: bool,
    /// Since this CREATE was sent, its client has received a break of the lease that it asks for.
    overlaps_break: bool,
    /// This change of data was checked while its open still had an exclusive oplock.
    keeps_own_oplock: bool,
    /// No other request was unanswered at any time since this query was sent.
    is_undisturbed_query: bool,
    /// The request has the FileId from before the first reclaim of its open.
    has_old_file_id: bool,
    compound: Option<SentCompound>,
    /// The error of the related request before this one, until this one has begun.
    inherited_error: Option<NtStatus>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum RequestStatus {
    Active,
    Cancelled,
    /// The connection of the request is gone.
    Abandoned,
}

/// [MS-FSA] 2.1.1.6, [MS-SMB2] 3.3.1.10.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Open {
    client: HistoryClientId,
    link: LinkId,
    stream: StreamId,
    access: AccessMask,
    share: ShareAccess,
    delete_on_close: bool,
    lease: Option<ModelLeaseId>,
    /// The open has overwritten its stream, which is emptied in a further step.
    awaits_truncation: bool,
    /// The lease that the open gets in a further step.
    awaited_lease: Option<ModelLeaseId>,
    /// The lease on the file's directory that changes through this open do not break.
    parent_lease: Option<ModelLeaseId>,
    durability: ModelDurability,
    app_instance: Option<ModelAppInstance>,
    is_of_mac: bool,
    /// The number of the last LOCK that had one, if it has succeeded.
    lock_sequence: Option<LockSequenceNumber>,
    /// False while the open waits for its client to reconnect.
    is_connected: bool,
    /// The running break of the open's lease does not end its durability.
    outlasts_break: bool,
    /// Open.IsReplayEligible ([MS-SMB2] 3.3.5.9.10), as far as it matters to a durable open whose CREATE has no response.
    is_replay_eligible: bool,
    /// For the response to a replay.
    action: CreateAction,
    watch: Option<DirectoryWatch>,
    /// Names beneath the directory have changed before its first CHANGE_NOTIFY.
    has_unwatched_changes: bool,
    /// Open.ChangeNotifyDirectoryMarkedDeleted: the open has deleted its directory, or was watching it then.
    has_seen_deletion: bool,
    /// The open was reclaimed and has no watch yet. The server may not know whether it had one before.
    is_reclaimed_unwatched: bool,
}

/// Something that the server may do next.
#[derive(Clone, Copy, Debug)]
enum ServerAction {
    Serve(HistoryRequestId),
    /// Remove a name that is deleted and closed.
    Unlink(LinkId),
    RemoveStream(StreamId),
    /// Close or preserve an open of a session that ends.
    Detach(HistoryHandleId),
    /// Close an open that waits for its client.
    Expire(HistoryHandleId),
    /// Lose what an open has written and not flushed.
    LoseWrites(HistoryHandleId),
    /// Lose changes of a stream that were not acknowledged.
    Revert(StreamId),
    /// Break a lease down to this state.
    Break(ModelLeaseId, LeaseState),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ActionObligation {
    Must,
    May,
}

impl ServerModel {
    /// Accepts a request, without serving it.
    pub fn submit(
        &mut self,
        client: HistoryClientId,
        id: HistoryRequestId,
        operation: ClientOperation,
    ) {
        self.prepare_session(client, &operation);
        let is_abandoned = !operation.concerns_session() && !self.is_listening(client);
        let status = if is_abandoned { RequestStatus::Abandoned } else { RequestStatus::Active };
        let is_undisturbed_query = self.begin_overlap(&operation);
        self.requests.insert(
            id,
            PendingRequest {
                client,
                operation: Arc::new(operation),
                status,
                performed: None,
                queried: None,
                earlier_instance: None,
                has_awaited_acknowledgement: false,
                has_seen_empty_directory: false,
                checked_file: None,
                may_open_instead: false,
                overlaps_break: false,
                keeps_own_oplock: false,
                is_undisturbed_query,
                has_old_file_id: false,
                compound: None,
                inherited_error: None,
            },
        );
    }

    /// Accepts a CANCEL ([MS-SMB2] 3.3.5.16).
    pub fn cancel(&mut self, id: HistoryRequestId) {
        if let Some(request) = self.requests.get_mut(&id) {
            request.status = RequestStatus::Cancelled;
        }
    }

    /// The state after `client` has received `observed`. None if the server has not sent it.
    pub fn deliver(
        &self,
        client: HistoryClientId,
        observed: &ServerMessage,
    ) -> Option<ServerModel> {
        let is_sent =
            |(to, sent): &(HistoryClientId, ServerMessage)| *to == client && sent.admits(observed);
        match (self.outbox.iter().position(is_sent), observed) {
            (Some(position), _) => {
                let mut next = self.clone();
                next.outbox.remove(position);
                match observed {
                    ServerMessage::BreakNotification(notification) => {
                        next.mark_overlapping_creates(notification.lease)
                    }
                    ServerMessage::Response(request, _) => next.acknowledge_change(*request),
                }
                Some(next)
            }
            (None, ServerMessage::BreakNotification(notification)) => {
                self.repeat_break(client, notification)
            }
            (None, ServerMessage::Response(..)) => None,
        }
    }

    /// The messages that the server has sent and clients have not received.
    pub fn outbox(&self) -> &[(HistoryClientId, ServerMessage)] {
        &self.outbox
    }

    /// True if the server may keep a message in its outbox until a client acts.
    ///
    /// A break that follows a running one is sent only after the acknowledgement. The request that has caused it may
    /// be answered only then, so that nobody learns of a change which another client still caches ([MS-SMB2] 3.3.1.4).
    /// A break follows the response that grants its oplock or lease, or the client ignores it ([MS-SMB2] 3.2.5.19).
    pub fn may_withhold(&self, message: &ServerMessage) -> bool {
        let may_wait = match message {
            ServerMessage::Response(id, _) if self.has_unfinished_compound(*id) => return true,
            ServerMessage::Response(..) => true,
            ServerMessage::BreakNotification(notification) => self
                .leases
                .get(&notification.lease)
                .is_some_and(|lease| self.has_undelivered_grant(lease.client)),
        };
        may_wait && self.leases.values().any(Lease::needs_further_break)
    }

    fn has_undelivered_grant(&self, client: HistoryClientId) -> bool {
        self.outbox.iter().any(|(to, message)| {
            *to == client && matches!(message, ServerMessage::Response(_, ModelResponse::Opened(_)))
        })
    }

    /// True if the outbox has nothing that clients must get now.
    pub fn has_no_due_message(&self) -> bool {
        self.outbox.iter().all(|(_, message)| self.may_withhold(message))
    }

    /// True if the server has not answered the request yet.
    pub fn is_pending(&self, request: HistoryRequestId) -> bool {
        self.requests.contains_key(&request)
    }

    /// How far the server has come with a request. Larger is further.
    pub fn progress(&self, request: HistoryRequestId) -> usize {
        match self.requests.get(&request) {
            Some(request) => usize::from(request.performed.is_some()),
            None => 2,
        }
    }

    /// The CREATEs that have made their open and are not answered yet.
    pub fn performed_creates(&self) -> impl Iterator<Item = (HistoryRequestId, HistoryHandleId)> {
        self.requests.iter().filter_map(|(id, request)| match *request.operation {
            ClientOperation::Open(..) => {
                Some((*id, request.performed.filter(|handle| self.opens.contains_key(handle))?))
            }
            _ => None,
        })
    }

    /// True if the step from this state to `next` has changed nothing that another request could notice, and its
    /// request could not change anything later either.
    pub fn has_only_observed(&self, next: &ServerModel) -> bool {
        let is_harmless =
            |(id, request): (&HistoryRequestId, &PendingRequest)| match next.requests.get(id) {
                Some(later) => {
                    (later.performed, &later.queried, &later.operation)
                        == (request.performed, &request.queried, &request.operation)
                        && later.earlier_instance == request.earlier_instance
                        && later.has_seen_empty_directory == request.has_seen_empty_directory
                        && later.checked_file == request.checked_file
                        && later.may_open_instead == request.may_open_instead
                        && later.keeps_own_oplock == request.keeps_own_oplock
                        && later.inherited_error == request.inherited_error
                }
                None => request.performed.is_some() || request.operation.is_query(),
            };
        (&self.sessions, &self.leases, &self.opens, &self.tree)
            == (&next.sessions, &next.leases, &next.opens, &next.tree)
            && self.requests.iter().all(is_harmless)
    }

    /// Every other state that the server can reach in one step.
    pub fn successors(&self, tolerances: &ModelTolerances) -> Vec<ServerModel> {
        let changes = |(action, _)| ModelStep::outcomes(self, tolerances, action).changes;
        self.actions(tolerances).into_iter().flat_map(changes).collect()
    }

    /// The outcomes of the first step that the server must take. None if it may stay as it is.
    pub fn due_step(&self, tolerances: &ModelTolerances) -> Option<Vec<ServerModel>> {
        self.due_outcomes(tolerances)
            .find(|outcomes| !outcomes.may_change_nothing)
            .map(|outcomes| outcomes.changes)
    }

    /// The outcomes of each step that the server cannot leave out.
    pub(crate) fn due_outcomes(
        &self,
        tolerances: &ModelTolerances,
    ) -> impl Iterator<Item = StepOutcomes> {
        let actions = self.actions(tolerances).into_iter();
        let due = actions.filter(|(_, obligation)| *obligation == ActionObligation::Must);
        due.map(|(action, _)| ModelStep::outcomes(self, tolerances, action))
    }

    /// Removes the messages from the outbox, as if clients had received them.
    pub fn take_outbox(&mut self) -> Vec<(HistoryClientId, ServerMessage)> {
        std::mem::take(&mut self.outbox)
    }

    fn actions(&self, tolerances: &ModelTolerances) -> Vec<(ServerAction, ActionObligation)> {
        let ready = self.requests.keys().filter(|id| !self.awaits_predecessor(**id));
        let serve = ready.map(|id| (ServerAction::Serve(*id), ActionObligation::Must));
        let end =
            self.opens.keys().filter_map(|handle| self.implicit_close_action(*handle, tolerances));
        let optional_breaks = self.leases.keys().flat_map(|id| {
            let limits = self.optional_limits(*id, tolerances).into_iter();
            limits.map(|limit| (ServerAction::Break(*id, limit), ActionObligation::May))
        });
        let closed = self.tree.links.iter().filter(|(_, link)| link.last_close.is_some());
        let unlink = closed.map(|(id, _)| (ServerAction::Unlink(*id), ActionObligation::Must));
        let deleted = self.tree.streams.keys().filter(|id| self.awaits_removal(**id));
        let remove = deleted.map(|id| (ServerAction::RemoveStream(*id), ActionObligation::Must));
        let at_risk = self.opens.keys().filter(|handle| self.may_lose_writes(**handle));
        let losses = at_risk
            .map(|handle| ServerAction::LoseWrites(*handle))
            .chain(self.revertible_streams().map(ServerAction::Revert))
            .map(|loss| (loss, ActionObligation::May));
        serve.chain(unlink).chain(remove).chain(end).chain(optional_breaks).chain(losses).collect()
    }

    fn send(&mut self, client: HistoryClientId, message: ServerMessage) {
        self.outbox.push((client, message));
        // States that differ only in the order of sending are the same.
        self.outbox.sort();
    }

    /// True if the stream of an open, or the name by which it was opened, is to be deleted.
    fn is_delete_pending(&self, open: &Open) -> bool {
        self.tree.streams[&open.stream].delete_pending || self.tree.links[&open.link].delete_pending
    }

    fn request_mut(&mut self, id: HistoryRequestId) -> &mut PendingRequest {
        self.requests.get_mut(&id).expect("the request is being served")
    }

    fn open_mut(&mut self, handle: HistoryHandleId) -> &mut Open {
        self.opens.get_mut(&handle).expect("the caller has checked the handle")
    }

    /// The opens for which `predicate` is true.
    fn opens_where(&self, predicate: impl Fn(&Open) -> bool) -> Vec<HistoryHandleId> {
        self.opens.iter().filter(|(_, open)| predicate(open)).map(|(handle, _)| *handle).collect()
    }
}
