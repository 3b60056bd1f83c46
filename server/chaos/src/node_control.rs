//! The interface through which faults reach the nodes of a cluster.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use async_trait::async_trait;
use holdfast_host::data_directory::DataDirectory;
use holdfast_proto::types::NodeId;

use super::fault::Fault;
use super::timeline::TimelineEvent;
use crate::local_cluster::readiness::ShareLogin;

/// Controls the nodes of a cluster: child processes, or remote nodes.
#[async_trait]
pub trait NodeControl: Send + Sync {
    /// The nodes that can be fault targets, each with its SMB address.
    fn addresses(&self) -> BTreeMap<NodeId, SocketAddr>;

    /// Data directories of the nodes whose admin sockets this process can use.
    fn data_directories(&self) -> BTreeMap<NodeId, DataDirectory>;

    /// Crashes, freezes or restarts a node, and returns once that has taken effect. A frozen node
    /// resumes after `duration`, unless the other nodes have fenced it.
    async fn inject(&self, node: NodeId, fault: Fault, duration: Duration);

    /// Resumes frozen nodes at once, if that is possible.
    fn thaw(&self);

    /// Waits until every node serves clients, and has applied the share and the user.
    ///
    /// # Errors
    /// A fault could not be injected, so further rounds would be meaningless.
    async fn wait_until_all_serve(&self, login: &ShareLogin) -> anyhow::Result<()>;

    /// Waits until every node has applied the log up to this index.
    async fn wait_until_applied(&self, index: u64);

    /// The fence events that the nodes have recorded since they started, each with its wall-clock
    /// time.
    async fn fencings(&self) -> Vec<(Duration, TimelineEvent)>;
}
