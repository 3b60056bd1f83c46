//! CREATE ([MS-FSA] 2.1.5.1, [MS-SMB2] 3.3.5.9).

use holdfast_proto::NtStatus;
use holdfast_proto::types::{
    AccessMask, CreateAction, CreateDisposition, FileAttributes, LeaseState, ShareAccess,
};

use super::Open;
use super::leases::BreakWait;
use super::share_modes::ShareMode;
use super::step::{ModelStep, StepInterruption, StepResult, refuse};
use super::tree::{DataStream, FileId, LinkId, StreamId};
use crate::deviation::Deviation;
use crate::event::{CreateGrant, HistoryRequestId, ModelResponse, ModelValue};
use crate::operation::{
    ClientOperation, HistoryClientId, HistoryHandleId, ModelDurability, ModelFileKind,
    ModelLeaseId, OpenParameters,
};
use crate::path::{ModelPath, fold};

/// A CREATE that is being served.
struct CreateContext<'r> {
    id: HistoryRequestId,
    client: HistoryClientId,
    request: &'r OpenParameters,
    lease: Option<ModelLeaseId>,
    parent_lease: Option<ModelLeaseId>,
}

impl ModelStep<'_> {
    pub fn create(
        &mut self,
        id: HistoryRequestId,
        client: HistoryClientId,
        handle: HistoryHandleId,
        request: &OpenParameters,
    ) -> StepResult<ModelResponse> {
        self.close_earlier_instance(id)?;
        let as_open = (self.requests[&id].may_open_instead && self.either_way())
            .then(|| OpenParameters { disposition: CreateDisposition::OPEN, ..request.clone() });
        let request = as_open.as_ref().unwrap_or(request);
        let lease = self.usable_lease(request.lease_id(client, handle), &request.path)?;
        let parent_lease = request.parent_lease_id(client);
        let creation = CreateContext { id, client, request, lease, parent_lease };
        let parent = self.parent_of(&request.path)?;
        let existing = self.tree.resolve(&request.path.names);
        let (link, action) = match existing {
            Some(link) => (link, self.open_existing(&creation, link)?),
            None => (self.create_file(&creation, parent)?, CreateAction::Created),
        };
        self.end_checks()?;
        let file = self.tree.links[&link].file;
        let stream = StreamId { file, name: request.path.stream.map(fold) };
        let is_overwritten = matches!(action, CreateAction::Overwritten | CreateAction::Superseded);
        let awaits_truncation = is_overwritten
            && self.opens.values().any(|other| other.stream.file == file)
            && self.deviates(Deviation::LateTruncation);
        if is_overwritten && !awaits_truncation {
            self.truncate(stream, action, request.attributes);
        }
        // A node may fail after it has changed the storage, and before the open exists.
        if self.tolerances.failures
            && action != CreateAction::Opened
            && self.may_be_lost(client)
            && self.either_way()
        {
            // [MS-FSA] 2.1.5.1.1 creates the file before its named stream.
            if existing.is_none() && request.path.stream.is_some() && self.either_way() {
                self.tree.streams.remove(&stream);
            }
            return refuse(NtStatus::CANCELLED);
        }
        let open = Open {
            client,
            link,
            stream,
            access: request.access,
            share: request.share,
            delete_on_close: request.delete_on_close,
            lease: None,
            awaits_truncation,
            awaited_lease: None,
            parent_lease: self.parent_lease_of_open(&creation),
            durability: ModelDurability::Volatile,
            app_instance: request.app_instance,
            is_of_mac: request.apple.is_some(),
            lock_sequence: None,
            is_replay_eligible: !request.access.is_empty(),
            is_connected: true,
            outlasts_break: false,
            action,
            watch: None,
            has_unwatched_changes: false,
            has_seen_deletion: false,
            is_reclaimed_unwatched: false,
        };
        self.opens.insert(handle, open);
        if is_overwritten {
            self.record_modification(handle);
        }
        match lease {
            // [MS-SMB2] 3.3.5.9 acquires the lease after the open. Others may write to the emptied file in between.
            Some(lease) if awaits_truncation || is_overwritten && self.either_way() => {
                self.open_mut(handle).awaited_lease = Some(lease)
            }
            Some(lease) => self.grant_caching(handle, lease, request),
            None => {}
        }
        self.grant_durability(handle, request);
        Err(StepInterruption::Performed(handle))
    }

    /// [MS-SMB2] 3.3.1.12 keeps the parent's key with the lease, so that of an earlier open may stay.
    fn parent_lease_of_open(&mut self, creation: &CreateContext<'_>) -> Option<ModelLeaseId> {
        let of_same_lease =
            self.opens.values().find(|open| open.lease.is_some() && open.lease == creation.lease);
        match of_same_lease.map(|open| open.parent_lease) {
            Some(earlier) if earlier != creation.parent_lease && self.either_way() => earlier,
            _ => creation.parent_lease,
        }
    }

    /// A compound of CREATE, QUERY_INFO and CLOSE. Other requests may come between its parts.
    pub fn stat(
        &mut self,
        id: HistoryRequestId,
        client: HistoryClientId,
        handle: HistoryHandleId,
        path: &ModelPath,
    ) -> StepResult<ModelResponse> {
        let kind =
            self.tree.stream_at(path).map_or(ModelFileKind::File, |stream| self.tree.kind(stream));
        self.create(
            id,
            client,
            handle,
            &OpenParameters::plain(path.clone(), kind, AccessMask::NONE),
        )
    }

    /// The QUERY_INFO and the CLOSE of a compound, which [MS-SMB2] 3.3.5.2.7.2 processes one after the other.
    pub fn complete_stat(
        &mut self,
        id: HistoryRequestId,
        handle: HistoryHandleId,
    ) -> StepResult<ModelResponse> {
        let queried = self.requests[&id].queried.clone();
        if !self.opens.contains_key(&handle) {
            return refuse(NtStatus::FILE_CLOSED);
        }
        let info = queried.clone().unwrap_or_else(|| self.query(id, handle));
        if queried.is_none() && self.requests.len() > 1 && self.either_way() {
            self.request_mut(id).queried = Some(info);
            return Err(StepInterruption::Waits);
        }
        self.close(handle);
        Ok(info)
    }

    /// The response to a CREATE that has made or reconnected an open. Other requests may have come in between.
    pub fn complete_create(
        &mut self,
        handle: HistoryHandleId,
        operation: &ClientOperation,
    ) -> StepResult<ModelResponse> {
        let Some(open) = self.opens.get(&handle).cloned() else {
            return refuse(NtStatus::FILE_CLOSED);
        };
        if open.awaits_truncation
            && let ClientOperation::Open(_, request) | ClientOperation::Replay(_, request) =
                operation
        {
            self.open_mut(handle).awaits_truncation = false;
            self.truncate(open.stream, open.action, request.attributes);
            return Err(StepInterruption::Waits);
        }
        if let (
            Some(lease),
            ClientOperation::Open(_, request) | ClientOperation::Replay(_, request),
        ) = (open.awaited_lease, operation)
        {
            self.open_mut(handle).awaited_lease = None;
            if self.leases.get(&lease).is_none_or(|known| known.stream == open.stream) {
                self.grant_caching(handle, lease, request);
                self.grant_durability(handle, request);
            }
            return Err(StepInterruption::Waits);
        }
        let is_reconnect = matches!(operation, ClientOperation::Reconnect(..));
        let mut caching = self.describe_caching(open.lease);
        // [MS-SMB2] 3.3.5.9.12 does not report a break in the response.
        if is_reconnect && open.outlasts_break {
            caching.is_breaking = ModelValue::Any;
        }
        Ok(ModelResponse::Opened(CreateGrant {
            action: if is_reconnect { ModelValue::Any } else { ModelValue::Is(open.action) },
            size: self.size_of(open.stream),
            caching,
            durability: if is_reconnect {
                self.durability_after_reclaim(&open)
            } else {
                ModelValue::Is(open.durability)
            },
        }))
    }

    /// A lease key belongs to one file, unless that is to be deleted ([MS-SMB2] 3.3.5.9.11).
    fn usable_lease(
        &mut self,
        id: Option<ModelLeaseId>,
        path: &ModelPath,
    ) -> StepResult<Option<ModelLeaseId>> {
        let Some(lease) = id.and_then(|id| self.leases.get(&id)).cloned() else { return Ok(id) };
        let link = self.tree.resolve(&path.names);
        if self.tree.stream_at(path) == Some(lease.stream) {
            // The server compares names, and the file may have several.
            let other_names = self.opens_where(|open| open.lease == id && Some(open.link) != link);
            let is_refused = !other_names.is_empty() && self.either_way();
            self.refuse_if(is_refused, NtStatus::INVALID_PARAMETER)?;
            return Ok(id);
        }
        let is_refused = !lease.file_delete_on_close || self.either_way();
        self.refuse_if(is_refused, NtStatus::INVALID_PARAMETER)?;
        Ok(None)
    }

    /// [MS-FSA] 2.1.5.1.1.
    fn create_file(&mut self, creation: &CreateContext<'_>, parent: FileId) -> StepResult<LinkId> {
        let request = creation.request;
        let Some(name) = request.path.names.last().filter(|_| request.disposition.creates()) else {
            return refuse(NtStatus::OBJECT_NAME_NOT_FOUND);
        };
        let is_read_only = request.attributes.contains(FileAttributes::READONLY);
        self.refuse_if(is_read_only && request.delete_on_close, NtStatus::CANNOT_DELETE)?;
        self.end_checks()?;
        let (file, link) = self.tree.unused_ids(creation.id);
        self.tree.add_file(file, request.kind);
        self.tree.file_mut(file).attributes = request.attributes;
        self.tree.add_link(link, file, Some(parent), *name);
        self.report_added(link, creation.parent_lease);
        if request.path.stream.is_some() {
            if self.deviates(Deviation::FileBeforeStream) {
                // [MS-FSA] 2.1.5.1.1 does not check the access to a file that the request has created.
                self.request_mut(creation.id).checked_file = Some(file);
                return Err(StepInterruption::Waits);
            }
            self.add_stream(file, &request.path);
        }
        Ok(link)
    }

    fn add_stream(&mut self, file: FileId, path: &ModelPath) {
        self.forget_write_time(file);
        let stream = DataStream { name: path.stream, ..DataStream::default() };
        self.tree.streams.insert(StreamId { file, name: path.stream.map(fold) }, stream);
    }

    /// [MS-FSA] 2.1.5.1.2.
    fn open_existing(
        &mut self,
        creation: &CreateContext<'_>,
        link: LinkId,
    ) -> StepResult<CreateAction> {
        let request = creation.request;
        let file = self.tree.links[&link].file;
        let stream = StreamId { file, name: request.path.stream.map(fold) };
        if self.opens.values().any(|open| open.stream == stream && open.awaits_truncation) {
            return Err(StepInterruption::Waits);
        }
        if let Some(instance) = request.app_instance {
            if self.requests[&creation.id].checked_file.is_none()
                && self.deviates(Deviation::EarlyAccessCheck)
            {
                self.check_open_permitted(creation.id, stream, request)?;
            }
            self.locate_earlier_instance(creation.id, creation.client, instance, link, stream)?;
        }
        self.refuse_for_absent_client(|open| {
            open.stream.file == file && keeps_out(open, stream, request)
        })?;
        // [MS-FSA] 2.1.5.1 has this check only for the directories of the path. The model requires it for the last
        // name, too, and of Holdfast for streams: new opens could otherwise put a deletion off for ever.
        self.refuse_if(self.tree.links[&link].delete_pending, NtStatus::DELETE_PENDING)?;
        let mode = ShareMode { stream, access: request.access, share: request.share };
        let Some(delete_pending) = self.tree.streams.get(&stream).map(|it| it.delete_pending)
        else {
            if !request.disposition.creates() {
                return refuse(NtStatus::OBJECT_NAME_NOT_FOUND);
            }
            self.check_open_permitted(creation.id, stream, request)?;
            let access = mode.access | AccessMask::WRITE_DATA;
            let mode = if mode.access.is_empty() && self.either_way() {
                mode
            } else {
                ShareMode { access, ..mode }
            };
            self.check_sharing(mode, creation.lease)?;
            self.add_stream(file, &request.path);
            return Ok(CreateAction::Created);
        };
        // [MS-FSA] 2.1.5.1.2 opens a stream that is to be deleted for as long as it exists.
        let is_refused =
            delete_pending && (self.awaits_removal(stream) || !self.other_server_may());
        self.refuse_if(is_refused, NtStatus::DELETE_PENDING)?;
        let is_exclusive_create = request.disposition == CreateDisposition::CREATE;
        match (request.kind, self.tree.kind(stream)) {
            (ModelFileKind::File, ModelFileKind::Directory) => {
                self.refuse_if(true, NtStatus::FILE_IS_A_DIRECTORY)?;
            }
            (ModelFileKind::Directory, ModelFileKind::File) => {
                self.refuse_if(!is_exclusive_create, NtStatus::NOT_A_DIRECTORY)?;
            }
            _ => {}
        }
        self.refuse_if(is_exclusive_create, NtStatus::OBJECT_NAME_COLLISION)?;
        self.check_open_permitted(creation.id, stream, request)?;
        if request.disposition.overwrites() {
            if self.requests[&creation.id].may_open_instead
                || !self.opens_instead_of_overwriting(mode)
            {
                return self.overwrite(creation, mode);
            }
            self.request_mut(creation.id).may_open_instead = true;
            return Err(StepInterruption::Waits);
        }
        if !request.access.is_empty() {
            self.break_batch_oplock(stream, LeaseState::READ)?;
            self.check_sharing(mode, creation.lease)?;
            self.break_leases(stream, creation.lease, LeaseState::RH, BreakWait::ForWrite)?;
        }
        Ok(CreateAction::Opened)
    }

    /// A note to [MS-SMB2] 3.3.5.9: where an open on a continuously available share excludes writers, a client that
    /// does not ask for write access may get the file as it is.
    fn opens_instead_of_overwriting(&mut self, mode: ShareMode) -> bool {
        let excludes_writers = |open: &Open| {
            open.stream == mode.stream
                && !open.share.contains(ShareAccess::WRITE)
                && self.sessions[&open.client].share.continuously_available
        };
        !mode.access.contains(AccessMask::WRITE_DATA)
            && self.opens.values().any(excludes_writers)
            && self.either_way()
    }

    fn overwrite(
        &mut self,
        creation: &CreateContext<'_>,
        mode: ShareMode,
    ) -> StepResult<CreateAction> {
        let stream = mode.stream;
        let (action, implied_access) = match creation.request.disposition {
            CreateDisposition::SUPERSEDE if !self.deviates(Deviation::SupersedeAsOverwrite) => {
                (CreateAction::Superseded, AccessMask::DELETE)
            }
            CreateDisposition::SUPERSEDE => (CreateAction::Superseded, AccessMask::WRITE_DATA),
            _ => (CreateAction::Overwritten, AccessMask::WRITE_DATA),
        };
        // Overwriting a file removes its named streams. The specification does not say what becomes of open ones.
        let is_refused = self.opens.values().any(|open| open.stream.is_named_stream_of(stream))
            && self.either_way();
        self.refuse_if(is_refused, NtStatus::SHARING_VIOLATION)?;
        self.break_batch_oplock(stream, LeaseState::NONE)?;
        // [MS-FSA] 2.1.5.1.2.2 compares the granted access, but only if the desired one concerns data.
        if !(mode.access.is_empty() && self.other_server_may()) {
            let access = mode.access | implied_access;
            self.check_sharing(ShareMode { access, ..mode }, creation.lease)?;
        }
        self.break_leases(stream, creation.lease, LeaseState::NONE, BreakWait::ForWrite)?;
        Ok(action)
    }

    /// Empties a stream that is overwritten. A file also loses the named streams that are not open, and its attributes.
    fn truncate(&mut self, stream: StreamId, action: CreateAction, attributes: FileAttributes) {
        if stream.name.is_none() {
            self.tree.file_mut(stream.file).attributes = attributes;
        }
        self.forget_write_time(stream.file);
        let in_use: Vec<StreamId> = self.opens.values().map(|open| open.stream).collect();
        self.tree.streams.retain(|id, _| !id.is_named_stream_of(stream) || in_use.contains(id));
        self.tree.stream_mut(stream).blocks.clear();
        self.tree.stream_mut(stream).unflushed.clear();
        self.tree.stream_mut(stream).unacknowledged.clear();
        if action == CreateAction::Superseded {
            self.tree.file_mut(stream.file).creation_time = ModelValue::Any;
        }
    }
}

/// True if a disconnected persistent open may keep a CREATE from its file. For that of a Mac, only share modes count. The CREATE
/// of a Mac is judged as if the client were present.
fn keeps_out(absent: &Open, stream: StreamId, request: &OpenParameters) -> bool {
    let access = match request.disposition {
        CreateDisposition::OPEN => request.access,
        _ => request.access | AccessMask::WRITE_DATA,
    };
    let mode = ShareMode { stream, access, share: request.share };
    request.apple.is_none() && (!absent.is_of_mac || mode.conflicts_with(absent.share_mode()))
}
