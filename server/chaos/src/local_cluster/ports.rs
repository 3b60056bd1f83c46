//! Chooses the ports of a dev cluster, and checks that they are free.

use std::io;
use std::net::TcpListener;

use anyhow::anyhow;
use holdfast_proto::types::NodeId;

use super::layout::node_ip;

/// Distance between the port for clients and the port for other nodes.
const PEER_PORT_OFFSET: u16 = 10_000;
/// Linux uses the ports from here on for outgoing connections.
const FIRST_EPHEMERAL_PORT: u16 = 32_768;
/// Number of ports that are tried.
const ATTEMPTS_MAX: u16 = 100;

/// Finds a port that is free on every node's address. A cluster gets the same port again, if
/// possible.
pub fn find_peer_port(nodes: u8, smb_port: u16) -> anyhow::Result<u16> {
    let first = match smb_port.checked_add(PEER_PORT_OFFSET) {
        Some(port) if port < FIRST_EPHEMERAL_PORT => port,
        _ => smb_port.saturating_sub(PEER_PORT_OFFSET).max(1024),
    };
    (first..first.saturating_add(ATTEMPTS_MAX))
        .filter(|port| *port != smb_port)
        .find(|port| first_bind_failure(nodes, *port).is_none())
        .ok_or_else(|| anyhow!("no free port from {first} on for the nodes to talk to each other"))
}

/// Refuses a port that is taken on a node's address.
pub fn ensure_free(nodes: u8, port: u16) -> anyhow::Result<()> {
    match first_bind_failure(nodes, port) {
        None => Ok(()),
        Some((node, error)) => Err(anyhow!(
            "{}:{port} cannot be had ({error}); if another dev cluster runs, end it or choose \
             another --smb-port and --dir",
            node_ip(node)
        )),
    }
}

fn first_bind_failure(nodes: u8, port: u16) -> Option<(NodeId, io::Error)> {
    (1..=u64::from(nodes)).map(NodeId).find_map(|node| {
        match TcpListener::bind((node_ip(node), port)) {
            Ok(_) => None,
            Err(error) => Some((node, error)),
        }
    })
}
