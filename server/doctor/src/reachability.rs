//! Tests whether the addresses of other nodes can be reached while no node runs on this host that
//! could send them requests.

use std::io;
use std::time::Duration;

use holdfast_cluster::peer_address::PeerAddress;
use holdfast_proto::types::NodeId;
use holdfast_system::duration::format_millis;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use super::finding::DoctorFinding;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Result of connecting to another node.
#[derive(Debug)]
pub struct ConnectResult {
    pub node: NodeId,
    pub address: PeerAddress,
    /// How long connecting took, or the error of the operating system.
    pub connected: io::Result<Duration>,
}

/// Connects without sending anything.
pub async fn probe(node: NodeId, address: &PeerAddress) -> ConnectResult {
    let started_at = Instant::now();
    let connected = match timeout(CONNECT_TIMEOUT, TcpStream::connect(address.to_string())).await {
        Ok(Ok(_)) => Ok(started_at.elapsed()),
        Ok(Err(error)) => Err(error),
        Err(_) => {
            let message = format!("no answer in {}", format_millis(CONNECT_TIMEOUT));
            Err(io::Error::new(io::ErrorKind::TimedOut, message))
        }
    };
    ConnectResult { node, address: address.clone(), connected }
}

/// Evaluates the connection. A node that does not listen may just not have been started yet.
pub fn evaluate(result: &ConnectResult) -> DoctorFinding {
    let check = format!("node {}: address", result.node.0);
    match &result.connected {
        Ok(took) => DoctorFinding::ok(
            check,
            format!("{} connected in {}", result.address, format_millis(*took)),
        ),
        Err(why) => DoctorFinding::ok(check, format!("{}: {why}", result.address)).warn(
            "no node listens on this address, or the network does not reach it",
            "start that node; if it runs, check the network between the hosts",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::super::finding::Severity;
    use super::*;

    #[tokio::test]
    async fn an_address_without_a_listener_is_a_warning() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = &PeerAddress::Ip(listener.local_addr().unwrap());
        assert_eq!(evaluate(&probe(NodeId(2), address).await).level, Severity::Ok);
        drop(listener);
        assert_eq!(evaluate(&probe(NodeId(2), address).await).level, Severity::Warn);
    }
}
