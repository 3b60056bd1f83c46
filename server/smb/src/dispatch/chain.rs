//! Processes the requests of one frame in order: what a compound passes on, interim responses, and
//! the final responses ([MS-SMB2] 3.3.5.2.7, 3.3.4.1, 3.3.4.2).

use std::sync::Arc;

use bytes::Bytes;
use holdfast_cluster::command::OpenRef;
use holdfast_node::Node;
use holdfast_node::connection::{Connection, OutboundFrame};
use holdfast_node::framing::{Inbound, Outgoing, seal};
use holdfast_node::limits;
use holdfast_node::metrics::RequestEnd;
use holdfast_node::request::{Failure, Given, HandlerResult, OpenUse, Pending, Reply};
use holdfast_node::session::{LocalOpen, SessionOpen};
use holdfast_proto::NtStatus;
use holdfast_proto::header::{Header, HeaderFlags, HeaderForm};
use holdfast_proto::msg::{CloseRequest, ErrorResponse, FileId, QueryInfoRequest, Response};
use holdfast_proto::opcode::Opcode;
use holdfast_proto::types::{Dialect, SessionId};
use tracing::debug;

use super::admit::{self, Ids, Sender};
use super::call::{self, Running};
use super::on_open::explicit_file_id;
use super::reply_protection::ReplyProtection;
use super::undelivered_opens::UndeliveredOpens;
use super::{OnOpen, Started};
use crate::handlers::query_info::is_answered_by_entry;

/// A response that is ready to be sent.
struct Answer {
    header: Header,
    response: Response,
    shield: ReplyProtection,
    about: Option<OpenRef>,
    /// The open that the response gives to the client.
    gives: Option<Arc<LocalOpen>>,
}

/// What a compound passes from one request to the next.
struct Handed {
    ids: Option<Ids>,
    file: Option<FileId>,
    /// Status of the CREATE, or of the lookup of an open, that failed before. Requests that would
    /// use the open fail with it, too. A CLOSE does so only if there is no open that it could end.
    failed: Option<NtStatus>,
    /// There is no session or tree connect to pass on: every related request fails.
    orphaned: bool,
}

impl Handed {
    /// State at the beginning of a chain of related requests.
    fn begin() -> Handed {
        Handed { ids: None, file: None, failed: None, orphaned: false }
    }
}

struct Chain {
    node: Arc<Node>,
    connection: Arc<Connection>,
    handed: Handed,
    ready: Vec<Answer>,
    /// Each response is sent in a frame of its own, because one had to be sent before others were
    /// ready. Apple's clients do not understand a mixture.
    apart: bool,
    /// What the requests after the running one do with the open that it makes.
    open_use: OpenUse,
    undelivered: UndeliveredOpens,
}

/// Processes the requests of one frame, and sends their responses.
pub(crate) async fn run_chain(
    node: Arc<Node>,
    connection: Arc<Connection>,
    requests: Vec<(Inbound, Arc<Pending>)>,
) {
    let _guard = CloseOnPanic(connection.clone());
    let handed = Handed::begin();
    let undelivered = UndeliveredOpens::default();
    let ready = Vec::with_capacity(requests.len());
    let apart = false;
    let open_use = OpenUse::Other;
    let mut chain = Chain { node, connection, handed, ready, apart, open_use, undelivered };
    let mut requests = requests.into_iter();
    while let Some((request, pending)) = requests.next() {
        if chain.connection.is_closed() && !chain.closes_its_open(&request) {
            // Responses cannot be sent any more, so requests that have not begun are dropped.
            if !request.is_related() {
                chain.handed = Handed::begin();
            }
            chain.connection.finish(&request.header, &pending, false);
            continue;
        }
        chain.open_use = match request.header.command {
            Opcode::CREATE => open_use_by(requests.as_slice()),
            _ => OpenUse::Other,
        };
        chain.run(request, pending).await;
    }
    chain.flush();
    chain.undelivered.close_undelivered(chain.node);
}

/// What the requests that follow a CREATE do with the open that they inherit.
fn open_use_by(following: &[(Inbound, Arc<Pending>)]) -> OpenUse {
    let mut open_use = OpenUse::EntryQueried;
    for request in following.iter().map(|(request, _)| request).take_while(|it| it.is_related()) {
        match request.header.command {
            Opcode::CLOSE if on_inherited_open::<CloseRequest>(request).is_some() => {
                return open_use;
            }
            Opcode::QUERY_INFO => match on_inherited_open::<QueryInfoRequest>(request) {
                Some(query) if is_answered_by_entry(&query) => {}
                Some(_) => open_use = OpenUse::Queried,
                None => break,
            },
            _ => break,
        }
    }
    OpenUse::Other
}

/// Decodes a related request. None unless it uses the open of the request before it.
fn on_inherited_open<R: OnOpen>(request: &Inbound) -> Option<R> {
    R::decode(&request.message).ok().filter(|request| request.file_id() == FileId::ANY)
}

/// Result of a request.
struct Executed {
    result: HandlerResult,
    asynchronous: bool,
    /// The open that the request named. Even a failure is only sent if this node owns the open.
    about: Option<OpenRef>,
}

impl Executed {
    /// Result of a request that was refused before its handler ran.
    fn refused(failure: impl Into<Failure>) -> Executed {
        Executed { result: Err(failure.into()), asynchronous: false, about: None }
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

impl Chain {
    /// True for the CLOSE of an open that the chain has made. The session may go on over another
    /// connection, whose client would never learn of that open.
    fn closes_its_open(&self, request: &Inbound) -> bool {
        request.is_related()
            && request.header.command == Opcode::CLOSE
            && self.handed.file.is_some()
    }

    /// True for a CLOSE that inherits an open or names one itself. Clients do not repeat a failed
    /// CLOSE, so the open would stay until the session ends.
    fn has_open_to_close(&self, request: &Inbound) -> bool {
        request.header.command == Opcode::CLOSE
            && (self.handed.file.is_some() || explicit_file_id(request).is_some())
    }

    async fn run(&mut self, mut request: Inbound, pending: Arc<Pending>) {
        let begun = self.node.metrics.begin_request();
        let related = request.is_related();
        let ids = match (related, self.handed.ids) {
            (true, Some(ids)) => ids,
            (true, None) | (false, _) => Ids::of(&request),
        };
        if !related {
            self.handed = Handed::begin();
        } else if self.handed.ids.is_none() {
            self.handed.orphaned = true;
        }
        self.handed.ids = Some(ids);
        let sender = Sender::of(&self.node, &self.connection, &request, ids);
        let shield = ReplyProtection::of_answer(&self.connection, &request, &sender);
        let mut header = request.header;
        header.session_id = ids.session;
        header.form = match header.form {
            HeaderForm::Sync { process_id, .. } => {
                HeaderForm::Sync { process_id, tree_id: ids.tree }
            }
            form @ HeaderForm::Async { .. } => form,
        };
        let Executed { result, asynchronous, about } = if self.handed.orphaned {
            Executed::refused(NtStatus::INVALID_PARAMETER)
        } else {
            self.execute(&mut request, ids, &sender, &pending, header, &shield).await
        };
        self.node.metrics.end_request(begun, &end_of(header.command, &result));
        self.connection.finish(&request.header, &pending, asynchronous);
        self.answer(header, result, about, asynchronous, shield);
        if asynchronous {
            pending.note_answered();
        }
    }

    /// Admits the request and runs its handler. Sends an interim response if that takes long.
    async fn execute(
        &mut self,
        request: &mut Inbound,
        ids: Ids,
        sender: &Sender,
        pending: &Arc<Pending>,
        header: Header,
        shield: &ReplyProtection,
    ) -> Executed {
        let admitted = admit::admit(&self.node, &self.connection, request, ids, sender, pending);
        let (row, mut call) = match admitted {
            Ok(admitted) => admitted,
            Err(failure) => {
                // 3.3.5.2.7.2: what does not exist cannot be passed on.
                let gone = [NtStatus::USER_SESSION_DELETED, NtStatus::NETWORK_NAME_DELETED];
                self.handed.orphaned = gone.into_iter().any(|status| failure == status.into());
                return Executed::refused(failure);
            }
        };
        call.info.open_use = self.open_use;
        if call.info.related {
            call.related_file = self.handed.file;
            // 3.3.5.2.7.2: without an open to pass on, requests that would use it fail with the
            // same status.
            if let Some(status) = self.handed.failed
                && row.uses_open
                && !self.has_open_to_close(request)
            {
                return Executed::refused(status);
            }
        }
        let named = call::Naming::new(&call);
        let Started { file, running } = match (row.start)(call) {
            Ok(started) => started,
            Err(failure) => {
                // 3.3.5.2.7.2: the FileId is passed on although the request has failed, so that a
                // CLOSE can follow. An open that the chain already has takes precedence: its client
                // may have no other way to name it.
                self.handed.file = self.handed.file.or_else(|| explicit_file_id(request));
                return Executed::refused(failure);
            }
        };
        // The handler has taken what it needs. A request that waits must not keep its message in
        // memory.
        request.message = Bytes::new();
        let about = if row.about_open { named.about(file) } else { None };
        if file.is_some() {
            self.handed.file = file;
        }
        let (result, asynchronous) = if row.interim {
            self.drive(running, pending, header, shield).await
        } else {
            (running.await, false)
        };
        Executed { result, asynchronous, about }
    }

    /// Runs a handler to its end. True if an interim response was sent before.
    async fn drive(
        &mut self,
        mut running: Running,
        pending: &Pending,
        header: Header,
        shield: &ReplyProtection,
    ) -> (HandlerResult, bool) {
        let early = tokio::select! {
            biased;
            result = &mut running => Some(result),
            () = pending.waiting() => None,
            () = tokio::time::sleep(limits::INTERIM_AFTER) => None,
        };
        if let Some(result) = early {
            return (result, false);
        }
        // The handler may wait for something that itself waits for an earlier response.
        self.apart |= !self.ready.is_empty();
        self.flush();
        let asynchronous = self.connection.go_async(&header, pending);
        match asynchronous {
            true => self.interim(header, shield),
            false => pending.crowd(),
        }
        (running.await, asynchronous)
    }

    /// Sends the interim response, which is never signed ([MS-SMB2] 3.3.4.1.1).
    fn interim(&mut self, header: Header, shield: &ReplyProtection) {
        let mut response = header.response(NtStatus::PENDING);
        response.form = HeaderForm::Async { async_id: header.message_id };
        response.credits = self.connection.grant(header.credits);
        let shield = match shield {
            ReplyProtection::Signed(_) | ReplyProtection::Clear => ReplyProtection::Clear,
            ReplyProtection::Encrypted(security) => ReplyProtection::Encrypted(security.clone()),
        };
        let response = Answer {
            header: response,
            response: self.error(None),
            shield,
            about: None,
            gives: None,
        };
        self.ready.push(response);
        self.flush();
    }

    /// Turns the handler's result into a response, and keeps what the next request may use.
    fn answer(
        &mut self,
        request: Header,
        result: HandlerResult,
        named: Option<OpenRef>,
        asynchronous: bool,
        mut shield: ReplyProtection,
    ) {
        let mut gives = None;
        let (status, response, about) = match result {
            Ok(reply) => {
                gives = self.given_open(reply.given);
                self.hand_on(request.command, &reply);
                if let (Given::Session(id), NtStatus::SUCCESS) = (reply.given, reply.status) {
                    shield = shield.of_new_session(self.connection.security(id));
                }
                (reply.status, reply.response, reply.about.or(named))
            }
            Err(failure) => match self.explain(failure) {
                Some((status, data)) => {
                    self.note_failure(request.command, status);
                    debug!(peer = %self.connection.peer, opcode = %request.command, %status,
                        "request failed");
                    (status, self.error(data), named)
                }
                None => return,
            },
        };
        let mut header = request.response(status);
        let ids = self.handed.ids.unwrap_or(Ids { session: SessionId(0), tree: 0 });
        header.session_id = ids.session;
        header.form = match header.form {
            _ if asynchronous => HeaderForm::Async { async_id: request.message_id },
            HeaderForm::Sync { process_id, .. } => {
                HeaderForm::Sync { process_id, tree_id: ids.tree }
            }
            form @ HeaderForm::Async { .. } => form,
        };
        if !asynchronous {
            header.credits = self.connection.grant(request.credits);
        }
        if status.is_error() && matches!(shield, ReplyProtection::Clear) {
            // There is no key to sign with. A client that signed its request accepts such a
            // response only if it looks signed, and then does not check it.
            header.flags |= request.flags & HeaderFlags::SIGNED;
            header.signature = request.signature;
        }
        self.ready.push(Answer { header, response, shield, about, gives });
        if asynchronous && request.next_command == 0 {
            self.flush();
        }
    }

    fn hand_on(&mut self, opcode: Opcode, reply: &Reply) {
        if let Some(ids) = &mut self.handed.ids {
            match reply.given {
                Given::Session(session) => ids.session = session,
                Given::Tree(tree) => ids.tree = tree,
                Given::Open(file) => self.handed.file = Some(file),
                Given::Nothing => {}
            }
        }
        self.handed.failed = None;
        if reply.status.is_error() {
            self.note_failure(opcode, reply.status);
        }
    }

    fn note_failure(&mut self, opcode: Opcode, status: NtStatus) {
        match opcode {
            Opcode::TREE_CONNECT => self.handed.orphaned = true,
            Opcode::CREATE => {
                self.handed.file = None;
                self.handed.failed = Some(status).filter(|status| status.is_error());
            }
            // After any other status, the following requests can still use the open.
            _ if status == NtStatus::FILE_CLOSED => self.handed.failed = Some(status),
            _ => {}
        }
    }

    /// The open of a file that a CREATE returns.
    fn given_open(&self, given: Given) -> Option<Arc<LocalOpen>> {
        let Given::Open(file) = given else { return None };
        let ids = self.handed.ids?;
        match self.connection.session(ids.session)?.open(file.volatile)? {
            SessionOpen::File(open) => Some(open),
            SessionOpen::Pipe(_) => None,
        }
    }

    /// Status and data of a failure. None if the connection was closed instead.
    fn explain(&self, failure: Failure) -> Option<(NtStatus, Option<Bytes>)> {
        match failure {
            Failure::Status { status, data } => Some((status, data)),
            Failure::Disconnect(why) => {
                self.connection.close(why);
                None
            }
            Failure::Fenced => {
                self.node.storage_refuses();
                self.connection.close("the storage refuses this incarnation of the node");
                None
            }
            // No status makes every client try again: many take it for an error of the file.
            Failure::NotReady => {
                self.connection.close("the cluster has no leader, or does not reply");
                None
            }
        }
    }

    /// Builds an error response. Only 3.1.1 has its data in an error context (3.3.4.4).
    fn error(&self, data: Option<Bytes>) -> Response {
        let negotiated = self.connection.negotiated();
        let in_context = negotiated.is_some_and(|n| n.dialect == Dialect::SMB_3_1_1);
        let with_data = |data| ErrorResponse::with_data(data, in_context);
        Response::Error(data.map_or_else(ErrorResponse::default, with_data))
    }

    /// Sends all responses that are ready.
    fn flush(&mut self) {
        let answers = std::mem::take(&mut self.ready);
        match self.apart {
            true => answers.into_iter().for_each(|answer| self.send(vec![answer])),
            false if answers.is_empty() => {}
            false => self.send(answers),
        }
    }

    /// Sends responses in one frame, as far as their protection is the same.
    fn send(&mut self, answers: Vec<Answer>) {
        let first = answers.first().map(|answer| answer.header);
        let mut about = Vec::new();
        let mut gives = Vec::new();
        let mut shields = Vec::with_capacity(answers.len());
        let mut messages = Vec::with_capacity(answers.len());
        for answer in answers {
            about.extend(answer.about);
            gives.extend(answer.gives);
            shields.push(answer.shield);
            messages.push((answer.header, answer.response));
        }
        let outgoing = messages.into_iter().zip(&shields).map(|((header, response), shield)| {
            Outgoing { header, response, sealing: shield.outgoing() }
        });
        let frames = seal(outgoing.collect());
        let mut written = self.undelivered.note(&self.node, &gives);
        for pieces in frames {
            if let Some(header) = first {
                self.connection.note_response(&header, &pieces);
            }
            let frame = OutboundFrame { pieces, about: about.clone(), written: written.take() };
            if self.connection.enqueue(frame).is_err() {
                return;
            }
        }
        // Breaks of their leases may be sent from here on.
        for open in gives {
            open.answered.raise();
        }
    }
}

/// What monitoring counts of a request.
fn end_of(opcode: Opcode, result: &HandlerResult) -> RequestEnd {
    let (is_error, read, written) = match result {
        Ok(Reply { status, response: Response::Read(read), .. }) => {
            (status.is_error(), read.data.len(), 0)
        }
        Ok(Reply { status, response: Response::Write(write), .. }) => {
            (status.is_error(), 0, write.count as usize)
        }
        Ok(Reply { status, .. }) => (status.is_error(), 0, 0),
        Err(_) => (true, 0, 0),
    };
    RequestEnd { opcode, is_error, read, written }
}
