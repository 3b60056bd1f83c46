//! Exchanges witness reports with the other nodes, and notifies registered clients of changes.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use holdfast_cluster::state::NodeStatus;
use holdfast_node::Node;
use holdfast_node::doctor::peer_requests;
use holdfast_node::ports::{PeerReply, PeerRequest};
use tokio::time::{Instant, sleep};

use super::WitnessServiceState;

/// How often the state of the nodes is compared with what clients were notified of.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How often nodes exchange their reports if nothing changes.
const EXCHANGE_INTERVAL: Duration = Duration::from_secs(2);
/// How long a node may take to reply.
const REPLY_TIMEOUT: Duration = Duration::from_millis(500);

/// Runs until the service stops.
pub(super) async fn run(service: Arc<WitnessServiceState>) {
    let node = &service.node;
    let mut reported = None;
    let mut next_exchange_at = Instant::now();
    while !service.stop.is_raised() {
        node.witness.update_registrations(&node.cluster.state(), node.clock.boot());
        let current = (node.witness.is_listening(), node.witness.is_leaving(node));
        if reported != Some(current) || Instant::now() >= next_exchange_at {
            reported = Some(current);
            next_exchange_at = Instant::now() + EXCHANGE_INTERVAL;
            let node = Arc::clone(node);
            tokio::spawn(async move { exchange_reports(&node).await });
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Sends this node's report to every live node, and stores those of the others.
pub(super) async fn exchange_reports(node: &Node) {
    let own_report = node.witness.own_report(node);
    let this_node = node.cluster.incarnation().node;
    node.witness.record_report(this_node, own_report.clone());
    let state = node.cluster.state();
    let others =
        state.nodes().filter(|(id, other)| *id != this_node && other.status == NodeStatus::Live);
    let exchanges = others.map(async |(id, _)| {
        let request = PeerRequest::Examine(peer_requests::exchange_reports(this_node, &own_report));
        if let Ok(PeerReply::Examined(reply)) =
            node.cluster.request_peer(id, request, REPLY_TIMEOUT).await
            && let Some((peer, report)) = peer_requests::node_report(&reply)
        {
            node.witness.record_report(peer, report);
        }
    });
    join_all(exchanges).await;
}
