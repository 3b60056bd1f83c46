//! Requests to other nodes on behalf of a call.

use std::time::Duration;

use holdfast_cluster::state::NodeStatus;
use holdfast_node::Node;
use holdfast_node::ports::{PeerReply, PeerRequest};
use holdfast_proto::pb::doctor::{self as pb, reply, request};
use holdfast_proto::types::NodeId;
use prost::Message;

/// How long a node may take to reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// The live nodes except this one.
pub(super) fn live_peers(node: &Node) -> Vec<NodeId> {
    let own = node.cluster.incarnation().node;
    let state = node.cluster.state();
    let live = state.nodes().filter(|(id, other)| *id != own && other.status == NodeStatus::Live);
    live.map(|(id, _)| id).collect()
}

/// Sends a request. None if the peer has not carried it out in time.
pub(super) async fn send(node: &Node, peer: NodeId, kind: request::Kind) -> Option<reply::Kind> {
    let request = PeerRequest::Examine(pb::Request { kind: Some(kind) }.encode_to_vec().into());
    match node.cluster.request_peer(peer, request, REPLY_TIMEOUT).await {
        Ok(PeerReply::Examined(reply)) => pb::Reply::decode(reply).ok()?.kind,
        other => {
            tracing::info!(%peer, ?other, "a node has not done its part of a remote procedure call");
            None
        }
    }
}
