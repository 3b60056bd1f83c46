//! What each node of a dev cluster says about itself.

use std::time::Duration;

use futures::future::join_all;
use holdfast_admin::pb;
use holdfast_proto::types::NodeId;
use serde::Serialize;
use tokio::time::timeout;

use crate::local_cluster::layout::ClusterLayout;
use crate::local_cluster::readiness::{is_in_service, own_entry, query_status};

/// A frozen node never replies.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Serialize)]
pub struct NodeStates(Vec<NodeRecord>);

#[derive(Serialize)]
struct NodeRecord {
    id: u64,
    state: NodeState,
    pid: Option<u32>,
}

#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
enum NodeState {
    Serving,
    Standby,
    Drained,
    NotServing,
    NoAnswer,
}

impl NodeStates {
    pub async fn query(layout: &ClusterLayout) -> NodeStates {
        let query = async |node: NodeId| {
            let status = timeout(REPLY_TIMEOUT, query_status(&layout.data_directory(node))).await;
            let status = status.unwrap_or_default();
            NodeRecord {
                id: node.0,
                state: status.as_ref().map_or(NodeState::NoAnswer, NodeState::of),
                pid: status.as_ref().and_then(own_entry).map(|entry| entry.pid),
            }
        };
        NodeStates(join_all(layout.nodes().map(query)).await)
    }

    /// A phrase for each node that is not in service.
    pub fn problems(&self) -> Vec<String> {
        let describe = |node: &NodeRecord| {
            let problem = match node.state {
                NodeState::Serving | NodeState::Standby => return None,
                NodeState::Drained => "is drained, which heal ends",
                NodeState::NotServing => "does not serve yet",
                NodeState::NoAnswer => "does not answer",
            };
            Some(format!("node {} {problem}", node.id))
        };
        self.0.iter().filter_map(describe).collect()
    }
}

impl NodeState {
    fn of(status: &pb::StatusReply) -> NodeState {
        if own_entry(status).is_some_and(|entry| entry.withdrawn) {
            NodeState::Drained
        } else if status.serving {
            NodeState::Serving
        } else if is_in_service(status) {
            NodeState::Standby
        } else {
            NodeState::NotServing
        }
    }
}
