//! The steps of `holdfast drill` that other members carry out, because the drill's own host cannot.

mod canary;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use holdfast_cluster::peer::PeerReply;
use holdfast_cluster::state::ClusterState;
use holdfast_doctor::peer_requests;
use holdfast_proto::pb::doctor::{StartCanary, TestClientPort, reply, request};
use holdfast_proto::types::{NodeId, VolumeId};
use tokio::net::TcpStream;
use tokio::time::timeout;

pub use self::canary::{CANARY_DURATION_MAX, CANARY_FILE, CanaryRecord, FenceCanary};
use crate::addresses;
use crate::pb::{self, drill_step_reply::Outcome};
use crate::service::JoinedNode;

/// The port of the DRBD resource that `holdfast setup` writes. `holdfast join` has other members test it.
pub const MIRROR_PORT: u16 = 7789;
/// Shorter than the timeout of the admin client.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How the path of a drill's share begins. A canary writes to no other directory.
const DIRECTORY_PREFIX: &str = "holdfast-drill-";

pub(crate) async fn start_canary(
    joined: &JoinedNode,
    request: pb::StartCanaryRequest,
) -> pb::DrillStepReply {
    let pb::StartCanaryRequest { node, share, seconds } = request;
    ask(joined, NodeId(node), request::Kind::StartCanary(StartCanary { share, seconds })).await
}

pub(crate) async fn test_client_port(
    joined: &JoinedNode,
    request: pb::TestClientPortRequest,
) -> pb::DrillStepReply {
    let pb::TestClientPortRequest { node, address } = request;
    ask(joined, NodeId(node), request::Kind::TestClientPort(TestClientPort { address })).await
}

async fn ask(joined: &JoinedNode, member: NodeId, request: request::Kind) -> pb::DrillStepReply {
    let request = peer_requests::encode_request(request).into();
    let (outcome, why) = match joined.view.examine_member(member, request, REPLY_TIMEOUT).await {
        Ok((PeerReply::Examined(encoded), _)) => match peer_requests::decode_reply(&encoded) {
            Some(reply::Kind::Done(_)) => (Outcome::Done, String::new()),
            Some(reply::Kind::Failed(reason)) => (Outcome::Failed, reason),
            _ => (Outcome::Unknown, "its reply is of the wrong kind".to_owned()),
        },
        Ok(_) => (Outcome::Unknown, "it is still starting".to_owned()),
        Err(reason) => (Outcome::Unknown, reason),
    };
    pb::DrillStepReply { outcome: outcome.into(), why }
}

/// Starts this node's canary. The error is for administrators.
pub(crate) async fn start_own_canary(
    joined: &JoinedNode,
    volumes: &BTreeMap<VolumeId, PathBuf>,
    request: &StartCanary,
) -> Result<(), String> {
    let directory = canary_directory(&joined.cluster.state(), volumes, &request.share)?;
    let duration = Duration::from_secs(request.seconds);
    joined.canary.start(&joined.node, directory.join(CANARY_FILE), duration).await
}

fn canary_directory(
    state: &ClusterState,
    volumes: &BTreeMap<VolumeId, PathBuf>,
    share: &str,
) -> Result<PathBuf, String> {
    let settings = state.share_by_name(share).map(|share| &share.settings);
    let settings = settings.filter(|settings| settings.path.starts_with(DIRECTORY_PREFIX));
    let settings = settings.ok_or("that is not the share of a drill")?;
    if state.moving_volume(settings.volume).is_some() {
        return Err("a write of its former owner could destroy a moving volume".to_owned());
    }
    let root = volumes.get(&settings.volume).ok_or("it does not have the share's volume")?;
    Ok(root.join(&settings.path))
}

/// Connects without sending anything. The error is for administrators.
pub(crate) async fn connect_as_client(joined: &JoinedNode, address: &str) -> Result<(), String> {
    let address = address.parse().ok();
    let state = joined.cluster.state();
    let address =
        address.filter(|it| is_client_address(&state, *it) || is_mirror_address(&state, *it));
    let address: SocketAddr = address.ok_or("the cluster serves no clients at that address")?;
    match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
        Ok(connected) => connected.map(drop).map_err(|error| error.to_string()),
        Err(_) => Err(format!("no answer in {} s", CONNECT_TIMEOUT.as_secs())),
    }
}

fn is_mirror_address(state: &ClusterState, address: SocketAddr) -> bool {
    let mut peers =
        state.nodes().filter_map(|(_, node)| node.identity.peer_address.parse::<SocketAddr>().ok());
    address.port() == MIRROR_PORT && peers.any(|peer| peer.ip() == address.ip())
}

/// True for the SMB port of a node, at a floating address or at an address of that node.
fn is_client_address(state: &ClusterState, address: SocketAddr) -> bool {
    let is_floating =
        addresses::list(state).iter().any(|it| it.address.parse::<IpAddr>() == Ok(address.ip()));
    state.nodes().any(|(_, node)| {
        let Ok(smb) = node.identity.smb_address.parse::<SocketAddr>() else { return false };
        let peer = node.identity.peer_address.parse::<SocketAddr>();
        let is_own = smb.ip() == address.ip() || peer.is_ok_and(|peer| peer.ip() == address.ip());
        smb.port() == address.port() && (is_floating || is_own)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_writes_and_connects_only_where_the_cluster_says() {
        let state = ClusterState::default();
        let volumes = BTreeMap::from([(VolumeId(1), PathBuf::from("/srv"))]);
        let refusal = canary_directory(&state, &volumes, "projects").unwrap_err();
        assert!(refusal.contains("not the share of a drill"), "{refusal}");
        assert!(!is_client_address(&state, "192.0.2.1:445".parse().unwrap()));
    }
}
