//! Faults that administrators let happen to nodes, to test other programs. Each node decides by its own configuration
//! whether that is allowed.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use futures::future::join_all;
use holdfast_cluster::handle::Cluster;
use holdfast_cluster::peer::{PeerReply, PeerRequest};
use holdfast_node::doctor::answering;
use holdfast_proto::pb::doctor;
use holdfast_proto::types::{NodeId, VolumeId};
use tonic::Status;

use super::nodes::{live_nodes, record_of, serving_of};
use super::pb;
use super::pb::fault_target::Answer;

/// Timeout of a request to a node.
const ANSWER_WAIT: Duration = Duration::from_secs(2);
/// The setting that a node needs.
const SETTING: &str = "allow_faults = true in [testing] of its configuration file";

/// Asks every live node whether it allows faults. `volumes` are those of the answering node.
pub(super) async fn targets(
    cluster: &dyn Cluster,
    volumes: BTreeMap<VolumeId, PathBuf>,
) -> pb::FaultTargets {
    let live: Vec<NodeId> = live_nodes(&cluster.state()).collect();
    let asked = live.into_iter().map(async |node| {
        let question = answering::begin_fault(doctor::NodeFault::None, Duration::ZERO);
        let (answer, told) = match ask(cluster, node, question).await {
            Ok(told) if told.allowed => (Answer::Allowed, told),
            Ok(told) => (Answer::Forbidden, told),
            Err(why) => (why, doctor::FaultAnswer::default()),
        };
        let fenced = told.fenced.into_iter().map(|fenced| pb::FencedNode {
            node: fenced.node,
            asked_micros: fenced.asked_micros,
            proven_micros: fenced.proven_micros,
        });
        pb::FaultTarget {
            node: node.0,
            answer: answer.into(),
            applied: told.applied,
            fenced: fenced.collect(),
        }
    });
    let nodes = join_all(asked).await;
    let volumes = volumes.into_iter().map(|(volume, path)| {
        let path = path.to_string_lossy().into_owned();
        pb::VolumePath { volume: volume.0, path }
    });
    pb::FaultTargets { nodes, volumes: volumes.collect() }
}

/// Lets a fault happen to a node, if the node allows it.
pub(super) async fn begin(
    cluster: &dyn Cluster,
    request: &pb::BeginFaultRequest,
) -> Result<(), Status> {
    let node = NodeId(request.node);
    record_of(&cluster.state(), node)?;
    let fault = match request.fault() {
        pb::NodeFault::None => return Err(Status::invalid_argument("no fault is named")),
        pb::NodeFault::Crash => doctor::NodeFault::Crash,
        pb::NodeFault::Restart => doctor::NodeFault::Restart,
        pb::NodeFault::Freeze => doctor::NodeFault::Freeze,
    };
    let lasts = Duration::from_millis(request.lasts_millis);
    match ask(cluster, node, answering::begin_fault(fault, lasts)).await {
        Ok(answer) if !answer.allowed => Err(Status::permission_denied(format!(
            "node {} does not allow faults: that needs {SETTING}",
            node.0
        ))),
        Ok(answer) if !answer.trouble.is_empty() => Err(Status::failed_precondition(format!(
            "the fault did not begin on node {}: {}",
            node.0, answer.trouble
        ))),
        Ok(_) => Ok(()),
        Err(Answer::TooOld) => Err(Status::failed_precondition(format!(
            "node {} is too old to let faults happen: update its program",
            node.0
        ))),
        Err(_) => Err(Status::unavailable(format!("node {} does not answer", node.0))),
    }
}

async fn ask(
    cluster: &dyn Cluster,
    node: NodeId,
    question: bytes::Bytes,
) -> Result<doctor::FaultAnswer, Answer> {
    match cluster.ask(node, PeerRequest::Examine(question), ANSWER_WAIT).await {
        Ok(PeerReply::Examined(answer)) => answering::fault_answer(&answer).ok_or(Answer::TooOld),
        // An older version refuses what it does not know, and a node that is starting refuses everything.
        Ok(_) if serving_of(cluster, node).await.1.is_some() => Err(Answer::TooOld),
        Ok(_) | Err(_) => Err(Answer::Silent),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use holdfast_node::faults::{FaultPort, FencedNode, NodeFault};
    use holdfast_node::testing;
    use parking_lot::Mutex;
    use tonic::Code;

    use super::*;

    /// Records faults instead of letting them happen.
    #[derive(Default)]
    struct Recorder(Mutex<Vec<NodeFault>>);

    impl FaultPort for Recorder {
        fn begin(&self, fault: NodeFault) -> Result<(), String> {
            self.0.lock().push(fault);
            Ok(())
        }

        fn fenced(&self) -> Vec<FencedNode> {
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
        let told = async || {
            let told = targets(&*cluster, BTreeMap::new()).await.nodes;
            told.iter().map(pb::FaultTarget::answer).collect::<Vec<_>>()
        };
        assert_eq!(told().await, [Answer::Forbidden, Answer::Silent]);
        let crash = request(1, pb::NodeFault::Crash, 0);
        let refused = begin(&*cluster, &crash).await.unwrap_err();
        assert_eq!(refused.code(), Code::PermissionDenied);
        assert!(refused.message().contains("allow_faults = true in [testing]"), "{refused}");

        let process = Arc::<Recorder>::default();
        node.allow_faults(process.clone());
        assert_eq!(told().await, [Answer::Allowed, Answer::Silent]);
        assert!(process.0.lock().is_empty(), "asking for permission lets nothing happen");
        begin(&*cluster, &crash).await.unwrap();
        begin(&*cluster, &request(1, pb::NodeFault::Freeze, 1_500)).await.unwrap();
        let frozen = NodeFault::Freeze(Duration::from_millis(1_500));
        assert_eq!(*process.0.lock(), [NodeFault::Crash, frozen]);
        let too_long = request(1, pb::NodeFault::Freeze, 3_600_000);
        let refused = begin(&*cluster, &too_long).await.unwrap_err();
        assert!(refused.message().contains("60 s at most"), "{refused}");
        let silent = begin(&*cluster, &request(2, pb::NodeFault::Crash, 0)).await.unwrap_err();
        assert_eq!(silent.code(), Code::Unavailable);
        assert_eq!(process.0.lock().len(), 2);
    }
}
