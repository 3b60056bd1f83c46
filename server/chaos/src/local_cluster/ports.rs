//! Chooses the ports of a dev cluster, and keeps other clusters from choosing the same.

use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;

use anyhow::{Context, anyhow};
use holdfast_cluster::ports::RandomSource as _;
use holdfast_host::random::HostRandom;
use holdfast_proto::types::NodeId;

use super::layout::node_ip;

/// Distance between the port for clients and the port for other nodes.
const PEER_PORT_OFFSET: u16 = 10_000;
/// Linux uses the ports from here on for outgoing connections, which could take that of a node while it restarts.
const FIRST_EPHEMERAL_PORT: u16 = 32_768;
/// The ports for clients from which one is drawn.
const RANDOM_PORTS: Range<u16> = 5_000..20_000;
/// Number of ports that are tried.
const ATTEMPTS_MAX: u16 = 100;
/// No node and no proxy has this address.
const RESERVATION_IP: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 101);

/// A port that was free on every node's address. No other cluster takes it, even while the nodes do not listen.
pub struct ReservedPort {
    pub number: u16,
    _reservation: TcpListener,
}

impl ReservedPort {
    /// Reserves this port, or any for 0.
    pub fn take(nodes: u8, number: u16) -> anyhow::Result<ReservedPort> {
        if number == 0 {
            let draw =
                |_| RANDOM_PORTS.start + (HostRandom.next_u64() % RANDOM_PORTS.len() as u64) as u16;
            return ReservedPort::first_free(nodes, (0..ATTEMPTS_MAX).map(draw))
                .context("no port is free for the nodes");
        }
        ReservedPort::try_take(nodes, number).map_err(|(ip, error)| {
            anyhow!(
                "{ip}:{number} cannot be had ({error}); if another dev cluster runs, end it or choose \
                 another --smb-port and --dir"
            )
        })
    }

    /// Reserves a port for the nodes to talk to each other. A cluster gets the same port again, if possible.
    pub fn for_peers(nodes: u8, smb_port: u16) -> anyhow::Result<ReservedPort> {
        let first = match smb_port.checked_add(PEER_PORT_OFFSET) {
            Some(port) if port < FIRST_EPHEMERAL_PORT => port,
            _ => smb_port.saturating_sub(PEER_PORT_OFFSET).max(1024),
        };
        ReservedPort::first_free(nodes, first..first.saturating_add(ATTEMPTS_MAX)).with_context(
            || format!("no free port from {first} on for the nodes to talk to each other"),
        )
    }

    fn first_free(nodes: u8, mut numbers: impl Iterator<Item = u16>) -> Option<ReservedPort> {
        numbers.find_map(|number| ReservedPort::try_take(nodes, number).ok())
    }

    fn try_take(nodes: u8, number: u16) -> Result<ReservedPort, (Ipv4Addr, io::Error)> {
        let bind = |ip| TcpListener::bind((ip, number));
        // Taken first, so that the tests below cannot disturb the nodes of another cluster.
        let reservation = bind(RESERVATION_IP).map_err(|error| (node_ip(NodeId(1)), error))?;
        for ip in (1..=u64::from(nodes)).map(NodeId).map(node_ip) {
            bind(ip).map_err(|error| (ip, error))?;
        }
        Ok(ReservedPort { number, _reservation: reservation })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_reserved_before_any_node_listens() {
        let reserved = ReservedPort::take(3, 0).unwrap();
        assert!(RANDOM_PORTS.contains(&reserved.number));
        let refusal = ReservedPort::take(1, reserved.number).err().unwrap().to_string();
        assert!(refusal.contains("another dev cluster"), "{refusal}");
    }
}
