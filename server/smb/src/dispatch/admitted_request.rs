//! An admitted request on its way to its handler: decodes it, and resolves its FileId to the open.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_cluster::command::OpenRef;
use holdfast_node::Node;
use holdfast_node::connection::{Connection, PendingRequest};
use holdfast_node::framing::ClientMisuse;
use holdfast_node::limits;
use holdfast_node::request::{
    ConnectionContext, HandlerResponse, HandlerResult, PipeContext, RequestContext, RequestFailure,
    RequestInfo, SessionContext,
};
use holdfast_node::session::{LocalOpen, PipeOpen, Session, SessionOpen, TreeConnect};
use holdfast_proto::NtStatus;
use holdfast_proto::fsctl::CtlCode;
use holdfast_proto::header::Header;
use holdfast_proto::msg::flush::{FlushRequest, FlushResponse};
use holdfast_proto::msg::{
    CloseRequest, CloseResponse, FileId, IoctlRequest, Message, QueryInfoRequest, Response,
};
use holdfast_proto::types::OpenId;

use super::request_on_open::RequestOnOpen;
use super::{RequestWithFileId, earlier_file_id};
use crate::dfs;
use crate::handlers::create::unreclaimed;
#[cfg(feature = "smbtorture")]
use crate::handlers::force_unacked_timeout;
use crate::handlers::{close, flush, network_interfaces, query_info, validate_negotiate};

/// An admitted request, with everything that its opcode needs.
#[derive(Debug)]
pub struct AdmittedRequest {
    pub node: Arc<Node>,
    pub connection: Arc<Connection>,
    pub info: RequestInfo,
    pub pending: Arc<PendingRequest>,
    pub session: Option<Arc<Session>>,
    pub tree: Option<TreeConnect>,
    pub header: Header,
    pub message: Bytes,
    /// The open of the request before, for related requests.
    pub inherited_file_id: Option<FileId>,
}

/// The running handler.
pub type HandlerFuture = Pin<Box<dyn Future<Output = HandlerResult> + Send>>;

/// A handler that was started.
pub struct StartedHandler {
    /// The open that the request named. Later related requests use it.
    pub file_id: Option<FileId>,
    pub future: HandlerFuture,
}

/// What a handler gets: its context, and an open of a file or a pipe.
enum OpenTarget {
    File(RequestContext, Arc<LocalOpen>),
    Pipe(PipeContext, Arc<PipeOpen>),
}

impl StartedHandler {
    fn new(future: impl Future<Output = HandlerResult> + Send + 'static) -> StartedHandler {
        StartedHandler { file_id: None, future: Box::pin(future) }
    }

    /// For a request that succeeds without any effect.
    fn answered(response: impl Into<Response>) -> StartedHandler {
        StartedHandler::new(std::future::ready(Ok(HandlerResponse::success(response))))
    }
}

impl AdmittedRequest {
    /// Starts the handler of an opcode that needs only the connection.
    pub fn start_with_connection<R, F, Fut>(
        self,
        handler: F,
    ) -> Result<StartedHandler, RequestFailure>
    where
        R: Message,
        F: FnOnce(ConnectionContext, R) -> Fut,
        Fut: Future<Output = HandlerResult> + Send + 'static,
    {
        let request = self.decode()?;
        Ok(StartedHandler::new(handler(self.connection_context(), request)))
    }

    fn connection_context(self) -> ConnectionContext {
        ConnectionContext {
            node: self.node,
            connection: self.connection,
            info: self.info,
            session_id: self.header.session_id,
            session: self.session,
            message: self.message,
        }
    }

    /// Starts the handler of an opcode that needs a session.
    pub fn start_with_session<R, F, Fut>(self, handler: F) -> Result<StartedHandler, RequestFailure>
    where
        R: Message,
        F: FnOnce(SessionContext, R) -> Fut,
        Fut: Future<Output = HandlerResult> + Send + 'static,
    {
        let request = self.decode()?;
        let session = self.session.ok_or(NtStatus::USER_SESSION_DELETED)?;
        let context = SessionContext {
            node: self.node,
            connection: self.connection,
            info: self.info,
            pending: self.pending,
            session,
        };
        Ok(StartedHandler::new(handler(context, request)))
    }

    /// Starts the handler of an opcode that needs a tree connect, of either kind.
    pub fn start_with_tree<R, F, Fut, P, PFut>(
        self,
        handler: F,
        pipe_handler: P,
    ) -> Result<StartedHandler, RequestFailure>
    where
        R: Message,
        F: FnOnce(RequestContext, R) -> Fut,
        Fut: Future<Output = HandlerResult> + Send + 'static,
        P: FnOnce(PipeContext, R) -> PFut,
        PFut: Future<Output = HandlerResult> + Send + 'static,
    {
        let request = self.decode()?;
        Ok(match self.tree_context()? {
            TreeContext::Disk(context) => StartedHandler::new(handler(context, request)),
            TreeContext::Ipc(context) => StartedHandler::new(pipe_handler(context, request)),
        })
    }

    /// Starts the handler of an opcode with a FileId.
    pub fn start_with_open<R, F, Fut, P, PFut>(
        self,
        handler: F,
        pipe_handler: P,
    ) -> Result<StartedHandler, RequestFailure>
    where
        R: RequestWithFileId,
        F: FnOnce(RequestContext, Arc<LocalOpen>, R) -> Fut,
        Fut: Future<Output = HandlerResult> + Send + 'static,
        P: FnOnce(PipeContext, Arc<PipeOpen>, R) -> PFut,
        PFut: Future<Output = HandlerResult> + Send + 'static,
    {
        let request: R = self.decode()?;
        self.check_credit_charge(request.payload_size())?;
        let file_id = self.effective_file_id(request.file_id())?;
        let future: HandlerFuture = match self.resolve_open(file_id)? {
            OpenTarget::File(context, open) => {
                let on_open = RequestOnOpen::admit::<R>(&context, &open)?;
                Box::pin(on_open.run(Box::pin(handler(context, open, request))))
            }
            OpenTarget::Pipe(context, open) => Box::pin(pipe_handler(context, open, request)),
        };
        Ok(StartedHandler { file_id: Some(file_id), future })
    }

    /// Starts a CLOSE. If another task is closing its open, it fails only when that has ended.
    pub fn start_close(self) -> Result<StartedHandler, RequestFailure> {
        let request: CloseRequest = self.decode()?;
        if earlier_file_id::is_mistaken_close(&self, &request) {
            return Ok(StartedHandler::answered(CloseResponse::default()));
        }
        let file_id = self.effective_file_id(request.file_id)?;
        if self.names_foreign_persistent_open(file_id) {
            return self.start_unreclaimed(file_id, |context| {
                unreclaimed::close(context, file_id, request)
            });
        }
        let node = Arc::clone(&self.node);
        let session = self.session.as_ref().map(|session| session.id);
        self.start_with_open(close::handle, crate::pipes::close).or_else(|failure| {
            let state = node.cluster.state();
            let open = state.open(OpenId(file_id.persistent));
            let own = open.filter(|open| open.bound_to().map(|(_, bound)| bound) == session);
            let closing = own.map(|open| open.open_ref()).filter(|open| node.gate.is_sealed(*open));
            let Some(open) = closing else { return Err(failure) };
            let future =
                async move { Err(close::fail_after_other_close(&node, open, failure).await) };
            Ok(StartedHandler { file_id: Some(file_id), future: Box::pin(future) })
        })
    }

    /// Starts a QUERY_INFO.
    pub fn start_query_info(self) -> Result<StartedHandler, RequestFailure> {
        let request: QueryInfoRequest = self.decode()?;
        let file_id = self.effective_file_id(request.file_id)?;
        if self.names_foreign_persistent_open(file_id) {
            self.check_credit_charge(request.payload_size())?;
            return self.start_unreclaimed(file_id, |context| {
                unreclaimed::query(context, file_id, request)
            });
        }
        self.start_with_open(query_info::handle, crate::pipes::query_info)
    }

    /// True for the FileId of a persistent open that the session has neither made nor reclaimed.
    fn names_foreign_persistent_open(&self, file_id: FileId) -> bool {
        let Some(session) = &self.session else { return false };
        if let Some(SessionOpen::File(open)) = session.open(file_id.volatile)
            && open.persistent_id() == file_id.persistent
        {
            return false;
        }
        let state = self.node.cluster.state();
        let Some((file, _, open)) = state.open_with_file(OpenId(file_id.persistent)) else {
            return false;
        };
        let is_served_here = open.bound_to().is_some_and(|(_, bound)| bound == session.id)
            && state.takeover_of(file).is_none();
        open.is_persistent() && !is_served_here && matches!(self.tree, Some(TreeConnect::Disk(_)))
    }

    fn start_unreclaimed<Fut>(
        self,
        file_id: FileId,
        handler: impl FnOnce(RequestContext) -> Fut,
    ) -> Result<StartedHandler, RequestFailure>
    where
        Fut: Future<Output = HandlerResult> + Send + 'static,
    {
        let TreeContext::Disk(context) = self.tree_context()? else {
            return Err(NtStatus::FILE_CLOSED.into());
        };
        Ok(StartedHandler { file_id: Some(file_id), future: Box::pin(handler(context)) })
    }

    /// Starts a FLUSH. A Linux client that lost its node repeats the FLUSH with its old FileId,
    /// before the CREATE that reclaims the open. If that is refused, as the specification demands,
    /// programs get EBADF from `fsync`, and databases stop. Nothing is left to flush then: data
    /// written through persistent opens is stable before the response to a WRITE.
    pub fn start_flush(self) -> Result<StartedHandler, RequestFailure> {
        let request: FlushRequest = self.decode()?;
        if self.awaits_reconnect(self.current_file_id(request.file_id)) {
            return Ok(StartedHandler::answered(FlushResponse));
        }
        self.start_with_open(flush::handle, crate::pipes::flush)
    }

    /// True for the FileId of a persistent open that the session's user had through another
    /// session.
    fn awaits_reconnect(&self, file_id: FileId) -> bool {
        let Some(session) = &self.session else { return false };
        let state = self.node.cluster.state();
        let open = state.open(OpenId(file_id.persistent));
        session.open(file_id.volatile).is_none()
            && open.is_some_and(|open| open.is_persistent() && *open.owner == session.sid)
    }

    /// Starts an IOCTL. Some controls name no open, and some need only the connection.
    pub fn start_ioctl<F, Fut, P, PFut>(
        self,
        handler: F,
        pipe_handler: P,
    ) -> Result<StartedHandler, RequestFailure>
    where
        F: FnOnce(RequestContext, Option<Arc<LocalOpen>>, IoctlRequest) -> Fut,
        Fut: Future<Output = HandlerResult> + Send + 'static,
        P: FnOnce(PipeContext, Option<Arc<PipeOpen>>, IoctlRequest) -> PFut,
        PFut: Future<Output = HandlerResult> + Send + 'static,
    {
        let request: IoctlRequest = self.decode()?;
        self.check_credit_charge(request.payload_size())?;
        if needs_no_open(request.ctl_code) && request.file_id != FileId::ANY {
            return Err(NtStatus::INVALID_PARAMETER.into());
        }
        match request.ctl_code {
            CtlCode::VALIDATE_NEGOTIATE_INFO => {
                let context = self.connection_context();
                return Ok(StartedHandler::new(validate_negotiate::handle(context, request)));
            }
            CtlCode::DFS_GET_REFERRALS | CtlCode::DFS_GET_REFERRALS_EX => {
                return self.start_with_session(dfs::referrals::handle);
            }
            CtlCode::QUERY_NETWORK_INTERFACE_INFO => {
                let context = self.connection_context();
                return Ok(StartedHandler::new(network_interfaces::handle(context, request)));
            }
            #[cfg(feature = "smbtorture")]
            CtlCode::SMBTORTURE_FORCE_UNACKED_TIMEOUT => {
                let context = self.connection_context();
                return Ok(StartedHandler::new(force_unacked_timeout::handle(context, request)));
            }
            _ => {}
        }
        if request.file_id == FileId::ANY && self.inherited_file_id.is_none() {
            return Ok(match self.tree_context()? {
                TreeContext::Disk(context) => StartedHandler::new(handler(context, None, request)),
                TreeContext::Ipc(context) => {
                    StartedHandler::new(pipe_handler(context, None, request))
                }
            });
        }
        let file_id = self.effective_file_id(request.file_id)?;
        let future: HandlerFuture = match self.resolve_open(file_id)? {
            OpenTarget::File(context, open) => {
                let on_open = RequestOnOpen::admit::<IoctlRequest>(&context, &open)?;
                Box::pin(on_open.run(Box::pin(handler(context, Some(open), request))))
            }
            OpenTarget::Pipe(context, open) => Box::pin(pipe_handler(context, Some(open), request)),
        };
        Ok(StartedHandler { file_id: Some(file_id), future })
    }

    fn decode<R: Message>(&self) -> Result<R, RequestFailure> {
        R::decode(&self.message).map_err(|error| {
            self.connection.log_misuse(self.header.command, ClientMisuse::Malformed(error));
            NtStatus::INVALID_PARAMETER.into()
        })
    }

    /// 3.3.5.2.5: the CreditCharge has to pay for the larger of both directions.
    fn check_credit_charge(&self, payload: u64) -> Result<(), RequestFailure> {
        let charge = u64::from(self.header.credit_charge.max(1));
        let paid = charge * u64::from(limits::CREDIT_UNIT);
        if payload > paid || payload > u64::from(limits::MAX_IO_SIZE) {
            self.connection.log_misuse(self.header.command, ClientMisuse::InsufficientCreditCharge);
            return Err(NtStatus::INVALID_PARAMETER.into());
        }
        Ok(())
    }

    /// 3.3.5.2.7.2: a related request uses the FileId of the request before it, whatever its own is.
    fn effective_file_id(&self, requested: FileId) -> Result<FileId, RequestFailure> {
        match self.inherited_file_id {
            Some(inherited) => Ok(self.current_file_id(inherited)),
            None if self.info.related && requested == FileId::ANY => {
                Err(NtStatus::INVALID_HANDLE.into())
            }
            None => Ok(self.current_file_id(requested)),
        }
    }

    /// Replaces an earlier FileId of an open that a Mac has reclaimed.
    fn current_file_id(&self, named: FileId) -> FileId {
        let open = earlier_file_id::find_open(self, named);
        open.map_or(named, |open| FileId { volatile: open.volatile, ..named })
    }

    /// Finds the open in the session. Both parts of the FileId and the tree connect have to match.
    fn resolve_open(self, file_id: FileId) -> Result<OpenTarget, RequestFailure> {
        let session = self.session.as_ref().ok_or(NtStatus::USER_SESSION_DELETED)?;
        let open = session.open(file_id.volatile).ok_or(NtStatus::FILE_CLOSED)?;
        match (open, self.tree_context()?) {
            (SessionOpen::File(open), TreeContext::Disk(context))
                if open.persistent_id() == file_id.persistent && open.tree == context.tree.id =>
            {
                // Another request may have got FILE_CLOSED at the gate. The log would still decide a rename or a lock.
                if context.node.gate.is_sealed(open.open_ref) {
                    return Err(NtStatus::FILE_CLOSED.into());
                }
                open.follow_directory_renames(&context.node.cluster.state());
                Ok(OpenTarget::File(context, open))
            }
            (SessionOpen::Pipe(open), TreeContext::Ipc(context))
                if open.persistent.0 == file_id.persistent && open.tree == context.tree =>
            {
                Ok(OpenTarget::Pipe(context, open))
            }
            (
                SessionOpen::File(_) | SessionOpen::Pipe(_),
                TreeContext::Disk(_) | TreeContext::Ipc(_),
            ) => Err(NtStatus::FILE_CLOSED.into()),
        }
    }

    fn tree_context(self) -> Result<TreeContext, RequestFailure> {
        let session = self.session.ok_or(NtStatus::USER_SESSION_DELETED)?;
        let node = self.node;
        let connection = self.connection;
        let info = self.info;
        let pending = self.pending;
        Ok(match self.tree.ok_or(NtStatus::NETWORK_NAME_DELETED)? {
            TreeConnect::Disk(tree) => {
                TreeContext::Disk(RequestContext { node, connection, info, pending, session, tree })
            }
            TreeConnect::Ipc(tree) => {
                TreeContext::Ipc(PipeContext { node, connection, info, pending, session, tree })
            }
        })
    }
}

/// True for the controls without an open that [MS-SMB2] 3.3.5.15 lists.
fn needs_no_open(control: CtlCode) -> bool {
    matches!(
        control,
        CtlCode::DFS_GET_REFERRALS
            | CtlCode::DFS_GET_REFERRALS_EX
            | CtlCode::QUERY_NETWORK_INTERFACE_INFO
            | CtlCode::VALIDATE_NEGOTIATE_INFO
            | CtlCode::PIPE_WAIT
    )
}

/// The context of either kind of tree connect.
enum TreeContext {
    Disk(RequestContext),
    Ipc(PipeContext),
}

/// Resolves a FileId to its open after the handler has consumed the [`AdmittedRequest`].
pub(super) struct OpenResolver(Option<Arc<Session>>);

impl OpenResolver {
    pub(super) fn new(request: &AdmittedRequest) -> OpenResolver {
        OpenResolver(request.session.clone())
    }

    /// The open with this FileId, unless it is a pipe.
    pub(super) fn resolve(&self, file_id: Option<FileId>) -> Option<OpenRef> {
        let file_id = file_id?;
        match self.0.as_ref()?.open(file_id.volatile)? {
            SessionOpen::File(open) => {
                (open.persistent_id() == file_id.persistent).then_some(open.open_ref)
            }
            SessionOpen::Pipe(_) => None,
        }
    }
}
