//! Why a node does not start.

use std::net::SocketAddr;

use holdfast_proto::types::{Guid, NodeId};

use super::data_directory::DirectoryRecordError;
use crate::outcome::CommandRefusal;
use crate::raft::network::PeerAddressError;
use crate::raft::peers::identities::PeerIdentityError;
use crate::wal::WalError;

/// Why a node does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    DataDirectory(#[from] DirectoryRecordError),
    #[error("the data directory belongs to node {stored}, not to node {configured}")]
    OtherNode { stored: NodeId, configured: NodeId },
    #[error(
        "the data directory belongs to cluster {0}, but its log is gone. The node has lost its \
         votes and must not take part again: replace it (`holdfast node replace`)"
    )]
    LogMissing(Guid),
    #[error(
        "the data directory is damaged: the {} log entries between its snapshot and its log are \
         lost. Check the disk, and replace this node (`holdfast node replace`)", purged.saturating_sub(*covered)
    )]
    SnapshotMissing { purged: u64, covered: u64 },
    #[error(transparent)]
    Address(#[from] PeerAddressError),
    #[error("node {0} is not among the members that its data directory names")]
    NotAMember(NodeId),
    #[error(
        "the other nodes connect to node {node} at {logged}, but its configuration file says \
         {configured}: restore cluster.listen. To give a node another address, replace it by one \
         with another id (`holdfast node replace`). If it is the only node, run `holdfast cluster recover`"
    )]
    OtherAddress { node: NodeId, logged: String, configured: String },
    #[error("the timers cannot be used: {0}")]
    Timers(#[from] openraft::ConfigError),
    #[error("the snapshot cannot be read: {0}")]
    Storage(#[from] std::io::Error),
    #[error("the log cannot be opened: {0}")]
    Log(#[from] WalError),
    #[error(
        "cannot listen for the other nodes on {0}: {1}. If that address is in use, this node runs \
         already, or a copy of it runs: never copy a data directory"
    )]
    Serve(SocketAddr, String),
    #[error("the replication of the cluster's state has stopped: {0}")]
    Raft(String),
    #[error("the cluster refuses this node: {0}")]
    Rejected(String),
    #[error(
        "node {0} has returned with a release before 0.5.0 while the cluster was being updated. Update it, and start \
         this node again"
    )]
    OlderMember(u64),
    #[error("the cluster refuses the join: {0:?}")]
    JoinRefused(CommandRefusal),
    #[error("the node was shut down before it had joined the cluster")]
    Closed,
}

impl From<PeerIdentityError> for StartError {
    fn from(error: PeerIdentityError) -> StartError {
        StartError::Rejected(error.to_string())
    }
}
