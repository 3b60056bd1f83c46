//! Fault injection for tests of other programs. Each node's own configuration decides whether it is
//! allowed.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use futures::future::join_all;
use holdfast_cluster::handle::Cluster;
use holdfast_cluster::peer::{PeerReply, PeerRequest};
use holdfast_doctor::peer_requests;
use holdfast_proto::pb::doctor;
use holdfast_proto::types::{NodeId, VolumeId};
use tonic::Status;

use super::nodes::{live_nodes, node_record};
use super::pb;
use super::pb::fault_target::Answer;

/// Timeout of a request to a node.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// The setting that a node needs.
const REQUIRED_SETTING: &str = "allow_faults = true in [testing] of its configuration file";

/// Queries every live node for whether it allows faults. `volumes` are the local node's.
pub(super) async fn list_targets(
    cluster: &dyn Cluster,
    volumes: BTreeMap<VolumeId, PathBuf>,
) -> pb::FaultTargets {
    let live: Vec<NodeId> = live_nodes(&cluster.state()).collect();
    let requests = live.into_iter().map(async |node| {
        let payload = peer_requests::fault_request(doctor::NodeFault::None, Duration::ZERO);
        let (answer, reply) = match send_fault_request(cluster, node, payload).await {
            Ok(reply) if reply.allowed => (Answer::Allowed, reply),
            Ok(reply) => (Answer::Forbidden, reply),
            Err(failure) => (failure, doctor::FaultAnswer::default()),
        };
        let fenced = reply.fenced.into_iter().map(|fenced| pb::FencedNode {
            node: fenced.node,
            asked_micros: fenced.asked_micros,
            proven_micros: fenced.proven_micros,
        });
        pb::FaultTarget {
            node: node.0,
            answer: answer.into(),
            applied: reply.applied,
            fenced: fenced.collect(),
        }
    });
    let nodes = join_all(requests).await;
    let volumes = volumes.into_iter().map(|(volume, path)| {
        let path = path.to_string_lossy().into_owned();
        pb::VolumePath { volume: volume.0, path }
    });
    pb::FaultTargets { nodes, volumes: volumes.collect() }
}

/// Injects a fault into a node, if the node allows it.
pub(super) async fn inject(
    cluster: &dyn Cluster,
    request: &pb::BeginFaultRequest,
) -> Result<(), Status> {
    let node = NodeId(request.node);
    node_record(&cluster.state(), node)?;
    let fault = match request.fault() {
        pb::NodeFault::None => return Err(Status::invalid_argument("no fault is named")),
        pb::NodeFault::Crash => doctor::NodeFault::Crash,
        pb::NodeFault::Restart => doctor::NodeFault::Restart,
        pb::NodeFault::Freeze => doctor::NodeFault::Freeze,
    };
    let duration = Duration::from_millis(request.lasts_millis);
    match send_fault_request(cluster, node, peer_requests::fault_request(fault, duration)).await {
        Ok(reply) if !reply.allowed => Err(Status::permission_denied(format!(
            "node {} does not allow faults: that needs {REQUIRED_SETTING}",
            node.0
        ))),
        Ok(reply) if !reply.trouble.is_empty() => Err(Status::failed_precondition(format!(
            "the fault did not begin on node {}: {}",
            node.0, reply.trouble
        ))),
        Ok(_) => Ok(()),
        Err(_) => Err(Status::unavailable(format!("node {} does not answer", node.0))),
    }
}

async fn send_fault_request(
    cluster: &dyn Cluster,
    node: NodeId,
    payload: bytes::Bytes,
) -> Result<doctor::FaultAnswer, Answer> {
    match cluster.request_peer(node, PeerRequest::Examine(payload), REPLY_TIMEOUT).await {
        Ok(PeerReply::Examined(reply)) => {
            peer_requests::decode_fault_reply(&reply).ok_or(Answer::Silent)
        }
        Ok(_) | Err(_) => Err(Answer::Silent),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use holdfast_doctor::testing;
    use holdfast_node::faults::{FencedNode, NodeFault, NodeFaultInjector};
    use parking_lot::Mutex;
    use tonic::Code;

    use super::*;

    /// Records faults instead of injecting them.
    #[derive(Default)]
    struct FaultRecorder(Mutex<Vec<NodeFault>>);

    impl NodeFaultInjector for FaultRecorder {
        fn inject(&self, fault: NodeFault) -> std::io::Result<()> {
            self.0.lock().push(fault);
            Ok(())
        }

        fn fenced_nodes(&self) -> Vec<FencedNode> {
            Vec::new()
        }
    }

    #[tokio::test]
    async fn only_a_node_that_allows_faults_lets_one_begin() {
        let (node, cluster) = testing::node(BTreeMap::new());
        cluster.join(NodeId(2));
        let request = |node, fault: pb::NodeFault, lasts_millis| {
            let fault = fault.into();
            pb::BeginFaultRequest { node, fault, lasts_millis }
        };
        let answers = async || {
            let answers = list_targets(&*cluster, BTreeMap::new()).await.nodes;
            answers.iter().map(pb::FaultTarget::answer).collect::<Vec<_>>()
        };
        assert_eq!(answers().await, [Answer::Forbidden, Answer::Silent]);
        let crash = request(1, pb::NodeFault::Crash, 0);
        let refused = inject(&*cluster, &crash).await.unwrap_err();
        assert_eq!(refused.code(), Code::PermissionDenied);
        assert!(refused.message().contains("allow_faults = true in [testing]"), "{refused}");

        let process = Arc::<FaultRecorder>::default();
        node.allow_faults(process.clone());
        assert_eq!(answers().await, [Answer::Allowed, Answer::Silent]);
        assert!(process.0.lock().is_empty(), "asking for permission lets nothing happen");
        inject(&*cluster, &crash).await.unwrap();
        inject(&*cluster, &request(1, pb::NodeFault::Freeze, 1_500)).await.unwrap();
        let frozen = NodeFault::Freeze(Duration::from_millis(1_500));
        assert_eq!(*process.0.lock(), [NodeFault::Crash, frozen]);
        let too_long = request(1, pb::NodeFault::Freeze, 3_600_000);
        let refused = inject(&*cluster, &too_long).await.unwrap_err();
        assert!(refused.message().contains("60 s at most"), "{refused}");
        let silent = inject(&*cluster, &request(2, pb::NodeFault::Crash, 0)).await.unwrap_err();
        assert_eq!(silent.code(), Code::Unavailable);
        assert_eq!(process.0.lock().len(), 2);
    }
}
