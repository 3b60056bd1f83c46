//! The status reply: one node's view of its cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_cluster::command::{FenceProof, NodeIdentity, VolumeTrouble};
use holdfast_cluster::handle::Cluster;
use holdfast_cluster::members::Member;
use holdfast_cluster::state::{NodeEnd, NodeRecord, NodeStatus, State};
use holdfast_host::fence::{FenceFailure, FenceLog, FenceMeans, FenceRecord};
use holdfast_node::{Node, storage_health};
use holdfast_proto::pb::doctor::Serving;
use holdfast_proto::types::{NodeId, VolumeId};

use super::pb::fencing::Means;
use super::pb::node::Standing;
use super::service::{NodeView, VolumesView};
use super::{addresses, pb};

/// Delegated directories of one node that the status names.
const DELEGATED_PATHS_MAX: usize = 10;

/// Status of a node that waits for its storage, for a quorum, or to be added.
pub(super) fn status_before_join(
    node: NodeId,
    waits: bool,
    storage: &dyn VolumesView,
) -> pb::StatusReply {
    let trouble = |(volume, why): (VolumeId, String)| pb::MissingVolume { volume: volume.0, why };
    pb::StatusReply {
        node: node.0,
        waits_to_be_added: waits,
        waits_for_storage: !storage.are_found(),
        missing_volumes: storage.troubles().into_iter().map(trouble).collect(),
        ..pb::StatusReply::default()
    }
}

/// Status from the local replica, which may lag; the reply contains the index that it has applied.
/// `reports` has what the nodes say about themselves.
pub(super) fn status_of(
    cluster: &dyn Cluster,
    mut leader: Option<NodeId>,
    reports: &BTreeMap<NodeId, Serving>,
    view: &dyn NodeView,
    fencings: &FenceLog,
) -> pb::StatusReply {
    let life = cluster.life();
    let applied = cluster.applied();
    let state = cluster.state();
    let info = state.cluster();
    let members = cluster.members();
    let mut nodes = nodes_of(&state, &members, reports);
    if !cluster.node_lease().is_connected() {
        let answers = |node: NodeId| node == life.node || reports.contains_key(&node);
        doubt_silent_nodes(&mut nodes, answers);
        leader = leader.filter(|leader| answers(*leader));
    }
    pb::StatusReply {
        node: life.node.0,
        incarnation: life.incarnation.0,
        serving: view.is_serving(),
        withdrawn: view.is_withdrawn(),
        leader: leader.map_or(0, |node| node.0),
        applied,
        cluster_id: info.map(|info| info.cluster_id.0.to_vec()).unwrap_or_default(),
        cluster_name: info.map(|info| info.name.clone()).unwrap_or_default(),
        nodes,
        opens: state.open_count() as u64,
        sessions: state.sessions().count() as u64,
        users: state.users().count() as u64,
        shares: state.shares().count() as u64,
        fencings: fencings.records().iter().map(fencing_of).collect(),
        encryption_required: info.is_some_and(|info| info.encrypt_data),
        unencrypted_accepted: !state.rejects_unencrypted(),
        fencing_failures: fencings
            .failures()
            .iter()
            // For the others, another node has brought the proof.
            .filter(|failure| match failure.volume {
                Some(volume) => !state.is_cut_off(failure.life, volume),
                None => !state.has_ended(failure.life),
            })
            .map(failure_of)
            .collect(),
        addresses: addresses::list(&state),
        certificate_until_micros: micros(view.certificates().map(|until| until.node)),
        authority_until_micros: micros(view.certificates().map(|until| until.authority)),
        unreached: Vec::new(),
        timed_volumes: state.timed_volumes().iter().map(|volume| volume.0).collect(),
        waits_to_be_added: false,
        outdated_nodes: outdated(&state),
        arbiter: view.is_arbiter(),
        log_trouble: view.log_trouble().unwrap_or_default(),
        listen_trouble: view.listen_trouble().unwrap_or_default(),
        in_domain: state.domain().is_some(),
        waits_for_storage: false,
        missing_volumes: Vec::new(),
        unfit_volumes: state
            .unfit_volumes()
            .iter()
            .map(|unfit| pb::UnfitVolume { volume: unfit.volume.0, why: unfit.why.clone() })
            .collect(),
    }
}

/// Shows live nodes that do not answer as unknown. Without a quorum the log cannot record the end of a node.
fn doubt_silent_nodes(nodes: &mut [pb::Node], answers: impl Fn(NodeId) -> bool) {
    for node in nodes {
        if node.standing() == Standing::Live && !answers(NodeId(node.id)) {
            node.set_standing(Standing::Unknown);
            node.detail = "it does not answer".to_owned();
        }
    }
}

/// Nodes whose program knows an older version than another node's.
fn outdated(state: &State) -> Vec<u64> {
    let known = || state.nodes().map(|(node, record)| (node.0, record.identity.known_version()));
    let newest = known().map(|(_, version)| version).max();
    known().filter(|(_, version)| Some(*version) < newest).map(|(node, _)| node).collect()
}

/// Converts a member that does not answer, and the reason.
pub(super) fn unreached_of((member, why): (Member, String)) -> pb::Unreached {
    pb::Unreached { node: member.node.0, address: member.address, why }
}

/// Every node that has joined, and every member that has not, by id.
fn nodes_of(
    state: &State,
    members: &[Member],
    reports: &BTreeMap<NodeId, Serving>,
) -> Vec<pb::Node> {
    let role = |id: NodeId| match members.iter().find(|member| member.node == id) {
        Some(Member { arbiter: true, votes: true, .. }) => "arbiter",
        Some(Member { votes: true, .. }) => "votes",
        Some(_) => "learns",
        None => "removed",
    };
    let mut nodes: Vec<pb::Node> =
        state.nodes().map(|(id, record)| node_of(state, id, record)).collect();
    let strangers = members.iter().filter(|member| state.node(member.node).is_none());
    nodes.extend(strangers.map(|member| pb::Node {
        id: member.node.0,
        detail: match member.arbiter {
            true => "it votes, and serves nobody".to_owned(),
            false => "it has not joined yet".to_owned(),
        },
        peer_address: member.address.clone(),
        ..pb::Node::default()
    }));
    nodes.sort_by_key(|node| node.id);
    for node in &mut nodes {
        node.role = role(NodeId(node.id)).to_owned();
        // The node may have ended since it answered.
        let is_live = node.standing() == Standing::Live;
        if let Some(report) = reports.get(&NodeId(node.id)).filter(|_| is_live) {
            node.withdrawn = report.withdrawn;
            node.troubles = report.troubles.clone();
            node.program = report.program.clone();
        }
    }
    nodes
}

fn node_of(state: &State, id: NodeId, record: &NodeRecord) -> pb::Node {
    let (standing, detail) = match &record.status {
        NodeStatus::Live => (Standing::Live, String::new()),
        NodeStatus::Suspected { fencer } => (Standing::Suspected, awaited(record, *fencer)),
        NodeStatus::Ended(NodeEnd::Fenced(proof)) => {
            (Standing::Fenced, proof_of(proof, &record.identity))
        }
        NodeStatus::Ended(NodeEnd::Left) => (Standing::Left, String::new()),
    };
    let life = record.life(id);
    let delegated = || state.delegations().map(|(_, it)| it).filter(|it| it.holder == life);
    pb::Node {
        id: id.0,
        name: record.identity.name.clone(),
        incarnation: record.incarnation.0,
        standing: standing.into(),
        detail,
        smb_address: record.identity.smb_address.clone(),
        peer_address: record.identity.peer_address.clone(),
        pid: record.identity.pid,
        opens: state.node_opens(life).count() as u64,
        sessions: state.node_sessions(life).count() as u64,
        delegations: delegated().count() as u64,
        delegated_paths: delegated()
            .take(DELEGATED_PATHS_MAX)
            .map(|it| format!("/{}", it.place.path))
            .collect(),
        volume_troubles: record.volume_troubles.iter().map(volume_trouble_of).collect(),
        unproven_volumes: record.left.iter().map(|volume| volume.0).collect(),
        ..pb::Node::default()
    }
}

fn volume_trouble_of(trouble: &VolumeTrouble) -> pb::VolumeTrouble {
    let state = storage_health::state_name(trouble.kind).to_owned();
    pb::VolumeTrouble { volume: trouble.volume.0, state, why: trouble.why.clone() }
}

/// Shows the answering node's volumes as they are now. The log lags, and records nothing without a quorum.
pub(super) fn show_own_volumes(status: &mut pb::StatusReply, node: &Node) {
    let troubles = node.storage.troubles(node.clock.boot());
    if let Some(own) = status.nodes.iter_mut().find(|own| own.id == status.node) {
        own.volume_troubles = troubles.iter().map(volume_trouble_of).collect();
    }
}

/// The proof that the opens of a suspected node wait for.
pub(super) fn awaited(record: &NodeRecord, fencer: NodeId) -> String {
    let left: Vec<String> = record.left.iter().map(|volume| volume.0.to_string()).collect();
    match left.as_slice() {
        [] => format!("node {} is to bring the proof", fencer.0),
        [one] => format!("node {} is to bring the proof for volume {one}", fencer.0),
        _ => format!("node {} is to bring the proofs for volumes {}", fencer.0, left.join(", ")),
    }
}

pub(super) fn proof_of(proof: &FenceProof, identity: &NodeIdentity) -> String {
    match proof {
        FenceProof::ProcessEnded { pid, lock_dropped: true } => {
            format!("process {pid} has ended and its lock has dropped")
        }
        FenceProof::ProcessEnded { pid, lock_dropped: false } => format!("process {pid} has ended"),
        FenceProof::Rejoined => "it joined again".to_owned(),
        FenceProof::HostRebooted => "its host has booted since".to_owned(),
        FenceProof::Command { .. } if identity.watchdog_seconds > 0 => {
            "by a fence method or its watchdog device".to_owned()
        }
        FenceProof::Command { .. } if !identity.storage_clients.is_empty() => {
            "its storage clients were evicted, or are gone".to_owned()
        }
        FenceProof::Command { exit_status } => format!("fence command, exit status {exit_status}"),
        FenceProof::LeaseOver => "without a proof: its lease was over".to_owned(),
    }
}

fn fencing_of(record: &FenceRecord) -> pb::Fencing {
    let mut fencing = pb::Fencing {
        node: record.life.node.0,
        incarnation: record.life.incarnation.0,
        pid: record.pid,
        asked_micros: micros(Some(record.asked)),
        ..pb::Fencing::default()
    };
    match &record.means {
        FenceMeans::Process(end) => {
            fencing.killed_micros = micros(end.killed);
            fencing.exited_micros = micros(end.exited);
            fencing.lock_dropped_micros = micros(end.lock_dropped);
        }
        FenceMeans::HostRebooted => fencing.set_means(Means::HostRebooted),
        FenceMeans::Watchdog { .. } => fencing.set_means(Means::Watchdog),
        FenceMeans::Command(proof) => {
            fencing.set_means(Means::Command);
            fencing.command = Some(pb::FenceCommandRun {
                program: proof.program.clone(),
                started_micros: micros(Some(proof.started)),
                ended_micros: micros(Some(proof.ended)),
                exit_status: proof.exit_status,
                attempt: proof.attempt,
                volume: proof.volume.map_or(0, |volume| volume.0),
            });
        }
    }
    fencing
}

pub(super) fn failure_of(failure: &FenceFailure) -> pb::FencingFailure {
    pb::FencingFailure {
        node: failure.life.node.0,
        incarnation: failure.life.incarnation.0,
        attempts: failure.attempts,
        last_micros: micros(Some(failure.last)),
        why: failure.why.clone(),
        volume: failure.volume.map_or(0, |volume| volume.0),
    }
}

fn micros(time: Option<Duration>) -> u64 {
    time.map_or(0, |time| u64::try_from(time.as_micros()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use holdfast_cluster::command::Command;
    use holdfast_node::testing::LocalCluster;

    use super::*;

    #[test]
    fn only_live_nodes_are_reported_as_drained() {
        let cluster = LocalCluster::new();
        cluster.join(NodeId(2));
        let told = || {
            let report = Serving { withdrawn: true, ..Serving::default() };
            let reports = BTreeMap::from([(NodeId(2), report)]);
            let nodes = nodes_of(&cluster.state(), &cluster.members(), &reports);
            nodes.iter().map(|node| node.withdrawn).collect::<Vec<_>>()
        };
        assert_eq!(told(), [false, true]);
        let life = cluster.state().node(NodeId(2)).unwrap().life(NodeId(2));
        cluster.apply(Command::SuspectNode { life, fencer: NodeId(1) });
        assert_eq!(told(), [false, false]);
    }
}
