//! Administration of nodes: fence, drain and resume.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use holdfast_cluster::command::{ClusterCommand, Command, FenceProof, NodeIncarnation};
use holdfast_cluster::handle::Cluster;
use holdfast_cluster::members::MemberInfo;
use holdfast_cluster::outcome::Outcome;
use holdfast_cluster::peer::{PeerReply, PeerRequest};
use holdfast_cluster::state::{ClusterState, IncarnationEnd, NodeRecord, NodeStatus, OwnerPhase};
use holdfast_doctor::peer_requests;
use holdfast_host::fence::FenceHistory;
use holdfast_proto::pb::doctor::Serving;
use holdfast_proto::types::NodeId;
use tokio::time::timeout;
use tonic::Status;

use super::contacts;
use super::pb::{self, contact::State};
use super::refusals::submit_error_status;
use super::service::JoinedNode;
use super::status::{describe_pending_fence, describe_proof, failure_to_proto};

/// Timeout of one request to the node. `holdfast node drain` repeats the request.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// How long nodes may take to report whether they serve clients.
const SERVING_REPORT_TIMEOUT: Duration = Duration::from_millis(500);

/// Asks the leader to suspect the node, even if it renews its lease, and reports the state of its
/// fencing.
pub(super) async fn fence(
    cluster: &dyn Cluster,
    joined: Option<&JoinedNode>,
    fence_log: &FenceHistory,
    request: &pb::FenceNodeRequest,
) -> Result<pb::FenceNodeReply, Status> {
    let reached = match joined {
        Some(joined) if !request.force => reached_voters(joined).await,
        _ => BTreeSet::new(),
    };
    order_fence(cluster, &reached, fence_log, request)
}

/// The voters that reply now, including this node.
async fn reached_voters(joined: &JoinedNode) -> BTreeSet<NodeId> {
    contacts::refresh(joined).await;
    let mut reached = contacts::voters_in_state(joined, State::Reached);
    reached.insert(joined.cluster.incarnation().node);
    reached
}

fn order_fence(
    cluster: &dyn Cluster,
    reached: &BTreeSet<NodeId>,
    fence_log: &FenceHistory,
    request: &pb::FenceNodeRequest,
) -> Result<pb::FenceNodeReply, Status> {
    let state = cluster.state();
    let node = NodeId(request.node);
    let record = node_record(&state, node)?;
    if request.incarnation != 0 && request.incarnation != record.incarnation.0 {
        let detail = "it has restarted and joined again".to_owned();
        return Ok(pb::FenceNodeReply {
            incarnation: request.incarnation,
            ended: true,
            detail,
            failures: Vec::new(),
        });
    }
    let incarnation = record.node_incarnation(node);
    let (ended, detail) = match &record.status {
        NodeStatus::Ended(IncarnationEnd::Fenced(proof)) => {
            (true, describe_proof(&state, node, proof))
        }
        NodeStatus::Ended(IncarnationEnd::Left) => (true, "it left in order".to_owned()),
        NodeStatus::Suspected { fencer } => (false, describe_pending_fence(record, *fencer)),
        NodeStatus::Live => (false, "it is about to be suspected".to_owned()),
    };
    if !ended {
        if node == cluster.incarnation().node {
            return Err(Status::failed_precondition(
                "a node does not fence itself: run the command on another host, or with another node's --config",
            ));
        }
        if !request.force {
            ensure_quorum_remains(&state, &cluster.members(), reached, node)?;
        }
        cluster.order_fence(incarnation);
    }
    let failures = fence_log.failures();
    let own_failures = failures.iter().filter(|failure| failure.incarnation == incarnation);
    Ok(pb::FenceNodeReply {
        incarnation: incarnation.number.0,
        ended,
        detail,
        failures: own_failures.map(failure_to_proto).collect(),
    })
}

/// Accepts an administrator's confirmation as the fence proof for a suspected node.
pub(super) async fn confirm_fenced(cluster: &dyn Cluster, node: NodeId) -> Result<(), Status> {
    let state = cluster.state();
    let record = node_record(&state, node)?;
    match record.status {
        NodeStatus::Ended(_) => return Ok(()),
        NodeStatus::Suspected { .. } => {}
        // A live node is not switched off: the administrator has confused two nodes.
        NodeStatus::Live => {
            return Err(Status::failed_precondition(format!(
                "node {} answers, and so it is not off. `holdfast node fence {} --yes` without --confirm-off \
                 ends it",
                node.0, node.0
            )));
        }
    }
    let incarnation = record.node_incarnation(node);
    let proof = FenceProof::Command { exit_status: 0 };
    tracing::warn!(
        node = incarnation.node.0,
        "an administrator confirms that this node can no longer write to the storage"
    );
    match cluster
        .submit(Command::Cluster(ClusterCommand::FenceNode {
            incarnation,
            proof,
            volumes: Vec::new(),
        }))
        .await
    {
        Ok(Outcome::Done) => Ok(()),
        Ok(other) => {
            Err(Status::aborted(format!("the cluster has refused the confirmation: {other:?}")))
        }
        Err(error) => Err(submit_error_status(error)),
    }
}

/// Drains a node. A drained node still votes, so only the stop that usually follows can cost the quorum: the reply warns of that.
pub(super) async fn drain_and_warn(
    joined: &JoinedNode,
    request: &pb::DrainNodeRequest,
) -> Result<pb::DrainNodeReply, Status> {
    let (reply, reached) = tokio::join!(drain(&*joined.cluster, request), reached_voters(joined));
    let warning = stop_warning(&joined.cluster.voters(), &reached, NodeId(request.node));
    Ok(pb::DrainNodeReply { warning: warning.unwrap_or_default(), ..reply? })
}

/// None if the other voters have a quorum without `node`.
fn stop_warning(voters: &[NodeId], reached: &BTreeSet<NodeId>, node: NodeId) -> Option<String> {
    let others = voters.iter().filter(|other| **other != node);
    let (present, missing): (Vec<&NodeId>, Vec<&NodeId>) =
        others.partition(|it| reached.contains(it));
    if present.len() > voters.len() / 2 {
        return None;
    }
    let missing: Vec<String> = missing.iter().map(|other| other.0.to_string()).collect();
    let cause = match missing.as_slice() {
        [] => "it has fewer than three voters".to_owned(),
        [one] => format!("node {one} does not answer. Bring that back first"),
        all => format!("nodes {} do not answer. Bring them back first", all.join(", ")),
    };
    Some(format!("If node {} is stopped, the cluster loses its quorum, because {cause}.", node.0))
}

/// Has the node transfer leadership and stop serving clients. Reports its remaining sessions and
/// opens.
async fn drain(
    cluster: &dyn Cluster,
    request: &pb::DrainNodeRequest,
) -> Result<pb::DrainNodeReply, Status> {
    let node = NodeId(request.node);
    let state = cluster.state();
    let incarnation = current_incarnation(&state, node)?;
    let before = match request.has_begun {
        true => query_serving(cluster, node).await.1,
        false => None,
    };
    ensure_not_cancelled(node, before.as_ref())?;
    if !request.force && !crate::moving_volumes::ensure_standbys_for(&state, node)? {
        ensure_another_node_serves(node, &query_all_serving(cluster).await)?;
    }
    // A repeated request would undo a resume that it has just missed, so it is sent only to confirm the end.
    let has_clients = before.is_some() && state.node_sessions(incarnation).next().is_some();
    let reply = match has_clients {
        true => None,
        false => cluster.request_peer(node, PeerRequest::Withdraw, REPLY_TIMEOUT).await.ok(),
    };
    let serving = query_serving(cluster, node).await.1;
    let state = cluster.state();
    if !state.is_current(incarnation) {
        return Err(Status::aborted(format!("node {} has ended meanwhile", node.0)));
    }
    let sessions = state.node_sessions(incarnation).count();
    let serving = serving.unwrap_or_default();
    let opens = state.node_open_count(incarnation);
    Ok(pb::DrainNodeReply {
        // This node's replica may lag behind that of the drained node.
        drained: reply == Some(PeerReply::Done) && sessions == 0,
        has_begun: request.has_begun || reply.is_some() || serving.withdrawn,
        sessions: sessions as u64,
        opens: opens as u64,
        warning: String::new(),
        awaited_clients: serving.awaited_clients,
        cut_off_clients: serving.cut_off_clients,
        moved_connections: serving.moved_connections,
        unmoved_clients: serving.unmoved_clients,
    })
}

/// `serving` is the report of a node whose drain had begun. None if it has not replied.
fn ensure_not_cancelled(node: NodeId, serving: Option<&Serving>) -> Result<(), Status> {
    if serving.is_some_and(|serving| !serving.withdrawn) {
        return Err(Status::aborted(format!(
            "the drain of node {} was cancelled, by `holdfast node resume` or a restart",
            node.0
        )));
    }
    Ok(())
}

/// Lets the node serve clients again. The reply warns of the moves that go on nevertheless.
pub(super) async fn resume(
    cluster: &dyn Cluster,
    node: NodeId,
) -> Result<pb::ResumeNodeReply, Status> {
    node_record(&cluster.state(), node)?;
    let reply = cluster.request_peer(node, PeerRequest::ResumeServing, REPLY_TIMEOUT).await;
    if reply != Ok(PeerReply::Done) {
        return Err(Status::unavailable(format!("node {} does not answer", node.0)));
    }
    if query_serving(cluster, node).await.1.is_some_and(|serving| serving.withdrawn) {
        return Err(Status::aborted(format!(
            "it is too late: node {} is draining again, as it does when its process is being stopped",
            node.0
        )));
    }
    // The node may have begun a move a moment ago. Without a quorum, it cannot have.
    if let Ok(Err(error)) = timeout(REPLY_TIMEOUT, cluster.read_index()).await {
        tracing::debug!(%error, "cannot catch up with the log after a resume");
    }
    Ok(pb::ResumeNodeReply { warning: ongoing_moves(&cluster.state(), node).unwrap_or_default() })
}

/// Describes the volumes and addresses that are leaving a node. The log cannot take that back. None if nothing is leaving.
fn ongoing_moves(state: &ClusterState, node: NodeId) -> Option<String> {
    let incarnation = state.node(node)?.node_incarnation(node);
    let volumes = state.moving_volumes().filter(|volume| {
        matches!(volume.phase_of(incarnation), Some(OwnerPhase::Draining | OwnerPhase::Detaching))
    });
    let mut leaving: Vec<String> = volumes.map(|it| format!("volume {}", it.id.0)).collect();
    for (address, record) in state.addresses().iter() {
        if record.holder == Some(incarnation) && record.moving_to.is_some() {
            leaving.push(format!("address {address}"));
        }
    }
    (!leaving.is_empty()).then(|| {
        format!(
            "It is too late to cancel the move of {}. Clients there that are not handed over must reconnect. Those that cannot \
             are cut off unless they finish within timers.drain_grace_ms.",
            leaving.join(", ")
        )
    })
}

pub(super) fn node_record(state: &ClusterState, node: NodeId) -> Result<&NodeRecord, Status> {
    state.node(node).ok_or_else(|| {
        let known: Vec<String> = state.nodes().map(|(id, _)| id.0.to_string()).collect();
        Status::not_found(format!(
            "there is no node {}; these have joined: {}",
            node.0,
            known.join(", ")
        ))
    })
}

fn current_incarnation(state: &ClusterState, node: NodeId) -> Result<NodeIncarnation, Status> {
    let record = node_record(state, node)?;
    match record.status {
        NodeStatus::Ended(_) => Err(Status::failed_precondition(format!(
            "node {} is not running: there is nothing to drain",
            node.0
        ))),
        NodeStatus::Live | NodeStatus::Suspected { .. } => Ok(record.node_incarnation(node)),
    }
}

pub(super) fn live_nodes(state: &ClusterState) -> impl Iterator<Item = NodeId> + '_ {
    let live = |(_, record): &(NodeId, &NodeRecord)| record.status == NodeStatus::Live;
    state.nodes().filter(live).map(|(node, _)| node)
}

/// Queries all live nodes concurrently for whether they serve clients. None for a node that did not
/// reply.
async fn query_all_serving(cluster: &dyn Cluster) -> Vec<(NodeId, Option<Serving>)> {
    let live: Vec<NodeId> = live_nodes(&cluster.state()).collect();
    join_all(live.into_iter().map(|node| query_serving(cluster, node))).await
}

pub(super) async fn query_serving(
    cluster: &dyn Cluster,
    node: NodeId,
) -> (NodeId, Option<Serving>) {
    let request = PeerRequest::Examine(peer_requests::serving_request());
    match cluster.request_peer(node, request, SERVING_REPORT_TIMEOUT).await {
        Ok(PeerReply::Examined(reply)) => (node, peer_requests::decode_serving(&reply)),
        Ok(_) | Err(_) => (node, None),
    }
}

/// Refuses to drain the last node that serves clients. A node counts as serving unless it has
/// reported that it does not.
fn ensure_another_node_serves(
    node: NodeId,
    replies: &[(NodeId, Option<Serving>)],
) -> Result<(), Status> {
    let (own, others): (Vec<_>, Vec<_>) = replies.iter().partition(|(other, _)| *other == node);
    // `holdfast node drain` repeats its request, and the node is withdrawn from the first one on.
    let is_drained = own.iter().any(|(_, serving)| serving.as_ref().is_some_and(|it| it.withdrawn));
    if is_drained || others.iter().any(|(_, serving)| serving.as_ref().is_none_or(|it| it.serves)) {
        return Ok(());
    }
    Err(Status::failed_precondition(match others.as_slice() {
        [] => format!(
            "node {} is the only live node, so no node would serve clients. --force drains it anyway",
            node.0
        ),
        _ => format!(
            "node {} is the last one that serves clients. Resume another node with `holdfast node resume`, \
             or drain this one anyway with --force",
            node.0
        ),
    }))
}

/// Refuses to fence a node if that loses the quorum: not even the fence could then be committed.
fn ensure_quorum_remains(
    state: &ClusterState,
    members: &[MemberInfo],
    reached: &BTreeSet<NodeId>,
    node: NodeId,
) -> Result<(), Status> {
    let live: Vec<NodeId> = live_nodes(state).collect();
    let voters: Vec<&MemberInfo> = members.iter().filter(|member| member.is_voter).collect();
    // The state does not record whether an arbiter is live.
    let is_running = |other: &MemberInfo| match other.is_arbiter {
        true => reached.contains(&other.node),
        false => live.contains(&other.node),
    };
    let remaining = voters.iter().filter(|other| other.node != node && is_running(other)).count();
    let quorum = voters.len() / 2 + 1;
    if remaining >= quorum {
        return Ok(());
    }
    Err(Status::failed_precondition(format!(
        "without node {}, {remaining} of {} nodes would be live, and {quorum} are needed for a quorum: the \
         cluster would stop, and could not record the fence (--force tries anyway)",
        node.0,
        voters.len()
    )))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use holdfast_doctor::testing;
    use holdfast_node::testing::SingleNodeCluster;
    use tonic::Code;

    use super::*;

    const NOBODY: &BTreeSet<NodeId> = &BTreeSet::new();

    fn fence_node(node: u64, force: bool) -> pb::FenceNodeRequest {
        pb::FenceNodeRequest { node, force, ..pb::FenceNodeRequest::default() }
    }

    fn error_code(cluster: &SingleNodeCluster, request: pb::FenceNodeRequest) -> Code {
        order_fence(cluster, NOBODY, &FenceHistory::default(), &request).unwrap_err().code()
    }

    #[test]
    fn a_node_is_fenced_only_if_a_quorum_remains() {
        let cluster = SingleNodeCluster::new();
        assert_eq!(error_code(&cluster, fence_node(7, false)), Code::NotFound);
        assert_eq!(error_code(&cluster, fence_node(1, true)), Code::FailedPrecondition, "itself");
        cluster.join(NodeId(2));
        cluster.join(NodeId(3));
        let member = |node, is_arbiter| {
            let address = String::new();
            MemberInfo { node: NodeId(node), address, is_voter: true, is_arbiter }
        };
        let voters: Vec<MemberInfo> = (1..=3).map(|node| member(node, false)).collect();
        let state = cluster.state();
        assert!(ensure_quorum_remains(&state, &voters, NOBODY, NodeId(2)).is_ok());
        let incarnation = state.node(NodeId(3)).unwrap().node_incarnation(NodeId(3));
        cluster.apply(Command::Cluster(ClusterCommand::SuspectNode {
            incarnation,
            fencer: NodeId(1),
        }));
        let state = cluster.state();
        assert!(
            ensure_quorum_remains(&state, &voters, NOBODY, NodeId(2)).is_err(),
            "one of three is left"
        );
        assert!(
            ensure_quorum_remains(&state, &voters, NOBODY, NodeId(3)).is_ok(),
            "the suspect itself"
        );
        let with_arbiter = [member(1, false), member(2, false), member(3, true)];
        let with = |reached| ensure_quorum_remains(&state, &with_arbiter, reached, NodeId(2));
        let arbiter = BTreeSet::from([NodeId(3)]);
        assert!(with(&arbiter).is_ok(), "the arbiter votes");
        assert!(with(NOBODY).is_err(), "the arbiter does not reply");
    }

    #[test]
    fn a_drain_warns_if_the_stop_of_the_node_would_cost_the_quorum() {
        let warning = |voters: u64, reached: &[u64]| {
            let voters: Vec<NodeId> = (1..=voters).map(NodeId).collect();
            stop_warning(&voters, &reached.iter().copied().map(NodeId).collect(), NodeId(1))
        };
        assert_eq!(warning(3, &[1, 2, 3]), None);
        assert_eq!(warning(5, &[1, 2, 3, 4]), None);
        assert!(warning(3, &[1, 2]).unwrap().contains("node 3 does not answer"));
        assert!(warning(2, &[1, 2]).unwrap().contains("fewer than three voters"));
    }

    #[test]
    fn fencing_reports_the_end_of_the_requested_incarnation() {
        let cluster = SingleNodeCluster::new();
        cluster.join(NodeId(2));
        let log = FenceHistory::default();
        let before = order_fence(&cluster, NOBODY, &log, &fence_node(2, true)).unwrap();
        assert!(!before.ended);
        let incarnation = cluster.state().node(NodeId(2)).unwrap().node_incarnation(NodeId(2));
        let proof = FenceProof::Command { exit_status: 0 };
        cluster.apply(Command::Cluster(ClusterCommand::FenceNode {
            incarnation,
            proof,
            volumes: Vec::new(),
        }));
        let after = order_fence(&cluster, NOBODY, &log, &fence_node(2, true)).unwrap();
        assert!(after.ended && after.detail.contains("exit status 0"), "{after:?}");
        cluster.join(NodeId(2));
        let pinned =
            pb::FenceNodeRequest { incarnation: before.incarnation, ..fence_node(2, true) };
        let again = order_fence(&cluster, NOBODY, &log, &pinned).unwrap();
        assert!(
            again.ended && again.detail.contains("joined again"),
            "the new incarnation is not fenced"
        );
    }

    #[tokio::test]
    async fn an_administrator_can_confirm_the_end_of_a_suspected_node() {
        let cluster = SingleNodeCluster::new();
        cluster.join(NodeId(2));
        let incarnation = cluster.state().node(NodeId(2)).unwrap().node_incarnation(NodeId(2));
        let refused = confirm_fenced(&cluster, NodeId(2)).await.unwrap_err();
        assert!(refused.message().contains("answers"), "{refused}");
        cluster.apply(Command::Cluster(ClusterCommand::SuspectNode {
            incarnation,
            fencer: NodeId(1),
        }));
        confirm_fenced(&cluster, NodeId(2)).await.unwrap();
        assert!(cluster.state().has_ended(incarnation));
        confirm_fenced(&cluster, NodeId(2)).await.unwrap();
    }

    #[tokio::test]
    async fn the_last_live_node_is_drained_only_by_force() {
        let cluster = SingleNodeCluster::new();
        let request = |node, force| pb::DrainNodeRequest { node, force, has_begun: false };
        let refused = drain(&cluster, &request(1, false)).await.unwrap_err();
        assert_eq!(refused.code(), Code::FailedPrecondition);
        assert_eq!(drain(&cluster, &request(9, false)).await.unwrap_err().code(), Code::NotFound);
        // The nodes of this cluster reply to no requests, so the drain does not complete.
        assert!(!drain(&cluster, &request(1, true)).await.unwrap().drained);
        let silent = resume(&cluster, NodeId(1)).await.unwrap_err();
        assert_eq!(silent.code(), Code::Unavailable);
    }

    #[tokio::test]
    async fn the_last_serving_node_is_not_drained_without_force() {
        let (node, cluster) = testing::node(BTreeMap::new());
        cluster.join(NodeId(2));
        let request = |node, force| pb::DrainNodeRequest { node, force, has_begun: false };
        let listening = node.service.register_listener("127.0.0.1:445".parse().unwrap());
        assert!(drain(&*cluster, &request(2, false)).await.is_ok(), "node 1 serves");
        let withdrawn = async || {
            let replies = query_all_serving(&*cluster).await.into_iter();
            replies.filter_map(|(node, it)| it?.withdrawn.then_some(node)).collect::<Vec<_>>()
        };
        assert!(withdrawn().await.is_empty());
        drop(listening);
        // Node 2 does not reply.
        assert!(drain(&*cluster, &request(1, false)).await.unwrap().drained);
        assert_eq!(withdrawn().await, [NodeId(1)]);

        let refused = drain(&*cluster, &request(2, false)).await.unwrap_err();
        assert_eq!(refused.code(), Code::FailedPrecondition);
        assert!(refused.message().contains("is the last one that serves"), "{refused}");
        assert!(drain(&*cluster, &request(2, true)).await.is_ok());
    }

    #[tokio::test]
    async fn the_repeated_request_of_a_drain_does_not_undo_a_resume() {
        let (node, cluster) = testing::node(BTreeMap::new());
        let mut request = pb::DrainNodeRequest { node: 1, force: true, has_begun: false };
        request.has_begun = drain(&*cluster, &request).await.unwrap().has_begun;
        assert!(drain(&*cluster, &request).await.unwrap().drained);
        node.service.resume();
        let cancelled = drain(&*cluster, &request).await.unwrap_err();
        assert!(cancelled.message().contains("was cancelled"), "{cancelled}");
        assert!(!node.service.is_draining());
    }

    #[test]
    fn a_node_counts_as_serving_unless_it_reports_otherwise() {
        let report = |serves, withdrawn| Some(Serving { serves, withdrawn, ..Serving::default() });
        let may_drain = |own, other| {
            ensure_another_node_serves(NodeId(1), &[(NodeId(1), own), (NodeId(2), other)]).is_ok()
        };
        assert!(may_drain(report(true, false), report(true, false)));
        assert!(may_drain(report(true, false), None));
        assert!(!may_drain(report(true, false), report(false, true)));
        assert!(!may_drain(report(true, false), report(false, false)), "it cannot listen");
        assert!(!may_drain(None, report(false, true)));
        assert!(may_drain(report(false, true), report(false, true)), "it is drained already");
    }
}
