//! Requests between nodes outside the log. They are not stored: a node that gets no reply sends the request again, or
//! waits until the peer is fenced.

use std::fmt;

use async_trait::async_trait;
use bytes::Bytes;
use holdfast_proto::types::{ClientGuid, FileKey, NodeId, SessionId};

use crate::command::{LeaseName, NodeIncarnation, OpenRef};

/// A request to one incarnation of a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PeerRequest {
    /// The grant barrier: apply the log up to `index`, then drain the I/O on `file` that began before that.
    Barrier { file: FileKey, index: u64 },
    /// Release an open that its client reclaims through another node. The owner replies [`PeerReply::ConnectionAlive`].
    /// Or it seals and drains the open, submits the release and replies [`PeerReply::Done`].
    Release { open: OpenRef, session: SessionId },
    /// Close an open whose application goes on at another client ([`crate::outcome::Outcome::AppInstanceConflict`]).
    /// The owner seals, drains and closes it, even if its client is connected.
    CloseOpen { open: OpenRef, session: SessionId },
    /// End a session whose user has logged on elsewhere and named it as PreviousSessionId. The owner seals and drains
    /// its opens, ends it in the log and closes it.
    EndSession { session: SessionId },
    /// Wait for a break notification. The reply comes once the client of this lease was sent the notification of this
    /// epoch, or has no connection to this node any more.
    AwaitBreakSent { client_guid: ClientGuid, key: LeaseName, epoch: u16, index: u64 },
    /// Serve no client until [`PeerRequest::ResumeServing`] or the next incarnation, as an administrator asks. The
    /// reply is [`PeerReply::Done`] once every session has ended and the storage is not used any more. The request is
    /// repeated until then.
    Withdraw,
    /// Serve clients again after [`PeerRequest::Withdraw`].
    ResumeServing,
    /// Leave the cluster, as an administrator asks. The node must be drained. It records its removal in the log, and
    /// its process ends. The reply is [`PeerReply::NotNow`] if it serves clients.
    Retire,
    /// Return the delegation of a directory that the peer holds ([`crate::state::Delegation`]).
    RecallDelegation { dir: FileKey },
    /// Agree that the sender decides about `file` without the log, under its shared delegation of `dir` that was granted at
    /// `delegation_index`. The reply is [`PeerReply::ClaimGranted`] or [`PeerReply::FileInUse`].
    ClaimFile { file: FileKey, dir: FileKey, delegation_index: u64 },
    /// Give up the claim of a file, and record its opens in the log.
    RecallClaim { file: FileKey },
    /// Begin to return the delegations of `top` and of all directories beneath it, and request none there for a while.
    RecallSubtree { top: FileKey },
    /// Carry out a part of an examination of the cluster: clocks, the path between nodes, the storage. Only the server
    /// knows the contents, which have at most [`EXAMINE_BYTES_MAX`] bytes.
    Examine(Bytes),
    /// Take a step of a handover of client connections. It is sent once, and through no other node.
    Handover(SecretBytes),
}

/// A message that contains keys.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretBytes(pub Bytes);

impl fmt::Debug for SecretBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

/// The most bytes in one request or reply of an examination.
pub const EXAMINE_BYTES_MAX: usize = 64 << 10;

/// The reply to a [`PeerRequest`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PeerReply {
    /// The peer has carried the request out.
    Done,
    /// The open's client is still connected to the peer. The status that the specification demands in this case
    /// applies.
    ConnectionAlive,
    /// The request is for another incarnation, or the peer cannot carry it out now.
    NotNow,
    /// The reply to [`PeerRequest::Examine`] and to [`PeerRequest::Handover`].
    Examined(Bytes),
    /// The peer agrees to a claim. Its own commands about the file are in the log up to `applied_index`.
    ClaimGranted { applied_index: u64 },
    /// The peer refuses a claim, because it uses the file.
    FileInUse,
}

/// No reply came: the peer is dead, cut off or slow. It may have carried the request out.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("node {0} did not answer")]
pub struct NoPeerReply(pub NodeId);

/// Answers requests of other nodes: the server's side.
#[async_trait]
pub trait PeerHandler: Send + Sync {
    /// Carries a request out. Must not wait for replies of the requesting node. The future is dropped when the
    /// requester stops waiting. Work that must go on runs in a task of its own, which a repeated request joins.
    async fn handle(&self, from: NodeIncarnation, request: PeerRequest) -> PeerReply;
}
