//! The status reply: one node's view of its cluster.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use holdfast_cluster::command::{FenceProof, VolumeTrouble};
use holdfast_cluster::handle::Cluster;
use holdfast_cluster::members::MemberInfo;
use holdfast_cluster::peer_address::PeerAddress;
use holdfast_cluster::raft::StartupView;
use holdfast_cluster::state::DelegationScope;
use holdfast_cluster::state::{ClusterState, IncarnationEnd, NodeRecord, NodeStatus};
use holdfast_cluster::version;
use holdfast_host::build_info;
use holdfast_host::fence::{FenceEvidence, FenceFailure, FenceHistory, FenceRecord};
use holdfast_node::snapshots;
use holdfast_node::{Node, storage_health};
use holdfast_proto::pb::doctor::{Serving, VolumeCondition};
use holdfast_proto::types::{NodeId, VolumeId};
use prost::Message;

use super::contacts::{self, ContactTable};
use super::pb::contact::State;
use super::pb::fencing::Means;
use super::pb::node::Standing;
use super::service::{JoinedNode, VolumesView};
use super::snapshot_records;
use super::{addresses, moving_volumes, nodes, pb, peer_responder};

/// Maximum number of one node's delegated directories that the status lists.
const DELEGATED_PATHS_MAX: usize = 10;

impl pb::Node {
    /// The address of the node's host, as the other nodes know it. None if the status has none.
    pub fn host(&self) -> Option<IpAddr> {
        self.peer_address.parse::<SocketAddr>().ok().map(|address| address.ip())
    }

    /// `address` after the node's DNS name, if it has one: `host1.example.org (192.0.2.1)`.
    pub fn with_dns_name(&self, address: &str) -> String {
        match (self.dns_name.as_str(), self.host()) {
            ("", _) => address.to_owned(),
            (name, None) => name.to_owned(),
            (name, Some(_)) => format!("{name} ({address})"),
        }
    }

    /// An address at which clients can connect. For a node that listens on all addresses, this is that of its host.
    pub fn client_address(&self) -> String {
        match (self.smb_address.parse::<SocketAddr>(), self.host()) {
            (Ok(listen), Some(host))
                if listen.ip().is_unspecified() && (listen.is_ipv6() || host.is_ipv4()) =>
            {
                SocketAddr::new(host, listen.port()).to_string()
            }
            _ => self.smb_address.clone(),
        }
    }
}

/// Status of a node that waits for its storage, for a quorum, for the update of other nodes, or to be added.
pub(super) fn status_before_join(
    node: NodeId,
    waits_to_be_added: bool,
    storage: &dyn VolumesView,
    view: &StartupView,
) -> pb::StatusReply {
    let trouble =
        |(volume, reason): (VolumeId, String)| pb::MissingVolume { volume: volume.0, why: reason };
    let outdated_nodes: Vec<u64> = view.missing_updates().iter().map(|node| node.0).collect();
    pb::StatusReply {
        node: node.0,
        waits_to_be_added,
        waits_for_storage: outdated_nodes.is_empty() && !storage.are_all_found(),
        outdated_nodes,
        missing_volumes: storage.troubles().into_iter().map(trouble).collect(),
        program: build_info::VERSION.to_owned(),
        commit: build_info::commit().to_owned(),
        machine_version: version::NEWEST,
        ..pb::StatusReply::default()
    }
}

/// Status from the local replica, which may lag, and from what the other members report.
pub(super) async fn status_after_join(
    joined: &JoinedNode,
    fence_log: &FenceHistory,
) -> pb::StatusReply {
    let JoinedNode { cluster, view, node, .. } = joined;
    let started_at = node.clock.boot();
    // Concurrent, so that unresponsive nodes cost only one timeout.
    let (mut leader, mut unreached, ()) =
        tokio::join!(view.leader(), view.unreachable_members(), contacts::refresh(joined));
    let contacts = joined.contacts.table();
    let now = node.clock.boot();
    let own_id = cluster.incarnation().node;
    let state_of = |id: &NodeId| contacts.get(id).map(|record| record.state(now));
    // A recent report stands in for a missing one, so that the problems of a busy node do not come and go.
    let mut reports: BTreeMap<NodeId, Serving> = contacts
        .iter()
        .filter(|(id, _)| matches!(state_of(id), Some(State::Reached | State::Retrying)))
        .filter_map(|(id, record)| Some((*id, record.report.clone()?)))
        .collect();
    if view.is_arbiter() {
        // An arbiter has no lease that would bridge a slow reply.
        unreached.retain(|(member, _)| state_of(&member.node) != Some(State::Reached));
    } else {
        reports.insert(own_id, peer_responder::report(joined));
    }
    let is_responsive = |id: NodeId| {
        let replies = match view.is_arbiter() {
            true => unreached.iter().all(|(member, _)| member.node != id),
            false => contacts.get(&id).is_some_and(|record| record.has_replied_since(started_at)),
        };
        id == own_id || replies && reports.contains_key(&id)
    };
    let mut unresponsive = Vec::new();
    if !cluster.node_lease().is_connected() {
        unresponsive.extend(nodes::live_nodes(&cluster.state()).filter(|id| !is_responsive(*id)));
        // Raft keeps its last leader when the quorum is lost. Only an arbiter, which has no lease, must go by that.
        leader = leader.filter(|leader| view.is_arbiter() && is_responsive(*leader));
    }
    let mut status = build_status(joined, leader, &reports, fence_log);
    mark_unknown(&mut status.nodes, &unresponsive);
    add_contacts(&mut status, &contacts, &reports, now, node.clock.wall());
    mark_refused(&mut status.nodes, &view.refused_nodes(), &reports);
    add_maintenance(&mut status, &reports, joined.maintenance.get(now));
    add_share_conditions(&mut status, &reports);
    refresh_local_volumes(&mut status, node);
    status.outdated_nodes = outdated_nodes(&status.nodes);
    status.unreached = unreached.into_iter().map(unreachable_to_proto).collect();
    status
}

/// Only a join records an IP address in the log, and an arbiter never joins.
fn add_connected_addresses(nodes: &mut [pb::Node], joined: &JoinedNode) {
    for node in nodes.iter_mut().filter(|node| node.host().is_none()) {
        if let Some(address) = joined.view.connected_address(NodeId(node.id)) {
            node.peer_address = address.to_string();
        }
    }
}

/// `reports` are the members' own reports.
fn build_status(
    joined: &JoinedNode,
    leader: Option<NodeId>,
    reports: &BTreeMap<NodeId, Serving>,
    fence_log: &FenceHistory,
) -> pb::StatusReply {
    let cluster = &*joined.cluster;
    let view = &*joined.view;
    let incarnation = cluster.incarnation();
    let applied = cluster.applied_index();
    let state = cluster.state();
    let info = state.cluster();
    let members = cluster.members();
    let mut nodes = list_nodes(&state, &members, reports);
    add_connected_addresses(&mut nodes, joined);
    pb::StatusReply {
        next_node_id: next_node_id(&members, &state),
        work: Some(joined.log_metrics.with_storage_work()),
        node: incarnation.node.0,
        incarnation: incarnation.number.0,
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
        fencings: fence_log.records().iter().map(fencing_to_proto).collect(),
        encryption_required: info.is_some_and(|info| info.encrypt_data),
        encryption: state.encryption_rule().name().to_owned(),
        unencrypted_accepted: !state.rejects_unencrypted(),
        fencing_failures: fence_log
            .failures()
            .iter()
            // Omit failures for which another node has since committed a proof.
            .filter(|failure| match failure.volume {
                Some(volume) => !state.is_fenced_on(failure.incarnation, volume),
                None => !state.has_ended(failure.incarnation),
            })
            .map(failure_to_proto)
            .collect(),
        addresses: addresses::list(&state),
        moving_volumes: moving_volumes::list(&state),
        standby: false,
        lease_millis: remaining_lease(joined).as_millis() as u64,
        certificate_until_micros: to_micros(view.certificate_validity().map(|until| until.node)),
        authority_until_micros: to_micros(view.certificate_validity().map(|until| until.ca)),
        unreached: Vec::new(),
        timed_volumes: state.timed_volumes().iter().map(|volume| volume.0).collect(),
        waits_to_be_added: false,
        outdated_nodes: Vec::new(),
        arbiter: view.is_arbiter(),
        log_trouble: view.log_trouble().unwrap_or_default(),
        listen_trouble: view.listen_trouble().unwrap_or_default(),
        in_domain: state.domain().is_some(),
        waits_for_storage: false,
        program: build_info::VERSION.to_owned(),
        commit: build_info::commit().to_owned(),
        machine_version: version::NEWEST,
        active_machine_version: state.version(),
        missing_volumes: Vec::new(),
        incomplete_snapshots: snapshot_records::incomplete(&state),
        future_snapshots: snapshot_records::in_future(&state, snapshots::now(&joined.node)),
        volumes_with_other_storage: volumes_with_other_storage(cluster, &state),
        unfit_volumes: state
            .unfit_volumes()
            .iter()
            .map(|unfit| pb::UnfitVolume { volume: unfit.volume.0, why: unfit.reason.clone() })
            .collect(),
    }
}

fn next_node_id(members: &[MemberInfo], state: &ClusterState) -> u64 {
    let used_ids = members.iter().map(|member| member.node).chain(state.removed_nodes());
    used_ids.max().map_or(0, |id| id.0 + 1)
}

/// The volumes of which this node has only a copy.
fn volumes_with_other_storage(
    cluster: &dyn Cluster,
    state: &ClusterState,
) -> Vec<pb::MissingVolume> {
    let node = cluster.incarnation().node;
    let troubles = state.node(node).into_iter().flat_map(|record| &record.volume_troubles);
    troubles
        .filter(|trouble| state.has_other_storage(trouble.volume, node))
        .map(|trouble| pb::MissingVolume { volume: trouble.volume.0, why: trouble.reason.clone() })
        .collect()
}

/// Shows unresponsive live nodes as unknown. Without a quorum the log cannot record the end of an
/// incarnation.
fn mark_unknown(nodes: &mut [pb::Node], unresponsive: &[NodeId]) {
    for node in nodes {
        if node.standing() == Standing::Live && unresponsive.contains(&NodeId(node.id)) {
            node.set_standing(Standing::Unknown);
            node.detail = "it does not answer".to_owned();
        }
    }
}

/// A refused node ends at the first refusal, so only one member may know of it.
fn mark_refused(
    nodes: &mut [pb::Node],
    refused_here: &[NodeId],
    reports: &BTreeMap<NodeId, Serving>,
) {
    for node in nodes.iter_mut().filter(|node| node.contact_state() != Some(State::Reached)) {
        node.is_refused = refused_here.contains(&NodeId(node.id))
            || reports.values().any(|report| report.refused_nodes.contains(&node.id));
    }
}

/// Adds the last contact with each member, and what only that shows: the version of an arbiter, and broken links.
/// `now` is on the boot clock, and `wall` is the same moment as a time since the Unix epoch.
fn add_contacts(
    status: &mut pb::StatusReply,
    contacts: &ContactTable,
    reports: &BTreeMap<NodeId, Serving>,
    now: Duration,
    wall: Duration,
) {
    let own_id = status.node;
    let is_steady =
        |id: u64| id == own_id || contacts.get(&NodeId(id)).is_some_and(|it| it.is_steady(now));
    for node in status.nodes.iter_mut().filter(|node| node.role != "removed") {
        if node.id == own_id {
            let state = State::Reached.into();
            let last_reply_micros = to_micros(Some(wall));
            node.contact = Some(pb::Contact { state, last_reply_micros, ..Default::default() });
            if node.is_arbiter() {
                node.program.clone_from(&status.program);
                node.commit.clone_from(&status.commit);
                node.machine_version = status.machine_version;
            }
            continue;
        }
        let record = contacts.get(&NodeId(node.id)).cloned().unwrap_or_default();
        node.contact = Some(record.to_proto(now, wall));
        if let Some(report) = reports.get(&NodeId(node.id)).filter(|_| is_steady(node.id)) {
            let lost = report.lost_voters.iter().copied();
            node.broken_links = lost.filter(|other| is_steady(*other)).collect();
        }
        if node.is_arbiter() {
            node.machine_version = record.machine_version.unwrap_or(0);
            if let Some(report) = &record.report {
                node.program.clone_from(&report.program);
                node.commit.clone_from(&report.commit);
            }
            if record.state(now) != State::Reached {
                "it does not answer".clone_into(&mut node.detail);
            }
        }
    }
}

/// Adds the reports of the hosts' maintenance services. They also hold for a node whose incarnation has ended.
fn add_maintenance(
    status: &mut pb::StatusReply,
    reports: &BTreeMap<NodeId, Serving>,
    own: Option<pb::MaintenanceReport>,
) {
    let reported_by = |id| {
        let encoded = reports.get(&NodeId(id))?.maintenance.as_deref()?;
        let decoded = pb::MaintenanceReport::decode(encoded);
        decoded.inspect_err(|error| tracing::debug!(id, %error, "bad maintenance report")).ok()
    };
    for node in &mut status.nodes {
        node.maintenance = if node.id == status.node { own.clone() } else { reported_by(node.id) };
    }
}

fn add_share_conditions(status: &mut pb::StatusReply, reports: &BTreeMap<NodeId, Serving>) {
    for node in &mut status.nodes {
        let Some(report) = reports.get(&NodeId(node.id)) else { continue };
        match pb::ShareStorageReply::decode(&report.share_conditions[..]) {
            Ok(decoded) => node.share_conditions = decoded.conditions,
            Err(error) => tracing::debug!(id = node.id, %error, "bad conditions of shares"),
        }
    }
}

fn remaining_lease(joined: &JoinedNode) -> Duration {
    let lease = joined.cluster.node_lease();
    let now = joined.node.clock.boot();
    if lease.is_valid_at(now) { lease.deadline().saturating_sub(now) } else { Duration::ZERO }
}

/// Members that support an older state machine version than some other member.
fn outdated_nodes(nodes: &[pb::Node]) -> Vec<u64> {
    let known = || nodes.iter().filter(|node| node.machine_version != 0);
    let newest = known().map(|node| node.machine_version).max();
    known().filter(|node| Some(node.machine_version) < newest).map(|node| node.id).collect()
}

/// Converts an unreachable member, and the reason.
fn unreachable_to_proto((member, reason): (MemberInfo, String)) -> pb::Unreached {
    pb::Unreached { node: member.node.0, address: member.address, why: reason }
}

/// Every node that has joined, and every member that has not, by id.
fn list_nodes(
    state: &ClusterState,
    members: &[MemberInfo],
    reports: &BTreeMap<NodeId, Serving>,
) -> Vec<pb::Node> {
    let role = |id: NodeId| match members.iter().find(|member| member.node == id) {
        Some(MemberInfo { is_arbiter: true, is_voter: true, .. }) => "arbiter",
        Some(MemberInfo { is_voter: true, .. }) => "votes",
        Some(_) => "learns",
        None => "removed",
    };
    let mut nodes: Vec<pb::Node> =
        state.nodes().map(|(id, record)| node_to_proto(state, id, record)).collect();
    let never_joined = members.iter().filter(|member| state.node(member.node).is_none());
    nodes.extend(never_joined.map(|member| pb::Node {
        id: member.node.0,
        detail: match member.is_arbiter {
            true => "it votes, and accepts no clients".to_owned(),
            false => "it has not joined yet".to_owned(),
        },
        peer_address: member.address.clone(),
        dns_name: match member.address.parse() {
            Ok(PeerAddress::Name { name, .. }) => name.to_string(),
            _ => String::new(),
        },
        ..pb::Node::default()
    }));
    nodes.sort_by_key(|node| node.id);
    for node in &mut nodes {
        node.role = role(NodeId(node.id)).to_owned();
        // The incarnation may have ended since the node replied.
        let is_current = node.standing() == Standing::Live || node.is_arbiter();
        if let Some(report) = reports.get(&NodeId(node.id)).filter(|_| is_current) {
            node.serves = Some(report.serves && !report.lacks_storage);
            node.volume_conditions = report.volumes.iter().map(condition_to_proto).collect();
            node.withdrawn = report.withdrawn;
            // A node of release 0.5 does not report `draining`.
            node.draining =
                report.draining || report.withdrawn && !report.awaited_clients.is_empty();
            node.awaited_clients = report.awaited_clients.clone();
            node.cut_off_clients = report.cut_off_clients.clone();
            node.troubles = report.troubles.clone();
            node.program = report.program.clone();
            node.commit = report.commit.clone();
        }
    }
    nodes
}

fn node_to_proto(state: &ClusterState, id: NodeId, record: &NodeRecord) -> pb::Node {
    let (standing, detail) = match &record.status {
        NodeStatus::Live => (Standing::Live, String::new()),
        NodeStatus::Suspected { fencer } => {
            (Standing::Suspected, describe_pending_fence(record, *fencer))
        }
        NodeStatus::Ended(IncarnationEnd::Fenced(proof)) => {
            (Standing::Fenced, describe_proof(state, id, proof))
        }
        NodeStatus::Ended(IncarnationEnd::Left) => (Standing::Left, String::new()),
    };
    let incarnation = record.node_incarnation(id);
    let delegated = || state.delegations().map(|(_, it)| it).filter(|it| it.holder == incarnation);
    pb::Node {
        id: id.0,
        name: record.identity.name.clone(),
        incarnation: record.incarnation.0,
        standing: standing.into(),
        detail,
        smb_address: record.identity.smb_address.clone(),
        peer_address: record.identity.peer_address.clone(),
        dns_name: record.identity.dns_name.clone(),
        pid: record.identity.pid,
        machine_version: record.identity.supported_version(),
        opens: state.node_open_count(incarnation) as u64,
        sessions: state.node_sessions(incarnation).count() as u64,
        delegations: delegated().count() as u64,
        delegated_paths: delegated()
            .take(DELEGATED_PATHS_MAX)
            .map(|it| match it.scope {
                DelegationScope::Directory => format!("/{}", it.location.path),
                DelegationScope::Tree if it.is_whole_volume() => "/**".to_owned(),
                DelegationScope::Tree => format!("/{}/**", it.location.path),
            })
            .collect(),
        volume_troubles: record.volume_troubles.iter().map(volume_trouble_to_proto).collect(),
        unproven_volumes: record.unfenced_volumes.iter().map(|volume| volume.0).collect(),
        ..pb::Node::default()
    }
}

fn condition_to_proto(condition: &VolumeCondition) -> pb::VolumeCondition {
    pb::VolumeCondition {
        volume: condition.volume,
        available_bytes: condition.available_bytes,
        total_bytes: condition.total_bytes,
        used_bytes: condition.used_bytes,
        snapshot_failure: condition.snapshot_failure.clone(),
        unreadable_entries: condition.unreadable_entries.clone(),
        unreadable_count: condition.unreadable_count,
    }
}

fn volume_trouble_to_proto(trouble: &VolumeTrouble) -> pb::VolumeTrouble {
    let state = storage_health::state_name(trouble.kind).to_owned();
    pb::VolumeTrouble { volume: trouble.volume.0, state, why: trouble.reason.clone() }
}

/// Adds the current state of the local node's volumes. The log lags, and records nothing without a quorum.
fn refresh_local_volumes(status: &mut pb::StatusReply, node: &Node) {
    status.standby = node.is_standby() && node.cluster.node_lease().is_valid_at(node.clock.boot());
    let troubles = node.storage_health.troubles(node.clock.boot());
    if let Some(local) = status.nodes.iter_mut().find(|local| local.id == status.node) {
        local.volume_troubles = troubles.iter().map(volume_trouble_to_proto).collect();
    }
}

/// Describes which fence proof the opens of a suspected node wait for.
pub(super) fn describe_pending_fence(record: &NodeRecord, fencer: NodeId) -> String {
    let unfenced_volumes: Vec<String> =
        record.unfenced_volumes.iter().map(|volume| volume.0.to_string()).collect();
    match unfenced_volumes.as_slice() {
        [] => format!("node {} is fencing it", fencer.0),
        [one] => format!("node {} is fencing it from volume {one}", fencer.0),
        _ => {
            format!("node {} is fencing it from volumes {}", fencer.0, unfenced_volumes.join(", "))
        }
    }
}

/// Describes the proof that has ended the latest incarnation of `node`.
pub(super) fn describe_proof(state: &ClusterState, node: NodeId, proof: &FenceProof) -> String {
    let identity = state.node(node).map(|record| record.identity.clone()).unwrap_or_default();
    let needs_command =
        identity.requires_fence_command || !identity.fence_command_volumes.is_empty();
    let has_device = state.moving_volumes().any(|volume| volume.host(node).is_some());
    match proof {
        FenceProof::ProcessEnded { pid, lock_dropped: true } => {
            format!("process {pid} has exited and released its lock")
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
        FenceProof::Command { .. } if has_device && !needs_command => {
            "the device keeps it out of its moving volumes".to_owned()
        }
        FenceProof::Command { exit_status } => format!("fence command, exit status {exit_status}"),
        FenceProof::LeaseExpired => "without a proof: its node lease has expired".to_owned(),
    }
}

fn fencing_to_proto(record: &FenceRecord) -> pb::Fencing {
    let mut fencing = pb::Fencing {
        node: record.incarnation.node.0,
        incarnation: record.incarnation.number.0,
        pid: record.pid,
        asked_micros: to_micros(Some(record.requested_at)),
        ..pb::Fencing::default()
    };
    match &record.evidence {
        FenceEvidence::Process(end) => {
            fencing.killed_micros = to_micros(end.killed_at);
            fencing.exited_micros = to_micros(end.exited_at);
            fencing.lock_dropped_micros = to_micros(end.lock_released_at);
        }
        FenceEvidence::HostRebooted => fencing.set_means(Means::HostRebooted),
        FenceEvidence::Watchdog { .. } => fencing.set_means(Means::Watchdog),
        FenceEvidence::Command(proof) => {
            fencing.set_means(Means::Command);
            fencing.command = Some(pb::FenceCommandRun {
                program: proof.program.clone(),
                started_micros: to_micros(Some(proof.started_at)),
                ended_micros: to_micros(Some(proof.ended_at)),
                exit_status: proof.exit_status,
                attempt: proof.attempt,
                volume: proof.volume.map_or(0, |volume| volume.0),
            });
        }
    }
    fencing
}

pub(super) fn failure_to_proto(failure: &FenceFailure) -> pb::FencingFailure {
    pb::FencingFailure {
        node: failure.incarnation.node.0,
        incarnation: failure.incarnation.number.0,
        attempts: failure.attempts,
        last_micros: to_micros(Some(failure.last_attempt_at)),
        why: failure.reason.clone(),
        volume: failure.volume.map_or(0, |volume| volume.0),
    }
}

pub(super) fn to_micros(time: Option<Duration>) -> u64 {
    time.map_or(0, |time| u64::try_from(time.as_micros()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use holdfast_cluster::command::{ClusterCommand, Command};
    use holdfast_node::testing::SingleNodeCluster;

    use super::*;

    #[test]
    fn an_arbiter_that_an_update_has_left_out_is_outdated() {
        let outdated = |arbiter_version| {
            let server = pb::Node { id: 1, machine_version: 24, ..pb::Node::default() };
            let arbiter = pb::Node { id: 3, role: "arbiter".to_owned(), ..pb::Node::default() };
            let mut status =
                pb::StatusReply { node: 1, nodes: vec![server, arbiter], ..Default::default() };
            let mut contacts = ContactTable::new();
            contacts.entry(NodeId(3)).or_default().machine_version = arbiter_version;
            add_contacts(&mut status, &contacts, &BTreeMap::new(), Duration::ZERO, Duration::ZERO);
            outdated_nodes(&status.nodes)
        };
        assert_eq!(outdated(Some(23)), [3]);
        assert!(outdated(Some(24)).is_empty() && outdated(None).is_empty());
    }

    #[test]
    fn only_live_nodes_are_reported_as_drained() {
        let cluster = SingleNodeCluster::new();
        cluster.join(NodeId(2));
        let drained_flags = || {
            let report = Serving { withdrawn: true, ..Serving::default() };
            let reports = BTreeMap::from([(NodeId(2), report)]);
            let nodes = list_nodes(&cluster.state(), &cluster.members(), &reports);
            nodes.iter().map(|node| node.withdrawn).collect::<Vec<_>>()
        };
        assert_eq!(drained_flags(), [false, true]);
        let incarnation = cluster.state().node(NodeId(2)).unwrap().node_incarnation(NodeId(2));
        cluster.apply(Command::Cluster(ClusterCommand::SuspectNode {
            incarnation,
            fencer: NodeId(1),
        }));
        assert_eq!(drained_flags(), [false, false]);
    }
}
