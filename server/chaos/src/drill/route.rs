//! The addresses through which the drill's client works. It prefers floating addresses, as real clients do.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, bail};
use holdfast_admin::{AdminClient, pb};
use holdfast_bench::persistent_writer::{PersistentWriter, ReclaimError};
use holdfast_proto::types::NodeId;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use super::CLIENT_PAUSE;

/// Bounds the first attempts to connect. A packet to an address that is moving may be lost, and TCP would wait a second.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

pub struct ClientRoute {
    target: u64,
    /// The own addresses of the nodes that serve clients, or stand by.
    nodes: BTreeMap<NodeId, SocketAddr>,
    pub target_address: SocketAddr,
    /// Where the client begins: at a floating address of the target, or else at its own.
    pub entry: SocketAddr,
    /// Where the client continues, if the cluster has a floating address for its volume.
    pub floating: Option<SocketAddr>,
}

impl ClientRoute {
    /// None if the target has no address in `nodes`.
    pub fn choose(
        status: &pb::StatusReply,
        nodes: BTreeMap<NodeId, SocketAddr>,
        target: u64,
        moving_volume: Option<u64>,
    ) -> Option<ClientRoute> {
        let target_address = *nodes.get(&NodeId(target))?;
        let usable = status.addresses.iter().filter(|it| it.volume == moving_volume.unwrap_or(0));
        let held = usable.filter_map(|it| {
            let port = nodes.get(&NodeId(it.node))?.port();
            Some((it.node, SocketAddr::new(it.address.parse().ok()?, port)))
        });
        let floating = held.min_by_key(|(holder, _)| *holder != target);
        let of_target = floating.filter(|(holder, _)| *holder == target);
        let entry = of_target.map_or(target_address, |(_, address)| address);
        let floating = floating.map(|(_, address)| address);
        Some(ClientRoute { target, nodes, target_address, entry, floating })
    }

    /// The addresses of `node` that the drill's client could use now.
    pub fn addresses_of(&self, status: &pb::StatusReply, node: u64) -> Vec<SocketAddr> {
        let floating = self.floating.filter(|address| holder(status, *address) == Some(node));
        floating.into_iter().chain(self.nodes.get(&NodeId(node)).copied()).collect()
    }

    /// Reclaims the handle after the fence. Returns the node through which the client writes again.
    pub async fn move_client(
        &self,
        writer: &mut PersistentWriter,
        admin: &mut AdminClient,
        deadline: Instant,
    ) -> anyhow::Result<u64> {
        if let Some(address) = self.floating {
            let name = format!("the floating address {}", address.ip());
            reclaim_at_any(writer, &[(name, address)], deadline).await?;
            // A target that has restarted may have its address again. That alone shows no failover.
            let holder = holder(&admin.status().await?, address);
            if let Some(node) = holder.filter(|node| *node != self.target) {
                return Ok(node);
            }
        }
        let (nodes, choices): (Vec<u64>, Vec<_>) = self
            .nodes
            .iter()
            .filter(|(node, _)| node.0 != self.target)
            .map(|(node, address)| (node.0, (format!("node {}", node.0), *address)))
            .unzip();
        Ok(nodes[reclaim_at_any(writer, &choices, deadline).await?])
    }
}

fn holder(status: &pb::StatusReply, address: SocketAddr) -> Option<u64> {
    let found = status.addresses.iter().find(|it| it.address.parse() == Ok(address.ip()));
    found.map(|it| it.node).filter(|node| *node != 0)
}

/// Tries the named addresses in turn. Returns the index of the one at which the client writes again.
async fn reclaim_at_any(
    writer: &mut PersistentWriter,
    choices: &[(String, SocketAddr)],
    deadline: Instant,
) -> anyhow::Result<usize> {
    let mut choices = choices.iter().enumerate().cycle();
    loop {
        let (index, (name, address)) = choices.next().context("no other node serves clients")?;
        let unreachable = |reason: &str| {
            ReclaimError::Unavailable(format!(
                "it cannot connect to {address} ({reason}). No node serves there, or a firewall blocks port {}",
                address.port()
            ))
        };
        let result = match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
            Ok(Ok(_)) => writer.move_to(*address).await,
            Ok(Err(error)) => Err(unreachable(&error.to_string())),
            Err(_) => Err(unreachable("no answer")),
        };
        match result {
            Ok(()) => return Ok(index),
            Err(ReclaimError::Unavailable(_)) if Instant::now() < deadline => {
                sleep(CLIENT_PAUSE).await;
            }
            Err(error) => bail!("the client cannot continue through {name}: {error}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Where the client of node 2 begins and continues. The addresses are 192.0.2.10 and up, by holder and volume.
    fn route(addresses: &[(u64, u64)], moving_volume: Option<u64>) -> (String, Option<String>) {
        let address = |(number, (node, volume)): (u8, &(u64, u64))| pb::Address {
            address: format!("192.0.2.{number}"),
            node: *node,
            volume: *volume,
            ..Default::default()
        };
        let addresses = (10..).zip(addresses).map(address).collect();
        let status = pb::StatusReply { addresses, ..Default::default() };
        let nodes = (1..=2).map(|id| (NodeId(id), format!("192.0.2.{id}:445").parse().unwrap()));
        let route = ClientRoute::choose(&status, nodes.collect(), 2, moving_volume).unwrap();
        (route.entry.ip().to_string(), route.floating.map(|it| it.ip().to_string()))
    }

    #[test]
    fn the_client_prefers_a_floating_address_of_the_target() {
        let expected = |entry: &str, floating: &str| (entry.to_owned(), Some(floating.to_owned()));
        assert_eq!(route(&[], None), ("192.0.2.2".to_owned(), None));
        assert_eq!(route(&[(1, 0), (2, 0)], None), expected("192.0.2.11", "192.0.2.11"));
        assert_eq!(route(&[(1, 0)], None), expected("192.0.2.2", "192.0.2.10"));
        assert_eq!(route(&[(2, 7), (2, 8)], Some(8)), expected("192.0.2.11", "192.0.2.11"));
    }
}
