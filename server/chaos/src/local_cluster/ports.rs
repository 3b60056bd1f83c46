//! Chooses the ports of a dev cluster, and checks that they are free.

use std::io;
use std::net::TcpListener;

use holdfast_proto::types::NodeId;

use super::layout::ip;

/// Distance between the port for clients and the port for other nodes.
const DISTANCE: u16 = 10_000;
/// Linux uses the ports from here on for outgoing connections.
const EPHEMERAL: u16 = 32_768;
/// Number of ports that are tried.
const TRIES: u16 = 100;

/// Finds a port that is free on every node's address. A cluster gets the same port again, if
/// possible.
pub fn free_for_peers(nodes: u8, smb_port: u16) -> Result<u16, String> {
    let first = match smb_port.checked_add(DISTANCE) {
        Some(port) if port < EPHEMERAL => port,
        _ => smb_port.saturating_sub(DISTANCE).max(1024),
    };
    (first..first.saturating_add(TRIES))
        .filter(|port| *port != smb_port)
        .find(|port| first_taken(nodes, *port).is_none())
        .ok_or_else(|| format!("no free port from {first} on for the nodes to talk to each other"))
}

/// Refuses a port that is taken on a node's address.
pub fn must_be_free(nodes: u8, port: u16) -> Result<(), String> {
    match first_taken(nodes, port) {
        None => Ok(()),
        Some((node, error)) => Err(format!(
            "{}:{port} cannot be had ({error}); if another dev cluster runs, end it or choose \
             another --smb-port and --dir",
            ip(node)
        )),
    }
}

fn first_taken(nodes: u8, port: u16) -> Option<(NodeId, io::Error)> {
    (1..=u64::from(nodes)).map(NodeId).find_map(|node| match TcpListener::bind((ip(node), port)) {
        Ok(_) => None,
        Err(error) => Some((node, error)),
    })
}
