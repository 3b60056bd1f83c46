//! Chooses how a node moves sockets, by its settings and by what its host allows.

use std::net::IpAddr;
use std::sync::Arc;

use holdfast_cluster::peer_address::PeerAddress;
use tracing::warn;

use super::SocketMover;
use super::same_host::SameHostMover;
use super::tcp_repair::TcpRepairMover;
use crate::config::NodeConfig;

/// None if the node hands nothing over. Logs why, if its settings ask for handovers.
pub fn mover_for(config: &NodeConfig) -> Option<Arc<dyn SocketMover>> {
    if !config.handover {
        return None;
    }
    if config.address_interface.is_some() {
        let log = |error: &_| {
            warn!(%error, "this host does not let connections move, so clients reconnect at a planned stop. \
                Give the node CAP_NET_ADMIN outside a user namespace, or set smb.handover = false");
        };
        return Some(Arc::new(TcpRepairMover::probe().inspect_err(log).ok()?));
    }
    let relays: Vec<IpAddr> =
        config.forwarding.proxies.iter().copied().filter(IpAddr::is_loopback).collect();
    let is_one_host = config.peers.values().all(PeerAddress::is_loopback);
    (is_one_host && !relays.is_empty()).then(|| Arc::new(SameHostMover { relays }) as _)
}
