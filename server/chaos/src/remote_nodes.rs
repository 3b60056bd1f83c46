//! Nodes that another program has started. Faults are injected by admin requests, which each node
//! accepts only if its configuration allows faults. A node on this host forwards the requests to
//! the others.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use async_trait::async_trait;
use holdfast_admin::pb::fault_target::Answer;
use holdfast_admin::{AdminClient, AdminError, pb};
use holdfast_host::data_directory::DataDirectory;
use holdfast_proto::types::NodeId;
use parking_lot::Mutex;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::fault::Fault;
use super::timeline::{RoundTimeline, TimelineEvent};
use crate::local_cluster::readiness::{self, ShareLogin};
use crate::node_control::NodeControl;

/// Timeout for a fault to take effect, and for a node to exit.
const FAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for a node to accept a connection. A frozen one never does.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// Timeout for the first connection to a node.
const FIRST_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time from a node's reply until it is frozen.
const FREEZE_DELAY: Duration = Duration::from_millis(200);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The nodes of a running cluster that serve clients.
pub struct RemoteNodes {
    /// Data directory of the node that forwards requests.
    data_directory: DataDirectory,
    addresses: BTreeMap<NodeId, SocketAddr>,
    timeline: Arc<RoundTimeline>,
    /// Why a fault could not be injected.
    injection_error: Mutex<Option<String>>,
}

impl RemoteNodes {
    pub fn new(
        data_directory: DataDirectory,
        addresses: BTreeMap<NodeId, SocketAddr>,
        timeline: Arc<RoundTimeline>,
    ) -> RemoteNodes {
        RemoteNodes { data_directory, addresses, timeline, injection_error: Mutex::default() }
    }

    async fn try_inject(
        &self,
        node: NodeId,
        fault: Fault,
        duration: Duration,
    ) -> anyhow::Result<()> {
        let kind = match fault {
            Fault::Crash => pb::NodeFault::Crash,
            Fault::Freeze => pb::NodeFault::Freeze,
            _ => pb::NodeFault::Restart,
        };
        let address = self.addresses.get(&node).context("no such node serves clients")?;
        // The kernel closes this connection when the process ends.
        let connection = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
        let directories = self.data_directories();
        let admin =
            timeout(FAULT_TIMEOUT, readiness::connect_to_node_with_leader(&directories)).await;
        let mut admin =
            admin.map_err(|_| anyhow!("the node that forwards requests does not answer"))?;
        let lasts_millis = duration.as_millis().try_into().unwrap_or(u64::MAX);
        let request = pb::BeginFaultRequest { node: node.0, fault: kind.into(), lasts_millis };
        match admin.inject_fault(request).await {
            // The node may exit before it has sent its reply.
            Ok(()) | Err(AdminError::OutcomeUnknown(_)) => {}
            Err(error) => return Err(error.into()),
        }
        if fault == Fault::Freeze {
            sleep(FREEZE_DELAY).await;
        } else if let Ok(Ok(mut connection)) = connection {
            // Returns when the connection is closed.
            let _ = timeout(FAULT_TIMEOUT, connection.read(&mut [0])).await;
            self.timeline.record(TimelineEvent::NodeEnded { node });
        }
        Ok(())
    }

    async fn targets(&self) -> Result<Vec<pb::FaultTarget>, AdminError> {
        Ok(AdminClient::connect(&self.data_directory).await?.fault_targets().await?.nodes)
    }

    /// Refuses nodes to which this host cannot connect as a client does: `only` that one, or any.
    pub async fn ensure_reachable(&self, only: Option<NodeId>) -> anyhow::Result<()> {
        for (node, address) in
            self.addresses.iter().filter(|(node, _)| only.is_none_or(|only| only == **node))
        {
            let reason = match timeout(FIRST_CONNECT_TIMEOUT, TcpStream::connect(address)).await {
                Ok(Ok(_)) => continue,
                Ok(Err(error)) => error.to_string(),
                Err(_) => "no answer".to_owned(),
            };
            bail!(
                "this host cannot connect to node {} at {address}: {reason}. Run the command on a host that can",
                node.0
            );
        }
        Ok(())
    }

    /// True if every node replies and accepts client connections.
    async fn are_all_serving(&self) -> bool {
        // The forwarding node may itself be the fault's target.
        let Ok(targets) = self.targets().await else { return false };
        let is_responsive = |node: &NodeId| {
            targets.iter().any(|target| target.node == node.0 && target.answer() != Answer::Silent)
        };
        if !self.addresses.keys().all(is_responsive) {
            return false;
        }
        for address in self.addresses.values() {
            if !matches!(timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await, Ok(Ok(_))) {
                return false;
            }
        }
        true
    }
}

#[async_trait]
impl NodeControl for RemoteNodes {
    fn addresses(&self) -> BTreeMap<NodeId, SocketAddr> {
        self.addresses.clone()
    }

    fn data_directories(&self) -> BTreeMap<NodeId, DataDirectory> {
        // The node id is unused when there is only one admin socket.
        BTreeMap::from([(NodeId(0), self.data_directory.clone())])
    }

    async fn inject(&self, node: NodeId, fault: Fault, duration: Duration) {
        if let Err(reason) = self.try_inject(node, fault, duration).await {
            *self.injection_error.lock() = Some(format!("{fault} of node {}: {reason}", node.0));
        }
    }

    /// Does nothing: frozen nodes resume by themselves when the fault's duration is over.
    fn thaw(&self) {}

    async fn wait_until_all_serve(&self, _login: &ShareLogin) -> anyhow::Result<()> {
        loop {
            if let Some(reason) = self.injection_error.lock().take() {
                bail!(reason);
            }
            if self.are_all_serving().await {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn wait_until_applied(&self, index: u64) {
        let has_applied = |target: &pb::FaultTarget| {
            target.applied >= index || !self.addresses.contains_key(&NodeId(target.node))
        };
        while !self.targets().await.is_ok_and(|targets| targets.iter().all(has_applied)) {
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn fencings(&self) -> Vec<(Duration, TimelineEvent)> {
        let mut events = Vec::new();
        for target in self.targets().await.unwrap_or_default() {
            let by = NodeId(target.node);
            for fenced in target.fenced {
                let node = NodeId(fenced.node);
                let at = Duration::from_micros;
                events.push((at(fenced.asked_micros), TimelineEvent::FenceStarted { node, by }));
                events.push((at(fenced.proven_micros), TimelineEvent::Fenced { node, by }));
            }
        }
        events
    }
}

/// A node's SMB address as seen from this host. A wildcard or loopback address is replaced by the
/// IP address of its peer listener.
pub fn client_address(node: &pb::Node) -> Option<SocketAddr> {
    let address: SocketAddr = node.smb_address.parse().ok()?;
    let peer: SocketAddr = node.peer_address.parse().ok()?;
    let is_local = address.ip().is_loopback() && !peer.ip().is_loopback();
    let ip = if address.ip().is_unspecified() || is_local { peer.ip() } else { address.ip() };
    Some(SocketAddr::new(ip, address.port()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_are_found_at_addresses_that_other_hosts_can_use() {
        let found = |smb: &str| {
            let smb_address = smb.to_owned();
            let peer_address = "192.0.2.7:14451".to_owned();
            client_address(&pb::Node { smb_address, peer_address, ..pb::Node::default() })
        };
        assert_eq!(found("0.0.0.0:445"), "192.0.2.7:445".parse().ok());
        assert_eq!(found("[::]:4450"), "192.0.2.7:4450".parse().ok());
        assert_eq!(found("127.0.0.1:445"), "192.0.2.7:445".parse().ok());
        assert_eq!(found("192.0.2.8:445"), "192.0.2.8:445".parse().ok());
        assert_eq!(found(""), None, "an arbiter");
    }
}
