//! The nodes of a cluster, and how faults reach them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use async_trait::async_trait;
use holdfast_host::data_directory::DataDirectory;
use holdfast_proto::types::NodeId;

use super::fault::Fault;
use super::timeline::TimelineEvent;
use crate::local_cluster::readiness::ShareLogin;

pub type Error = Box<dyn std::error::Error + Send + Sync>;

/// The way in which this process reaches the nodes of a cluster.
#[async_trait]
pub trait NodeControl: Send + Sync {
    /// The nodes that faults can strike, each with the address at which clients connect.
    fn addresses(&self) -> BTreeMap<NodeId, SocketAddr>;

    /// Data directories of the nodes whose admin services this process can ask.
    fn data_directories(&self) -> BTreeMap<NodeId, DataDirectory>;

    /// Lets a node crash, freeze or restart. Returns once that has begun. A frozen node goes on after `duration`, unless the
    /// other nodes have fenced it.
    async fn inject(&self, node: NodeId, fault: Fault, duration: Duration);

    /// Lets frozen nodes go on at once, if that is possible.
    fn thaw(&self);

    /// Waits until every node serves clients, and knows the share and the user.
    ///
    /// # Errors
    /// A fault could not be carried out, so that further rounds would show nothing.
    async fn wait_until_all_serve(&self, login: &ShareLogin) -> Result<(), Error>;

    /// Waits until every node has applied the log up to this index.
    async fn wait_until_applied(&self, index: u64);

    /// What the nodes did since they started to fence others: each event with its time of the wall clock.
    async fn fencings(&self) -> Vec<(Duration, TimelineEvent)>;
}
