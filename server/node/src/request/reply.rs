//! What handlers return: a reply, or the reason why there is none.

use bytes::Bytes;
use holdfast_cluster::command::OpenRef;
use holdfast_cluster::outcome::CommandRefusal;
use holdfast_proto::NtStatus;
use holdfast_proto::msg::{FileId, Response};
use holdfast_proto::types::SessionId;
use holdfast_vfs::VfsError;

use crate::gate::GateError;
use crate::ports::SubmitError;
use crate::request::nt_status;

/// Id that a response gives out. The response's header contains it, and later related requests of a
/// compound refer to it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum AssignedId {
    #[default]
    None,
    /// SESSION_SETUP: the session, even while it is being set up.
    Session(SessionId),
    /// TREE_CONNECT: the tree connect.
    Tree(u32),
    /// CREATE: the open.
    Open(FileId),
}

/// A reply with a response of the request's opcode.
#[derive(Clone, Debug)]
pub struct HandlerResponse {
    /// SUCCESS, or a status that comes with a full response, such as BUFFER_OVERFLOW or
    /// MORE_PROCESSING_REQUIRED.
    pub status: NtStatus,
    pub response: Response,
    pub assigned_id: AssignedId,
    /// The open that the response is about. The response is not sent if this node has lost the open
    /// by then. The dispatcher sets this for requests on an open; CREATE sets it itself.
    pub about_open: Option<OpenRef>,
}

impl HandlerResponse {
    /// SUCCESS with this response.
    pub fn success(response: impl Into<Response>) -> HandlerResponse {
        HandlerResponse {
            status: NtStatus::SUCCESS,
            response: response.into(),
            assigned_id: AssignedId::None,
            about_open: None,
        }
    }

    /// Replaces the status.
    pub fn with_status(self, status: NtStatus) -> HandlerResponse {
        HandlerResponse { status, ..self }
    }

    /// Sets the id that the response gives out.
    pub fn with_assigned_id(self, assigned_id: AssignedId) -> HandlerResponse {
        HandlerResponse { assigned_id, ..self }
    }

    /// Sets the open that the response is about.
    pub fn about_open(self, open: OpenRef) -> HandlerResponse {
        HandlerResponse { about_open: Some(open), ..self }
    }
}

/// Why a request gets no response of its opcode.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RequestFailure {
    /// An error response ([MS-SMB2] 2.2.2) with this status and, if there is any, ErrorData, which
    /// may be empty.
    Status { status: NtStatus, data: Option<Bytes> },
    /// The cluster has no leader, or has not replied: the connection is closed, so that the client
    /// tries elsewhere.
    NotReady,
    /// The storage refuses this incarnation: a fencer has acted, even if the log does not record
    /// that yet.
    Fenced,
    /// The connection is closed without a response.
    Disconnect(&'static str),
}

/// What every handler returns.
pub type HandlerResult = Result<HandlerResponse, RequestFailure>;

impl RequestFailure {
    /// An error response with ErrorData, for example BUFFER_TOO_SMALL.
    pub fn with_data(status: NtStatus, data: impl Into<Bytes>) -> RequestFailure {
        RequestFailure::Status { status, data: Some(data.into()) }
    }

    /// INFO_LENGTH_MISMATCH of QUERY_INFO, with ErrorData that is present and empty ([MS-SMB2]
    /// 3.3.5.20.1, 3.3.5.20.2).
    pub fn info_length_mismatch() -> RequestFailure {
        RequestFailure::with_data(NtStatus::INFO_LENGTH_MISMATCH, Bytes::new())
    }
}

impl From<NtStatus> for RequestFailure {
    fn from(status: NtStatus) -> RequestFailure {
        RequestFailure::Status { status, data: None }
    }
}

impl From<CommandRefusal> for RequestFailure {
    fn from(refusal: CommandRefusal) -> RequestFailure {
        match refusal {
            CommandRefusal::NodeGone => RequestFailure::NotReady,
            other => nt_status::from_refusal(other).into(),
        }
    }
}

impl From<&VfsError> for RequestFailure {
    fn from(error: &VfsError) -> RequestFailure {
        match error {
            VfsError::Unavailable => RequestFailure::NotReady,
            VfsError::Fenced => RequestFailure::Fenced,
            other => nt_status::from_vfs_error(other).into(),
        }
    }
}

impl From<VfsError> for RequestFailure {
    fn from(error: VfsError) -> RequestFailure {
        RequestFailure::from(&error)
    }
}

impl From<SubmitError> for RequestFailure {
    fn from(error: SubmitError) -> RequestFailure {
        match error {
            SubmitError::Unknown => RequestFailure::NotReady,
            SubmitError::Ended => {
                RequestFailure::Disconnect("this node is stopping, or was fenced")
            }
        }
    }
}

impl From<GateError> for RequestFailure {
    fn from(error: GateError) -> RequestFailure {
        match error {
            GateError::Locked => NtStatus::FILE_LOCK_CONFLICT.into(),
            GateError::Closed => NtStatus::FILE_CLOSED.into(),
            // The open was taken over during the request. The node that owns it now responds.
            GateError::Lost => RequestFailure::Disconnect("another node serves the open now"),
            GateError::Ended => RequestFailure::Disconnect("this node is stopping, or was fenced"),
            // Operations that enter through `begin_io` break the leases and try again. Here nothing
            // has broken them.
            GateError::MustBreak => NtStatus::FILE_NOT_AVAILABLE.into(),
        }
    }
}
