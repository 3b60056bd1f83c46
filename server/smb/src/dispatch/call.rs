//! An admitted request on its way to its handler: decodes it, and resolves its FileId to the open.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_cluster::command::OpenRef;
use holdfast_node::Node;
use holdfast_node::connection::Connection;
use holdfast_node::framing::Misuse;
use holdfast_node::limits;
use holdfast_node::request::{
    ConnectionContext, Failure, HandlerResult, Pending, PipeContext, Reply, RequestContext,
    RequestInfo, SessionContext,
};
use holdfast_node::rpc::PipeOpen;
use holdfast_node::session::{Counted, LocalOpen, Session, SessionOpen, TreeConnect};
use holdfast_proto::NtStatus;
use holdfast_proto::fsctl::CtlCode;
use holdfast_proto::header::Header;
use holdfast_proto::msg::flush::{FlushRequest, FlushResponse};
use holdfast_proto::msg::{FileId, IoctlRequest, Message};
use holdfast_proto::types::OpenId;

use super::OnOpen;
#[cfg(feature = "smbtorture")]
use crate::handlers::force_unacked_timeout;
use crate::handlers::{flush, network_interfaces, validate_negotiate};

/// An admitted request, with everything that its opcode needs.
#[derive(Debug)]
pub struct Call {
    pub node: Arc<Node>,
    pub connection: Arc<Connection>,
    pub info: RequestInfo,
    pub pending: Arc<Pending>,
    pub session: Option<Arc<Session>>,
    pub tree: Option<TreeConnect>,
    pub header: Header,
    pub message: Bytes,
    /// The open of the request before, for related requests.
    pub related_file: Option<FileId>,
}

/// The running handler.
pub type Running = Pin<Box<dyn Future<Output = HandlerResult> + Send>>;

/// A handler that was started.
pub struct Started {
    /// The open that the request named. Later related requests use it.
    pub file: Option<FileId>,
    pub running: Running,
}

/// What a handler gets: its context, and an open of a file or a pipe.
enum Target {
    File(RequestContext, Arc<LocalOpen>),
    Pipe(PipeContext, Arc<PipeOpen>),
}

impl Started {
    fn new(running: impl Future<Output = HandlerResult> + Send + 'static) -> Started {
        Started { file: None, running: Box::pin(running) }
    }
}

impl Call {
    /// Starts the handler of an opcode that needs only the connection.
    pub fn on_connection<R, F, Fut>(self, handler: F) -> Result<Started, Failure>
    where
        R: Message,
        F: FnOnce(ConnectionContext, R) -> Fut,
        Fut: Future<Output = HandlerResult> + Send + 'static,
    {
        let request = self.decode()?;
        Ok(Started::new(handler(self.connection_context(), request)))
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
    pub fn on_session<R, F, Fut>(self, handler: F) -> Result<Started, Failure>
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
        Ok(Started::new(handler(context, request)))
    }

    /// Starts the handler of an opcode that needs a tree connect, of either kind.
    pub fn on_tree<R, F, Fut, P, PFut>(self, handler: F, pipe: P) -> Result<Started, Failure>
    where
        R: Message,
        F: FnOnce(RequestContext, R) -> Fut,
        Fut: Future<Output = HandlerResult> + Send + 'static,
        P: FnOnce(PipeContext, R) -> PFut,
        PFut: Future<Output = HandlerResult> + Send + 'static,
    {
        let request = self.decode()?;
        Ok(match self.tree_context()? {
            Either::Disk(context) => Started::new(handler(context, request)),
            Either::Ipc(context) => Started::new(pipe(context, request)),
        })
    }

    /// Starts the handler of an opcode with a FileId.
    pub fn on_open<R, F, Fut, P, PFut>(self, handler: F, pipe: P) -> Result<Started, Failure>
    where
        R: OnOpen,
        F: FnOnce(RequestContext, Arc<LocalOpen>, R) -> Fut,
        Fut: Future<Output = HandlerResult> + Send + 'static,
        P: FnOnce(PipeContext, Arc<PipeOpen>, R) -> PFut,
        PFut: Future<Output = HandlerResult> + Send + 'static,
    {
        let request: R = self.decode()?;
        self.check_payload(request.payload())?;
        let file = self.file_id(request.file_id())?;
        let info = self.info;
        let running: Running = match self.target(file)? {
            Target::File(context, open) => {
                let counted = count_in(&open, info, R::CHANGES)?;
                let running = Box::pin(handler(context, open.clone(), request));
                Box::pin(count_out(open, counted, running))
            }
            Target::Pipe(context, open) => Box::pin(pipe(context, open, request)),
        };
        Ok(Started { file: Some(file), running })
    }

    /// Starts a FLUSH. A Linux client that lost its node repeats the FLUSH with its old FileId,
    /// before the CREATE that reclaims the open. If that is refused, as the specification says,
    /// programs get EBADF from `fsync`, and databases stop. Nothing is left to flush then: data
    /// written through persistent opens is stable before a WRITE is answered.
    pub fn on_flush(self) -> Result<Started, Failure> {
        let request: FlushRequest = self.decode()?;
        if self.is_reclaimed_later(request.file_id) {
            return Ok(Started::new(std::future::ready(Ok(Reply::success(FlushResponse)))));
        }
        self.on_open(flush::handle, crate::pipes::flush)
    }

    /// True for the FileId of a persistent open that the session's user had through another
    /// session.
    fn is_reclaimed_later(&self, file: FileId) -> bool {
        let Some(session) = &self.session else { return false };
        let state = self.node.cluster.state();
        let open = state.open(OpenId(file.persistent));
        session.open(file.volatile).is_none()
            && open.is_some_and(|open| open.is_persistent() && open.owner == session.sid)
    }

    /// Starts an IOCTL. Some controls name no open, and some need only the connection.
    pub fn on_ioctl<F, Fut, P, PFut>(self, handler: F, pipe: P) -> Result<Started, Failure>
    where
        F: FnOnce(RequestContext, Option<Arc<LocalOpen>>, IoctlRequest) -> Fut,
        Fut: Future<Output = HandlerResult> + Send + 'static,
        P: FnOnce(PipeContext, Option<Arc<PipeOpen>>, IoctlRequest) -> PFut,
        PFut: Future<Output = HandlerResult> + Send + 'static,
    {
        let request: IoctlRequest = self.decode()?;
        self.check_payload(request.payload())?;
        if is_about_no_open(request.ctl_code) && request.file_id != FileId::ANY {
            return Err(NtStatus::INVALID_PARAMETER.into());
        }
        match request.ctl_code {
            CtlCode::VALIDATE_NEGOTIATE_INFO => {
                let context = self.connection_context();
                return Ok(Started::new(validate_negotiate::handle(context, request)));
            }
            CtlCode::QUERY_NETWORK_INTERFACE_INFO => {
                let context = self.connection_context();
                return Ok(Started::new(network_interfaces::handle(context, request)));
            }
            #[cfg(feature = "smbtorture")]
            CtlCode::SMBTORTURE_FORCE_UNACKED_TIMEOUT => {
                let context = self.connection_context();
                return Ok(Started::new(force_unacked_timeout::handle(context, request)));
            }
            _ => {}
        }
        if request.file_id == FileId::ANY && self.related_file.is_none() {
            return Ok(match self.tree_context()? {
                Either::Disk(context) => Started::new(handler(context, None, request)),
                Either::Ipc(context) => Started::new(pipe(context, None, request)),
            });
        }
        let file = self.file_id(request.file_id)?;
        let info = self.info;
        let running: Running = match self.target(file)? {
            Target::File(context, open) => {
                let counted = count_in(&open, info, IoctlRequest::CHANGES)?;
                let running = Box::pin(handler(context, Some(open.clone()), request));
                Box::pin(count_out(open, counted, running))
            }
            Target::Pipe(context, open) => Box::pin(pipe(context, Some(open), request)),
        };
        Ok(Started { file: Some(file), running })
    }

    fn decode<R: Message>(&self) -> Result<R, Failure> {
        R::decode(&self.message).map_err(|error| {
            self.connection.note_misuse(self.header.command, Misuse::Malformed(error));
            NtStatus::INVALID_PARAMETER.into()
        })
    }

    /// 3.3.5.2.5: the CreditCharge has to pay for the larger of both directions.
    fn check_payload(&self, payload: u64) -> Result<(), Failure> {
        let charge = u64::from(self.header.credit_charge.max(1));
        let paid = charge * u64::from(limits::CREDIT_UNIT);
        if payload > paid || payload > u64::from(limits::MAX_IO_SIZE) {
            self.connection.note_misuse(self.header.command, Misuse::Underpaid);
            return Err(NtStatus::INVALID_PARAMETER.into());
        }
        Ok(())
    }

    /// 3.3.5.2.7.2: a related request may use the FileId of the request before it.
    fn file_id(&self, named: FileId) -> Result<FileId, Failure> {
        if self.info.related && named == FileId::ANY {
            return self.related_file.ok_or_else(|| NtStatus::INVALID_HANDLE.into());
        }
        Ok(named)
    }

    fn target(self, file: FileId) -> Result<Target, Failure> {
        let session = self.session.as_ref().ok_or(NtStatus::USER_SESSION_DELETED)?;
        let open = session.open(file.volatile).ok_or(NtStatus::FILE_CLOSED)?;
        match (open, self.tree_context()?) {
            (SessionOpen::File(open), Either::Disk(context))
                if open.open.open.0 == file.persistent && open.tree == context.tree.id =>
            {
                open.follow_directory_renames(&context.node.cluster.state());
                Ok(Target::File(context, open))
            }
            (SessionOpen::Pipe(open), Either::Ipc(context))
                if open.persistent.0 == file.persistent && open.tree == context.tree =>
            {
                Ok(Target::Pipe(context, open))
            }
            (SessionOpen::File(_) | SessionOpen::Pipe(_), Either::Disk(_) | Either::Ipc(_)) => {
                Err(NtStatus::FILE_CLOSED.into())
            }
        }
    }

    fn tree_context(self) -> Result<Either, Failure> {
        let session = self.session.ok_or(NtStatus::USER_SESSION_DELETED)?;
        let node = self.node;
        let connection = self.connection;
        let info = self.info;
        let pending = self.pending;
        Ok(match self.tree.ok_or(NtStatus::NETWORK_NAME_DELETED)? {
            TreeConnect::Disk(tree) => {
                Either::Disk(RequestContext { node, connection, info, pending, session, tree })
            }
            TreeConnect::Ipc(tree) => {
                Either::Ipc(PipeContext { node, connection, info, pending, session, tree })
            }
        })
    }
}

/// True for the controls without an open that [MS-SMB2] 3.3.5.15 lists.
fn is_about_no_open(control: CtlCode) -> bool {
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
enum Either {
    Disk(RequestContext),
    Ipc(PipeContext),
}

fn count_in(
    open: &LocalOpen,
    info: RequestInfo,
    changes: bool,
) -> Result<Option<Counted>, Failure> {
    open.note_use();
    let entered = open.gauges.lock().enter(info.channel_sequence, info.replay, changes);
    entered.map_err(|_| NtStatus::FILE_NOT_AVAILABLE.into())
}

/// Runs the handler, and then subtracts its request from the open's count of outstanding ones.
async fn count_out(
    open: Arc<LocalOpen>,
    counted: Option<Counted>,
    running: Running,
) -> HandlerResult {
    let result = running.await;
    if let Some(counted) = counted {
        open.gauges.lock().leave(counted);
    }
    result
}

/// Finds the open that a response is about, after the call was handed to its handler.
pub(super) struct Naming(Option<Arc<Session>>);

impl Naming {
    pub(super) fn new(call: &Call) -> Naming {
        Naming(call.session.clone())
    }

    /// The open with this FileId, unless it is a pipe.
    pub(super) fn about(&self, file: Option<FileId>) -> Option<OpenRef> {
        match self.0.as_ref()?.open(file?.volatile)? {
            SessionOpen::File(open) => Some(open.open),
            SessionOpen::Pipe(_) => None,
        }
    }
}
