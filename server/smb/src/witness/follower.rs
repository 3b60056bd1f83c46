//! Follows the other nodes, and has the registered clients told what has changed.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use holdfast_cluster::state::NodeStatus;
use holdfast_node::Node;
use holdfast_node::doctor::answering;
use holdfast_node::ports::{PeerReply, PeerRequest};
use tokio::time::{Instant, sleep};

use super::Shared;

/// How often the state of the nodes is compared with what clients know.
const LOOK_INTERVAL: Duration = Duration::from_millis(50);
/// How often nodes exchange their reports if nothing changes.
const EXCHANGE_INTERVAL: Duration = Duration::from_secs(2);
/// How long a node may take to answer.
const ANSWER_WAIT: Duration = Duration::from_millis(500);

/// Runs until the service stops.
pub(super) async fn run(shared: Arc<Shared>) {
    let node = &shared.node;
    let mut reported = None;
    let mut next = Instant::now();
    while !shared.stop.is_raised() {
        node.witness.follow(&node.cluster.state(), node.clock.boot());
        let now = (node.witness.is_on(), node.witness.leaves(node));
        if reported != Some(now) || Instant::now() >= next {
            reported = Some(now);
            next = Instant::now() + EXCHANGE_INTERVAL;
            let node = Arc::clone(node);
            tokio::spawn(async move { exchange(&node).await });
        }
        sleep(LOOK_INTERVAL).await;
    }
}

/// Sends this node's report to every live node, and stores those of the others.
pub(super) async fn exchange(node: &Node) {
    let own = node.witness.own_report(node);
    let me = node.cluster.life().node;
    node.witness.hear(me, own.clone());
    let state = node.cluster.state();
    let others = state.nodes().filter(|(id, other)| *id != me && other.status == NodeStatus::Live);
    let asked = others.map(async |(id, _)| {
        let question = PeerRequest::Examine(answering::exchange_reports(me, &own));
        if let Ok(PeerReply::Examined(answer)) = node.cluster.ask(id, question, ANSWER_WAIT).await
            && let Some((peer, report)) = answering::node_report(&answer)
        {
            node.witness.hear(peer, report);
        }
    });
    join_all(asked).await;
}
