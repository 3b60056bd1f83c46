//! Processes the requests of one frame in order: what a compound passes on, interim responses, and
//! the final responses ([MS-SMB2] 3.3.5.2.7, 3.3.4.1, 3.3.4.2).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_cluster::command::OpenRef;
use holdfast_cluster::task;
use holdfast_node::Node;
use holdfast_node::connection::small_messages::gains_from_batches;
use holdfast_node::connection::{
    Connection, FrameKind, OutboundFrame, PendingRequest, SigningQueue, SuspendedCompound,
};
use holdfast_node::framing::{InboundRequest, OutgoingResponse, SessionSecurity, encode_frames};
use holdfast_node::limits;
use holdfast_node::metrics::RequestEnd;
use holdfast_node::request::{
    AssignedId, CompoundOpenUse, HandlerResponse, HandlerResult, RequestFailure,
};
use holdfast_node::session::{LocalOpen, SessionOpen};
use holdfast_proto::NtStatus;
use holdfast_proto::crypto::Sender;
use holdfast_proto::header::{Header, HeaderFlags, HeaderForm};
use holdfast_proto::msg::{
    CloseRequest, ErrorResponse, FileId, QueryInfoRequest, Response, WriteRequest,
};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::{Dialect, SessionId};
use tracing::debug;

use super::admit::{self, RequestIds, RequestSender};
use super::admitted_request::{self, HandlerFuture};
use super::held_request::HeldRequest;
use super::request_with_file_id::explicit_file_id;
use super::response_protection::ResponseProtection;
use super::undelivered_opens::UndeliveredOpens;
use super::{RequestWithFileId, StartedHandler};
use crate::handlers::query_info::needs_only_entry;

/// How often a Mac gets another interim response. It gives a request up 120 s after the last one, without a CANCEL.
const APPLE_INTERIM_INTERVAL: Duration =
    Duration::from_millis(if cfg!(test) { 20 } else { 45_000 });
/// A request up to this size keeps its message while it waits, so that a handover can start it again.
const KEPT_MESSAGE_MAX: usize = 8 << 10;

/// A response that is ready to be sent.
struct ReadyResponse {
    header: Header,
    response: Response,
    protection: ResponseProtection,
    /// The response is only sent while this node owns this open.
    required_open: Option<OpenRef>,
    /// The open that the response gives to the client.
    granted_open: Option<Arc<LocalOpen>>,
}

impl ReadyResponse {
    /// Leaves the signature to the connection's writer if it gains from signing the response beside others, and returns the
    /// keys for that. Only for a response in a frame of its own.
    fn defer_signature(&mut self) -> Option<Arc<SessionSecurity>> {
        let Response::Read(read) = &self.response else { return None };
        let ResponseProtection::Signed(security) = self.protection.clone() else { return None };
        gains_from_batches(&security, read.data.len()).then(|| {
            self.header.flags |= HeaderFlags::SIGNED;
            self.protection = ResponseProtection::Clear;
            security
        })
    }
}

/// What a compound passes from one request to the next.
struct CompoundContext {
    /// Session and tree connect of the previous request. None before the first one.
    ids: Option<RequestIds>,
    /// The open that a related request with [`FileId::ANY`] uses.
    file_id: Option<FileId>,
    /// Status of the CREATE, or of the lookup of an open, that failed before. Requests that would
    /// use the open fail with it, too. A CLOSE does so only if there is no open that it could end.
    open_failure: Option<NtStatus>,
    /// There is no session or tree connect to pass on: every related request fails.
    is_orphaned: bool,
}

impl CompoundContext {
    /// State at the beginning of a sequence of related requests.
    fn new() -> CompoundContext {
        CompoundContext { ids: None, file_id: None, open_failure: None, is_orphaned: false }
    }
}

/// Runs the requests of one frame one after the other, and collects their responses.
struct CompoundRunner {
    node: Arc<Node>,
    connection: Arc<Connection>,
    context: CompoundContext,
    /// Responses that wait for those of later requests, to be sent in one frame.
    ready: Vec<ReadyResponse>,
    /// Each response is sent in a frame of its own, because one had to be sent before others were
    /// ready. Apple's clients do not understand a mixture.
    uses_separate_frames: bool,
    /// What the requests after the running one do with the open that it makes.
    open_use: CompoundOpenUse,
    undelivered: UndeliveredOpens,
    /// A planned stop has withdrawn a request, so those behind it must not be carried out either.
    is_withdrawn: bool,
    /// The running request had its interim response before a handover suspended it.
    had_interim_response: bool,
}

type RegisteredRequests = Vec<(InboundRequest, Arc<PendingRequest>)>;

/// Processes the requests of one frame, which the connection counts as running, and sends their responses.
pub(crate) fn run_compound(
    node: Arc<Node>,
    connection: Arc<Connection>,
    requests: RegisteredRequests,
    kind: FrameKind,
) -> impl Future<Output = ()> {
    CompoundRunner::new(node, connection, requests.len()).run(requests, kind)
}

/// Starts a suspended compound in a task. The future ends when its first request waits again, or the compound has ended.
pub(crate) fn restart_compound(
    node: &Arc<Node>,
    connection: &Arc<Connection>,
    compound: SuspendedCompound,
) -> BoxFuture<'static, ()> {
    let SuspendedCompound { requests, session, tree, file_id, place, .. } = compound;
    let mut runner = CompoundRunner::new(Arc::clone(node), Arc::clone(connection), requests.len());
    runner.context.ids = Some(RequestIds { session, tree });
    runner.context.file_id = file_id;
    runner.uses_separate_frames = compound.uses_separate_frames;
    runner.had_interim_response = compound.has_interim_response;
    connection.intake.resume_frame();
    let requests = Vec::from_iter(requests.into_iter().map(|request| {
        let pending = connection.register_admitted_request(&request);
        (request, pending)
    }));
    let first = Arc::clone(&requests[0].1);
    first.set_former_place(place);
    let running = task::spawn(runner.run(requests, FrameKind::Other));
    Box::pin(async move {
        tokio::select! {
            biased;
            () = first.waiting() => {}
            // A handler that panics has closed the connection.
            _ = running => {}
        }
    })
}

/// What the requests that follow a CREATE do with the open that they inherit.
fn classify_open_use(following: &[(InboundRequest, Arc<PendingRequest>)]) -> CompoundOpenUse {
    let mut open_use = CompoundOpenUse::EntryQueried;
    for request in following.iter().map(|(request, _)| request).take_while(|it| it.is_related()) {
        match request.header.command {
            Opcode::CLOSE if decode_if_inherits_open::<CloseRequest>(request).is_some() => {
                return open_use;
            }
            Opcode::QUERY_INFO => match decode_if_inherits_open::<QueryInfoRequest>(request) {
                Some(query) if needs_only_entry(&query) => {}
                Some(_) => open_use = CompoundOpenUse::Queried,
                None => break,
            },
            Opcode::WRITE
                if decode_if_inherits_open::<WriteRequest>(request)
                    .is_some_and(|write| write.data.is_empty() && write.offset > 0) =>
            {
                return CompoundOpenUse::EmptyWrite;
            }
            _ => break,
        }
    }
    CompoundOpenUse::Other
}

/// Decodes a related request. None unless it uses the open of the request before it.
fn decode_if_inherits_open<R: RequestWithFileId>(request: &InboundRequest) -> Option<R> {
    R::decode(&request.message).ok().filter(|request| request.file_id() == FileId::ANY)
}

/// Result of a request.
struct RequestResult {
    result: HandlerResult,
    /// True if an interim response was sent.
    is_async: bool,
    /// The open that the request named. Even a failure is only sent if this node owns the open.
    required_open: Option<OpenRef>,
}

impl RequestResult {
    /// Result of a request that was refused before its handler ran.
    fn refused(failure: impl Into<RequestFailure>) -> RequestResult {
        RequestResult { result: Err(failure.into()), is_async: false, required_open: None }
    }
}

/// Closes the connection if a handler panics. Requests then stay without a response, and the client
/// must not wait for them.
struct CloseOnPanic(Arc<Connection>);

impl Drop for CloseOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.close("a request failed because of a bug in the server");
        }
    }
}

impl CompoundRunner {
    fn new(node: Arc<Node>, connection: Arc<Connection>, request_count: usize) -> CompoundRunner {
        CompoundRunner {
            node,
            connection,
            context: CompoundContext::new(),
            ready: Vec::with_capacity(request_count),
            uses_separate_frames: false,
            open_use: CompoundOpenUse::Other,
            undelivered: UndeliveredOpens::default(),
            is_withdrawn: false,
            had_interim_response: false,
        }
    }

    async fn run(mut self, requests: RegisteredRequests, kind: FrameKind) {
        let _guard = CloseOnPanic(self.connection.clone());
        let mut requests = requests.into_iter();
        while let Some((request, pending)) = requests.next() {
            let is_abandoned = self.connection.is_closed() || self.is_withdrawn;
            if is_abandoned && !self.closes_inherited_open(&request) {
                // Responses cannot be sent any more, so requests that have not begun are dropped.
                if !request.is_related() {
                    self.context = CompoundContext::new();
                }
                self.connection.finish_request(&request.header, &pending, false);
                continue;
            }
            self.open_use = match request.header.command {
                Opcode::CREATE => classify_open_use(requests.as_slice()),
                _ => CompoundOpenUse::Other,
            };
            if let Some(suspended) = self.process_request(request, pending).await {
                self.suspend(*suspended, &mut requests);
            }
        }
        self.flush();
        self.connection.intake.end_frame(kind);
        self.undelivered.close_undelivered(self.node);
    }

    /// Sets the rest of the compound aside for a handover, after the responses that precede it.
    fn suspend(
        &mut self,
        mut compound: SuspendedCompound,
        following: impl Iterator<Item = (InboundRequest, Arc<PendingRequest>)>,
    ) {
        self.uses_separate_frames |= !self.ready.is_empty();
        self.flush();
        compound.uses_separate_frames = self.uses_separate_frames;
        for (request, pending) in following {
            self.connection.finish_request(&request.header, &pending, false);
            compound.requests.push(request);
        }
        if let Some(compound) = self.connection.transit.keep(compound) {
            drop(restart_compound(&self.node, &self.connection, compound));
        }
    }

    /// True for the CLOSE of an open that the compound has created. It runs even after the
    /// connection was closed: the session may continue on another connection, and its client has no
    /// FileId for that open.
    fn closes_inherited_open(&self, request: &InboundRequest) -> bool {
        request.is_related()
            && request.header.command == Opcode::CLOSE
            && self.context.file_id.is_some()
    }

    /// True for a CLOSE that inherits an open or names one itself. Clients do not repeat a failed
    /// CLOSE, so the open would stay until the session ends.
    fn has_open_to_close(&self, request: &InboundRequest) -> bool {
        request.header.command == Opcode::CLOSE
            && (self.context.file_id.is_some() || explicit_file_id(request).is_some())
    }

    /// Executes one request with the ids that it has or inherits, and queues its final response. Returns it instead if a
    /// handover has suspended it.
    async fn process_request(
        &mut self,
        mut request: InboundRequest,
        pending: Arc<PendingRequest>,
    ) -> Option<Box<SuspendedCompound>> {
        let started_at = self.node.metrics.begin_request();
        let related = request.is_related();
        let ids = match (related, self.context.ids) {
            (true, Some(ids)) => ids,
            (true, None) | (false, _) => RequestIds::from_header(&request),
        };
        if !related {
            self.context = CompoundContext::new();
        } else if self.context.ids.is_none() {
            self.context.is_orphaned = true;
        }
        self.context.ids = Some(ids);
        let sender = RequestSender::identify(&self.node, &self.connection, &request, ids).await;
        let protection = ResponseProtection::for_request(&self.connection, &request, &sender);
        let mut header = request.header;
        header.session_id = ids.session;
        header.form = match header.form {
            HeaderForm::Sync { process_id, .. } => {
                HeaderForm::Sync { process_id, tree_id: ids.tree }
            }
            form @ HeaderForm::Async { .. } => form,
        };
        let RequestResult { result, is_async, required_open } = if self.context.is_orphaned {
            RequestResult::refused(NtStatus::INVALID_PARAMETER)
        } else {
            self.execute(&mut request, ids, &sender, &pending, header, &protection).await
        };
        self.node.metrics.end_request(started_at, &request_metrics(header.command, &result));
        let has_interim = std::mem::take(&mut self.had_interim_response) || is_async;
        if !has_interim && self.is_sole_large_read(&header, &result, &protection) {
            self.queue_final_response(header, result, required_open, has_interim, protection);
            // The request counts as running until then, which bounds the data in the queue.
            Box::pin(self.sign_in_batch()).await;
            self.connection.finish_request(&request.header, &pending, is_async);
            return None;
        }
        self.connection.finish_request(&request.header, &pending, is_async);
        let is_cancelled =
            result.as_ref().is_err_and(|failure| *failure == NtStatus::CANCELLED.into());
        if is_cancelled && pending.is_suspended() {
            return Some(Box::new(SuspendedCompound {
                requests: vec![request],
                session: ids.session,
                tree: ids.tree,
                file_id: self.context.file_id,
                uses_separate_frames: self.uses_separate_frames,
                has_interim_response: has_interim,
                place: pending.take_former_place(),
            }));
        }
        if is_cancelled && pending.is_withdrawn() {
            self.is_withdrawn = true;
            self.connection.intake.record_dropped_request();
        } else {
            self.queue_final_response(header, result, required_open, has_interim, protection);
        }
        if has_interim {
            pending.mark_response_queued();
        }
        None
    }

    /// True for a response that is worth signing in a batch. One in a compound is not: joining them changes its bytes.
    fn is_sole_large_read(
        &self,
        request: &Header,
        result: &HandlerResult,
        protection: &ResponseProtection,
    ) -> bool {
        let (
            Ok(HandlerResponse { response: Response::Read(read), .. }),
            ResponseProtection::Signed(security),
        ) = (result, protection)
        else {
            return false;
        };
        let is_sole = request.next_command == 0
            && self.ready.is_empty()
            && !request.flags.contains(HeaderFlags::RELATED_OPERATIONS);
        is_sole && SigningQueue::is_worthwhile(security, read.data.len())
    }

    /// Puts the signature into the header of the only ready response, which then needs no further protection.
    async fn sign_in_batch(&mut self) {
        let [ready] = &mut self.ready[..] else { return };
        let ResponseProtection::Signed(security) = &ready.protection else { return };
        ready.header.flags |= HeaderFlags::SIGNED;
        let message = ready.response.to_message(&ready.header);
        if let Some(signature) = self
            .node
            .signing_queue
            .sign(security, Sender::Server, &message.head, message.payload)
            .await
        {
            ready.header.signature = signature;
            ready.protection = ResponseProtection::Clear;
        }
    }

    /// Admits the request and runs its handler. Sends an interim response if that takes long.
    async fn execute(
        &mut self,
        request: &mut InboundRequest,
        ids: RequestIds,
        sender: &RequestSender,
        pending: &Arc<PendingRequest>,
        header: Header,
        protection: &ResponseProtection,
    ) -> RequestResult {
        let admitted = admit::admit(&self.node, &self.connection, request, ids, sender, pending);
        let (entry, mut admitted) = match admitted {
            Ok(admitted) => admitted,
            Err(failure) => {
                // 3.3.5.2.7.2: what does not exist cannot be passed on.
                let deleted_statuses =
                    [NtStatus::USER_SESSION_DELETED, NtStatus::NETWORK_NAME_DELETED];
                self.context.is_orphaned =
                    deleted_statuses.into_iter().any(|status| failure == status.into());
                return RequestResult::refused(failure);
            }
        };
        admitted.info.open_use = self.open_use;
        if admitted.info.related {
            admitted.inherited_file_id = self.context.file_id;
            // 3.3.5.2.7.2: without an open to pass on, requests that would use it fail with the
            // same status.
            if let Some(status) = self.context.open_failure
                && entry.uses_open
                && !self.has_open_to_close(request)
            {
                return RequestResult::refused(status);
            }
        }
        let repeats_interim = header.command != Opcode::CHANGE_NOTIFY
            && admitted.session.as_ref().is_some_and(|session| session.has_negotiated_aapl());
        let resolver = admitted_request::OpenResolver::new(&admitted);
        let held = HeldRequest::of(&admitted);
        let StartedHandler { file_id, mut future } = match (entry.start)(admitted) {
            Ok(started) => started,
            Err(failure) => {
                // 3.3.5.2.7.2: the FileId is passed on although the request has failed, so that a
                // CLOSE can follow. An open that the compound already has takes precedence: its
                // client may have no other way to name it.
                self.context.file_id = self.context.file_id.or_else(|| explicit_file_id(request));
                return RequestResult::refused(failure);
            }
        };
        // The handler has taken what it needs, which for a WRITE is the message itself. A request that waits keeps little else.
        let is_cheap = request.message.len() <= KEPT_MESSAGE_MAX || header.command == Opcode::WRITE;
        match is_cheap && self.connection.transit.entrance().is_some() {
            true => pending.mark_resumable(),
            false => request.message = Bytes::new(),
        }
        let required_open =
            if entry.response_requires_open { resolver.resolve(file_id) } else { None };
        if file_id.is_some() {
            self.context.file_id = file_id;
            if let Some(held) = held {
                future = held.delay(future);
            }
        }
        let (result, is_async) = if entry.allows_interim {
            self.await_with_interim(future, pending, header, protection, repeats_interim).await
        } else {
            (future.await, false)
        };
        RequestResult { result, is_async, required_open }
    }

    /// Runs a handler to its end. True if an interim response was sent before.
    async fn await_with_interim(
        &mut self,
        mut future: HandlerFuture,
        pending: &PendingRequest,
        header: Header,
        protection: &ResponseProtection,
        repeats_interim: bool,
    ) -> (HandlerResult, bool) {
        let delay = match header.command {
            Opcode::CHANGE_NOTIFY => limits::WATCH_INTERIM_AFTER,
            _ => limits::INTERIM_AFTER,
        };
        let early_result = tokio::select! {
            biased;
            result = &mut future => Some(result),
            () = pending.waiting() => None,
            () = tokio::time::sleep(delay) => None,
        };
        if let Some(result) = early_result {
            return (result, false);
        }
        // The handler may wait for something that itself waits for an earlier response.
        self.uses_separate_frames |= !self.ready.is_empty();
        self.flush();
        if !self.connection.try_mark_async(&header, pending) {
            pending.deny_interim_response();
            return (future.await, false);
        }
        if !self.had_interim_response {
            let credits = self.connection.grant_credits(header.credits);
            self.send_interim_response(header, credits, protection);
        }
        if !repeats_interim {
            return (future.await, true);
        }
        loop {
            match tokio::time::timeout(APPLE_INTERIM_INTERVAL, &mut future).await {
                Ok(result) => return (result, true),
                Err(_) => self.send_interim_response(header, 0, protection),
            }
        }
    }

    /// Sends an interim response. [MS-SMB2] 3.3.4.1.1 does not demand its signature, but go-smb2 does.
    fn send_interim_response(
        &mut self,
        header: Header,
        credits: u16,
        protection: &ResponseProtection,
    ) {
        let mut response = header.response(NtStatus::PENDING);
        response.form = HeaderForm::Async { async_id: header.message_id };
        response.credits = credits;
        let response = ReadyResponse {
            header: response,
            response: self.error_response(None),
            protection: protection.clone(),
            required_open: None,
            granted_open: None,
        };
        self.ready.push(response);
        self.flush();
    }

    /// Turns the handler's result into a response, and keeps what the next request may use.
    fn queue_final_response(
        &mut self,
        request: Header,
        result: HandlerResult,
        named_open: Option<OpenRef>,
        is_async: bool,
        mut protection: ResponseProtection,
    ) {
        let mut granted_open = None;
        let (status, response, required_open) = match result {
            Ok(handled) => {
                granted_open = self.granted_open(handled.assigned_id);
                self.update_context(request.command, &handled);
                if let (AssignedId::Session(id), NtStatus::SUCCESS) =
                    (handled.assigned_id, handled.status)
                {
                    protection = protection.for_new_session(self.connection.security(id));
                }
                (handled.status, handled.response, handled.about_open.or(named_open))
            }
            Err(failure) => match self.status_or_disconnect(failure) {
                Some((status, data)) => {
                    self.record_failure(request.command, status);
                    debug!(peer = %self.connection.peer, opcode = %request.command, %status,
                        "request failed");
                    (status, self.error_response(data), named_open)
                }
                None => return,
            },
        };
        let mut header = request.response(status);
        let ids = self.context.ids.unwrap_or(RequestIds { session: SessionId(0), tree: 0 });
        header.session_id = ids.session;
        header.form = match header.form {
            _ if is_async => HeaderForm::Async { async_id: request.message_id },
            HeaderForm::Sync { process_id, .. } => {
                HeaderForm::Sync { process_id, tree_id: ids.tree }
            }
            form @ HeaderForm::Async { .. } => form,
        };
        if !is_async {
            header.credits = self.connection.grant_credits(request.credits);
        }
        if status.is_error() && matches!(protection, ResponseProtection::Clear) {
            // There is no key to sign with. A client that signed its request accepts such a
            // response only if it looks signed, and then does not check it.
            header.flags |= request.flags & HeaderFlags::SIGNED;
            header.signature = request.signature;
        }
        self.ready.push(ReadyResponse {
            header,
            response,
            protection,
            required_open,
            granted_open,
        });
        if is_async && request.next_command == 0 {
            self.flush();
        }
    }

    /// Passes the session, tree connect or open that a response assigns on to related requests.
    fn update_context(&mut self, opcode: Opcode, handled: &HandlerResponse) {
        if let Some(ids) = &mut self.context.ids {
            match handled.assigned_id {
                AssignedId::Session(session) => ids.session = session,
                AssignedId::Tree(tree) => ids.tree = tree,
                AssignedId::Open(file_id) => self.context.file_id = Some(file_id),
                AssignedId::None => {}
            }
        }
        self.context.open_failure = None;
        if handled.status.is_error() {
            self.record_failure(opcode, handled.status);
        }
    }

    /// Records how a failed request affects the related requests after it.
    fn record_failure(&mut self, opcode: Opcode, status: NtStatus) {
        match opcode {
            Opcode::TREE_CONNECT => self.context.is_orphaned = true,
            Opcode::CREATE => {
                self.context.file_id = None;
                self.context.open_failure = Some(status).filter(|status| status.is_error());
            }
            // After any other status, the following requests can still use the open.
            _ if status == NtStatus::FILE_CLOSED => self.context.open_failure = Some(status),
            _ => {}
        }
    }

    /// The open of a file that a CREATE returns.
    fn granted_open(&self, assigned_id: AssignedId) -> Option<Arc<LocalOpen>> {
        let AssignedId::Open(file_id) = assigned_id else { return None };
        let ids = self.context.ids?;
        match self.node.sessions.get(ids.session)?.open(file_id.volatile)? {
            SessionOpen::File(open) => Some(open),
            SessionOpen::Pipe(_) => None,
        }
    }

    /// Status and data of a failure. None if the connection was closed instead.
    fn status_or_disconnect(&self, failure: RequestFailure) -> Option<(NtStatus, Option<Bytes>)> {
        match failure {
            RequestFailure::Status { status, data } => Some((status, data)),
            RequestFailure::Disconnect(reason) => {
                self.connection.close(reason);
                None
            }
            RequestFailure::Fenced => {
                self.node.mark_fenced_by_storage();
                self.connection.close("the storage refuses this node, because it was fenced");
                None
            }
            // No status makes every client try again: many take it for an error of the file.
            RequestFailure::NotReady => {
                self.connection.close("the cluster has no leader, or does not reply");
                None
            }
        }
    }

    /// Builds an error response. Only 3.1.1 has its data in an error context (3.3.4.4).
    fn error_response(&self, data: Option<Bytes>) -> Response {
        let negotiated = self.connection.negotiated();
        let in_context =
            negotiated.is_some_and(|negotiated| negotiated.dialect == Dialect::SMB_3_1_1);
        let with_data = |data| ErrorResponse::with_data(data, in_context);
        Response::Error(data.map_or_else(ErrorResponse::default, with_data))
    }

    /// Sends all responses that are ready.
    fn flush(&mut self) {
        let responses = std::mem::take(&mut self.ready);
        match self.uses_separate_frames {
            true => responses.into_iter().for_each(|response| self.send_together(vec![response])),
            false if responses.is_empty() => {}
            false => self.send_together(responses),
        }
    }

    /// Sends responses in one frame, as far as their protection is the same.
    fn send_together(&mut self, mut responses: Vec<ReadyResponse>) {
        let mut unsigned =
            if let [sole] = &mut responses[..] { sole.defer_signature() } else { None };
        let first = responses.first().map(|ready| ready.header);
        let mut required_opens = Vec::new();
        let mut granted_opens = Vec::new();
        let mut protections = Vec::with_capacity(responses.len());
        let mut messages = Vec::with_capacity(responses.len());
        for ready in responses {
            required_opens.extend(ready.required_open);
            granted_opens.extend(ready.granted_open);
            protections.push(ready.protection);
            messages.push((ready.header, ready.response));
        }
        let outgoing =
            messages.into_iter().zip(&protections).map(|((header, response), protection)| {
                OutgoingResponse { header, response, protection: protection.outgoing() }
            });
        let frames = encode_frames(outgoing.collect());
        let mut written = self.undelivered.track(&self.node, &granted_opens);
        let is_queued = frames.into_iter().all(|pieces| {
            if let Some(header) = first {
                self.connection.hash_response(&header, &pieces);
            }
            let frame = OutboundFrame {
                pieces,
                unsigned: unsigned.take(),
                opens: required_opens.clone(),
                written: written.take(),
            };
            self.connection.enqueue(frame).is_ok()
        });
        for open in granted_opens {
            if is_queued {
                open.response_queued.raise();
            }
            // A session can outlive this connection, and its client may never replay the CREATE.
            self.node.break_sender.allow_breaks(&open);
        }
    }
}

/// The values that the metrics record for a request.
fn request_metrics(opcode: Opcode, result: &HandlerResult) -> RequestEnd {
    let (is_error, read, written) = match result {
        Ok(HandlerResponse { status, response: Response::Read(read), .. }) => {
            (status.is_error(), read.data.len(), 0)
        }
        Ok(HandlerResponse { status, response: Response::Write(write), .. }) => {
            (status.is_error(), 0, write.count as usize)
        }
        Ok(HandlerResponse { status, .. }) => (status.is_error(), 0, 0),
        Err(_) => (true, 0, 0),
    };
    RequestEnd { opcode, is_error, read, written }
}
