//! What each handler gets, by the needs of its opcode. Ids of the request are resolved before: a
//! handler never looks one up.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_cluster::state::ClusterState;
use holdfast_proto::types::SessionId;

use crate::Node;
use crate::connection::{Connection, PendingRequest};
use crate::gate::GateError;
use crate::request::RequestFailure;
use crate::session::{DiskTree, Session};
use crate::volume::Namespace;

/// Fields of the request's header, and how it was protected.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RequestInfo {
    pub message_id: u64,
    /// Status.ChannelSequence of the request.
    pub channel_sequence: u16,
    /// SMB2_FLAGS_REPLAY_OPERATION.
    pub replay: bool,
    /// SMB2_FLAGS_DFS_OPERATIONS.
    pub dfs_operation: bool,
    /// SMB2_FLAGS_RELATED_OPERATIONS.
    pub related: bool,
    /// Another request of the same compound follows.
    pub has_next_in_compound: bool,
    /// What the related requests that follow do with the open of this one.
    pub open_use: CompoundOpenUse,
    /// The request came encrypted.
    pub encrypted: bool,
    /// The request was signed, and the signature is right.
    pub signed: bool,
}

/// What a compound does with the open that its CREATE makes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum CompoundOpenUse {
    /// More than queries, or the open outlives the compound.
    #[default]
    Other,
    /// Queries it and closes it.
    Queried,
    /// Closes it, after no other queries than those that need only the file's directory entry.
    EntryQueried,
    /// Begins with a WRITE of no data behind the beginning of the file.
    EmptyWrite,
}

/// Context of opcodes that need no session.
#[derive(Clone, Debug)]
pub struct ConnectionContext {
    pub node: Arc<Node>,
    pub connection: Arc<Connection>,
    pub info: RequestInfo,
    /// SessionId of the header.
    pub session_id: SessionId,
    /// The session with this id, if the connection serves it.
    pub session: Option<Arc<Session>>,
    /// The whole request, for the preauthentication hashes.
    pub message: Bytes,
}

/// Context of opcodes that need a session.
#[derive(Clone, Debug)]
pub struct SessionContext {
    pub node: Arc<Node>,
    pub connection: Arc<Connection>,
    pub info: RequestInfo,
    pub pending: Arc<PendingRequest>,
    pub session: Arc<Session>,
}

/// Context of opcodes on a tree connect to IPC$. Opcodes with a FileId also get the pipe.
#[derive(Clone, Debug)]
pub struct PipeContext {
    pub node: Arc<Node>,
    pub connection: Arc<Connection>,
    pub info: RequestInfo,
    pub pending: Arc<PendingRequest>,
    pub session: Arc<Session>,
    /// TreeId.
    pub tree: u32,
}

/// Context of opcodes on a tree connect to a share of files. Opcodes with a FileId also get the
/// open that it denotes.
#[derive(Clone, Debug)]
pub struct RequestContext {
    pub node: Arc<Node>,
    pub connection: Arc<Connection>,
    pub info: RequestInfo,
    pub pending: Arc<PendingRequest>,
    pub session: Arc<Session>,
    pub tree: Arc<DiskTree>,
}

impl RequestContext {
    /// Announces that the request is about to wait for other clients. Its interim response is then
    /// sent at once, and not only after [`crate::limits::INTERIM_AFTER`].
    pub fn announce_wait(&self) {
        self.pending.announce_wait();
    }

    /// The share's volume, for calls that concern no open.
    pub async fn namespace(&self) -> Result<Namespace<'_>, GateError> {
        self.tree.volume.enter(&self.node.gate).await
    }

    /// Waits until `condition` holds for the local replica. There is no deadline, because storage may be slow. Fails when no
    /// client can get the response any more.
    pub async fn wait_for_state(
        &self,
        condition: impl Fn(&ClusterState) -> bool,
    ) -> Result<(), RequestFailure> {
        tokio::select! {
            biased;
            () = self.node.cluster.wait_for_state(condition) => Ok(()),
            () = self.connection.wait_closed() => Err(RequestFailure::Disconnect("the client has left")),
        }
    }

    /// Waits until the client cancels the request or its connection closes. The handler decides
    /// what follows: its future is never dropped before it ends.
    pub async fn cancelled(&self) {
        self.pending.cancelled().await;
    }
}
