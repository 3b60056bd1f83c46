//! How the admin service sees its own node and that node's volumes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use holdfast_cluster::handle::Cluster;
use holdfast_cluster::members::MemberInfo;
use holdfast_cluster::peer::PeerReply;
use holdfast_doctor::network::PathLimits;
use holdfast_host::certificates::CertificateExpiry;
use holdfast_node::Node;
use holdfast_proto::types::{NodeId, VolumeId};

use crate::maintenance::LatestMaintenanceReport;
use crate::monitoring::LogMetrics;
use crate::share_storage::watch::LimitWatch;
use crate::{JobTable, MemberContacts, drill};

/// What the service needs of a node that has joined its cluster.
pub struct JoinedNode {
    pub cluster: Arc<dyn Cluster>,
    pub view: Arc<dyn NodeView>,
    /// The local node, which runs examinations with its peers.
    pub node: Arc<Node>,
    /// Limits for the connections between nodes.
    pub path_limits: PathLimits,
    pub log_metrics: LogMetrics,
    pub contacts: MemberContacts,
    pub canary: Arc<drill::FenceCanary>,
    pub http_troubles: crate::HttpTroubles,
    pub maintenance: LatestMaintenanceReport,
    pub jobs: JobTable,
    pub limits: LimitWatch,
    /// Where this host has each volume.
    pub volume_paths: BTreeMap<VolumeId, PathBuf>,
    /// The volumes whose configuration names snapshots, which another program may take.
    pub volumes_with_named_snapshots: BTreeSet<VolumeId>,
}

/// What the service reports about its own node besides the cluster's state.
#[async_trait]
pub trait NodeView: Send + Sync {
    /// The current leader, as seen by this node.
    async fn leader(&self) -> Option<NodeId>;
    /// The highest Raft term that this node has saved.
    fn raft_term(&self) -> u64;
    /// Current trouble with the node's log, if there is any.
    fn log_trouble(&self) -> Option<String>;
    /// Current reason why clients cannot connect, if there is any.
    fn listen_trouble(&self) -> Option<String>;
    /// True if the node votes and keeps the log, but serves no clients.
    fn is_arbiter(&self) -> bool;
    /// True while the node accepts connections of clients.
    fn is_serving(&self) -> bool;
    /// True while an administrator has withdrawn the node from service.
    fn is_withdrawn(&self) -> bool;
    /// The nodes that this one has refused because their data directories are new or outdated.
    fn refused_nodes(&self) -> Vec<NodeId>;
    /// Without a quorum: the unreachable members, each with the reason. Otherwise empty.
    async fn unreachable_members(&self) -> Vec<(MemberInfo, String)>;
    /// Sends a request of an examination to any other member, also to an arbiter. Returns the reply and the newest version
    /// of the state machine that the member supports, or why no reply came.
    async fn examine_member(
        &self,
        member: NodeId,
        request: Vec<u8>,
        limit: Duration,
    ) -> Result<(PeerReply, Option<u32>), String>;
    /// The IP address and port at which this node is connected to another one now.
    fn connected_address(&self, node: NodeId) -> Option<SocketAddr>;
    /// When the node's certificates expire; none if it has none.
    fn certificate_validity(&self) -> Option<CertificateExpiry>;
}

/// The volumes in the node's configuration.
#[async_trait]
pub trait VolumesView: Send + Sync {
    /// True once all volumes were found.
    fn are_all_found(&self) -> bool;
    /// Why each missing volume could not be opened.
    fn troubles(&self) -> Vec<(VolumeId, String)>;
    /// Where this node has each volume.
    fn paths(&self) -> BTreeMap<VolumeId, PathBuf>;
    /// Writes a new volume id file, which assigns the volume to this cluster.
    /// `has_other_storage` allows that for a copy of the volume, whose id file is right.
    async fn adopt(&self, volume: VolumeId, has_other_storage: bool) -> Result<(), AdoptError>;
}

/// Why a volume was not adopted.
#[derive(Debug, thiserror::Error)]
pub enum AdoptError {
    #[error("the configuration of this node has no volume {}", .0.0)]
    NotConfigured(VolumeId),
    #[error("volume {} at {} is this cluster's volume", volume.0, path.display())]
    AlreadyOwned { volume: VolumeId, path: PathBuf },
    /// The volume id file could not be written.
    #[error("{}: {reason}", path.display())]
    WriteFailed { path: PathBuf, reason: String },
}
