//! Joins, suspicions and fences: an incarnation ends only with a proof for each volume that it can change.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use holdfast_cluster::command::{
    ClusterCommand, Command, FenceProof, NodeIdentity, NodeIncarnation, VolumeTrouble,
};
use holdfast_cluster::effect::Effect;
use holdfast_cluster::outcome::CommandRefusal::{
    InUse, InvalidParameter, NodeGone, NodeLives, NotFound, OldVersion, OtherDirectory, Removed,
};
use holdfast_cluster::state::{ClusterState, IncarnationEnd, NodeRecord, NodeStatus, limits};
use holdfast_cluster::version;
use holdfast_proto::types::{NodeId, VolumeId};

use super::{LogTransition, Obstacles, server_of};
use crate::commands::VOLUMES;
use crate::since;

pub fn add_obstacles(step: &LogTransition<'_>, obstacles: &mut Obstacles) {
    let state = step.before;
    match step.command() {
        Command::Cluster(ClusterCommand::JoinNode { node, identity, proof }) => {
            add_join_obstacles(step, *node, identity, proof, obstacles)
        }
        Command::Cluster(ClusterCommand::LeaveNode { incarnation }) => {
            obstacles.add_if(*incarnation != step.submitter(), InvalidParameter)
        }
        Command::Cluster(ClusterCommand::RemoveNode { node }) => {
            let Some(record) = state.node(*node) else { return };
            obstacles.add_if(
                !record.has_ended() && record.node_incarnation(*node) != step.submitter(),
                NodeLives,
            );
            obstacles
                .add_if(!state.nodes().any(|(id, other)| id != *node && !other.has_ended()), InUse);
        }
        Command::Cluster(
            ClusterCommand::SuspectNode { incarnation, fencer }
            | ClusterCommand::RecordFencing { incarnation, fencer, .. },
        ) => {
            obstacles.add_if(!state.is_current(*incarnation), NodeGone);
            obstacles.add_if(state.node(*fencer).is_none(), NotFound);
        }
        Command::Cluster(ClusterCommand::ClearSuspicion { incarnation }) => obstacles.add_if(
            !state.is_active(*incarnation) || state.is_being_fenced(*incarnation),
            NodeGone,
        ),
        Command::Cluster(ClusterCommand::FenceNode { incarnation, proof, volumes })
            if !state.has_ended(*incarnation) =>
        {
            obstacles.add_if(!state.is_current(*incarnation), NotFound);
            obstacles.add_if(volumes.len() > limits::FENCE_PROOF_VOLUMES, InvalidParameter);
            obstacles.add_if(
                unfenced_after(state, incarnation.node, proof, volumes).is_none(),
                NodeLives,
            );
        }
        Command::Cluster(ClusterCommand::ReportVolumes { troubles }) => {
            obstacles.add_if(!is_within_limits(troubles), InvalidParameter);
            let record = state.node(step.submitter().node);
            obstacles.add_if(record.is_none(), NotFound);
            obstacles.add_if(
                step.submitter().number.0 == 0 && record.is_some_and(|record| !record.has_ended()),
                NodeLives,
            );
        }
        _ => {}
    }
}

fn is_within_limits(troubles: &[VolumeTrouble]) -> bool {
    troubles.len() <= limits::VOLUME_TROUBLES
        && troubles.iter().all(|trouble| trouble.reason.len() <= limits::TROUBLE_REASON_BYTES)
}

fn add_join_obstacles(
    step: &LogTransition<'_>,
    node: NodeId,
    identity: &NodeIdentity,
    proof: &FenceProof,
    obstacles: &mut Obstacles,
) {
    let state = step.before;
    let clients = &identity.storage_clients;
    let has_large_clients = clients.len() > limits::FENCE_PROOF_VOLUMES
        || clients.iter().any(|client| client.address.len() > limits::TEXT_BYTES);
    obstacles
        .add_if(has_large_clients && step.has_version(since::STORAGE_HEALTH), InvalidParameter);
    obstacles.add_if(identity.name.len() > limits::TEXT_BYTES, InvalidParameter);
    obstacles.add_if(
        identity.fence_command_volumes.len() > limits::FENCE_PROOF_VOLUMES,
        InvalidParameter,
    );
    obstacles.add_if(identity.machine_version.max(version::FIRST) < state.version(), OldVersion);
    obstacles.add_if(state.removed_nodes().any(|removed| removed == node), Removed);
    let Some(earlier) = state.node(node) else { return };
    if earlier.join_sequence == step.entry.submit.sequence {
        return obstacles.add_if(!state.is_active(earlier.node_incarnation(node)), NodeGone);
    }
    let directory = earlier.identity.data_directory_id;
    obstacles
        .add_if(directory.is_some_and(|id| Some(id) != identity.data_directory_id), OtherDirectory);
    let is_false =
        *proof == FenceProof::HostRebooted && earlier.identity.boot_id == identity.boot_id;
    obstacles
        .add_if(!earlier.has_ended() && (is_false || !is_ended_by(state, node, proof)), NodeLives);
}

fn is_ended_by(state: &ClusterState, node: NodeId, proof: &FenceProof) -> bool {
    unfenced_after(state, node, proof, &[]).is_some_and(|volumes| volumes.is_empty())
}

/// The volumes that the node could still change after a proof for `scope`. None if it proves nothing.
pub fn unfenced_after(
    state: &ClusterState,
    node: NodeId,
    proof: &FenceProof,
    scope: &[VolumeId],
) -> Option<BTreeSet<VolumeId>> {
    let record = state.node(node)?;
    let identity = &record.identity;
    let is_proven = |volume: &VolumeId| match proof {
        _ if !scope.is_empty() && !scope.contains(volume) => false,
        FenceProof::Command { exit_status } => *exit_status == 0,
        FenceProof::LeaseExpired => {
            state.shares().any(|share| share.settings.volume == *volume && share.settings.timed)
        }
        FenceProof::ProcessEnded { lock_dropped: false, .. } => false,
        _ => !identity.requires_fence_command && !identity.fence_command_volumes.contains(volume),
    };
    let mut unfenced = match record.unfenced_volumes.is_empty() {
        true => volumes_in_use(state, record.node_incarnation(node)),
        false => record.unfenced_volumes.clone(),
    };
    unfenced.retain(|volume| !is_proven(volume));
    VOLUMES.iter().any(is_proven).then_some(unfenced)
}

fn volumes_in_use(state: &ClusterState, node: NodeIncarnation) -> BTreeSet<VolumeId> {
    let users = (state.opens().map(|(file, open)| (file, server_of(open))))
        .chain(state.intents().map(|(_, intent)| (intent.location.parent, Some(intent.owner))))
        .chain(state.duties().map(|record| (record.file(), Some(record.owner))))
        .chain(state.delegations().map(|(dir, delegation)| (dir, Some(delegation.holder))));
    users.filter(|(_, user)| *user == Some(node)).map(|(file, _)| file.volume).collect()
}

pub fn check(step: &LogTransition<'_>) -> Result<()> {
    let LogTransition { before, after, .. } = step;
    for (node, earlier) in before.nodes() {
        let incarnation = earlier.node_incarnation(node);
        let has_ended = !earlier.has_ended() && after.has_ended(incarnation);
        ensure!(
            step.result.effects.contains(&Effect::IncarnationEnded { incarnation }) == has_ended
        );
        ensure!(
            before.can_be_fenced_by_time(incarnation)
                == is_ended_by(before, node, &FenceProof::LeaseExpired)
        );
        match step.successful_command() {
            Some(Command::Cluster(ClusterCommand::JoinNode {
                node: joining, identity, ..
            })) if *joining == node && earlier.join_sequence != step.entry.submit.sequence => {
                let is_new = |record: &NodeRecord| {
                    record.identity == *identity
                        && record.incarnation.0 == step.index
                        && before
                            .nodes()
                            .all(|(_, other)| other.session_prefix < record.session_prefix)
                };
                ensure!(after.node(node).is_some_and(is_new), "the join begins no new incarnation");
            }
            Some(Command::Cluster(ClusterCommand::RemoveNode { node: removed }))
                if *removed == node =>
            {
                let is_listed = after.removed_nodes().any(|removed| removed == node);
                ensure!(is_listed && after.is_removed(node) && after.node(node).is_none());
            }
            _ => {
                let expected = expected_record(step, incarnation, earlier.clone());
                ensure!(after.node(node) == Some(&expected), "node {node} is not {expected:?}");
            }
        }
    }
    if let Command::Cluster(ClusterCommand::ReportVolumes { troubles }) = step.command() {
        let mut shortened = troubles.clone();
        limits::truncate_volume_troubles(&mut shortened);
        ensure!(is_within_limits(&shortened), "a node cannot report its volumes");
    }
    Ok(())
}

fn expected_record(
    step: &LogTransition<'_>,
    node: NodeIncarnation,
    mut record: NodeRecord,
) -> NodeRecord {
    let suspect = |record: &mut NodeRecord, fencer| {
        if record.status == NodeStatus::Live {
            record.status = NodeStatus::Suspected { fencer };
        }
    };
    match step.successful_command() {
        Some(Command::Cluster(ClusterCommand::RemoveNode { node: removed })) => {
            record.fencers.retain(|fencer| fencer != removed)
        }
        Some(Command::Cluster(ClusterCommand::ReportVolumes { troubles }))
            if step.submitter().node == node.node =>
        {
            record.volume_troubles = troubles.clone()
        }
        Some(Command::Cluster(ClusterCommand::SuspectNode { incarnation, fencer }))
            if *incarnation == node =>
        {
            record.status = NodeStatus::Suspected { fencer: *fencer }
        }
        Some(Command::Cluster(ClusterCommand::RecordFencing {
            incarnation,
            fencer,
            in_progress,
        })) if *incarnation == node => {
            record.fencers.remove(fencer);
            if *in_progress {
                record.fencers.insert(*fencer);
                suspect(&mut record, *fencer);
            }
        }
        Some(Command::Cluster(ClusterCommand::ClearSuspicion { incarnation }))
            if *incarnation == node =>
        {
            record.status = NodeStatus::Live
        }
        Some(Command::Cluster(ClusterCommand::LeaveNode { incarnation }))
            if *incarnation == node =>
        {
            end(&mut record, IncarnationEnd::Left)
        }
        Some(Command::Cluster(ClusterCommand::FenceNode { incarnation, proof, volumes }))
            if *incarnation == node && !record.has_ended() =>
        {
            record.unfenced_volumes =
                unfenced_after(step.before, node.node, proof, volumes).unwrap_or_default();
            match record.unfenced_volumes.is_empty() {
                true => end(&mut record, IncarnationEnd::Fenced(proof.clone())),
                false => suspect(&mut record, step.submitter().node),
            }
        }
        _ => {}
    }
    record
}

fn end(record: &mut NodeRecord, cause: IncarnationEnd) {
    record.status = NodeStatus::Ended(cause);
    record.fencers.clear();
    record.volume_troubles.clear();
}
