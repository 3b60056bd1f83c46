//! Whether other hosts can connect to the node on which the drill runs.
//!
//! The drill's client connects to that node within the host, and so passes no firewall. Other members connect from
//! outside. A member may have no route to the clients' network, so only those count that have reached the target before.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::bail;
use holdfast_admin::pb::drill_step_reply::Outcome;
use holdfast_admin::{AdminClient, pb};
use holdfast_system::input::printable;
use tokio::time::{Instant, sleep};

/// How long the network may take to learn where a floating address has moved.
const CONNECT_PERIOD: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// The members that can connect as clients do.
pub struct PortTest {
    observers: Vec<u64>,
}

impl PortTest {
    /// Finds the members, other than this node and the target, that reach all the target's `addresses`. None if none does.
    pub async fn prepare(
        admin: &mut AdminClient,
        status: &pb::StatusReply,
        target: u64,
        addresses: &[SocketAddr],
    ) -> anyhow::Result<Option<PortTest>> {
        let mut observers = Vec::new();
        for node in &status.nodes {
            let mut is_observer = node.is_voter() && ![status.node, target].contains(&node.id);
            for address in addresses {
                is_observer = is_observer
                    && connect(admin, node.id, *address).await?.outcome() == Outcome::Done;
            }
            observers.extend(is_observer.then_some(node.id));
        }
        Ok((!observers.is_empty()).then_some(PortTest { observers }))
    }

    /// Fails unless an observer can connect to `address`, at which `node` serves.
    pub async fn ensure_open(
        &self,
        admin: &mut AdminClient,
        node: u64,
        address: SocketAddr,
    ) -> anyhow::Result<()> {
        let deadline = Instant::now() + CONNECT_PERIOD;
        loop {
            let mut reasons = Vec::new();
            for observer in &self.observers {
                let reply = connect(admin, *observer, address).await?;
                if reply.outcome() == Outcome::Done {
                    return Ok(());
                }
                reasons.push(format!("from node {observer}: {}", printable(&reply.why)));
            }
            if Instant::now() >= deadline {
                bail!(
                    "other hosts cannot connect to node {node} at {address} ({}). Open port {} in the firewall of its host",
                    reasons.join("; "),
                    address.port()
                );
            }
            sleep(RETRY_PAUSE).await;
        }
    }
}

async fn connect(
    admin: &mut AdminClient,
    node: u64,
    address: SocketAddr,
) -> anyhow::Result<pb::DrillStepReply> {
    let request = pb::TestClientPortRequest { node, address: address.to_string() };
    Ok(admin.test_client_port(request).await?)
}
