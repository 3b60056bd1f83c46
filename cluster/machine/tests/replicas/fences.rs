//! Two volumes, and proofs about one of them or both.

use super::*;

/// The root of the tree, directory 1 and odd files are on the first volume, directory 2 and even files
/// on the second.
pub(super) fn file(number: u64) -> FileKey {
    let volume = if number == 0 { 1 } else { 2 - number % 2 };
    FileKey { volume: VolumeId(volume), file: u128::from(number) }
}

impl RandomWorkload {
    /// One of few files on the volume of `location`, or of many that may be new.
    pub(super) fn file_at(&mut self, location: &FileLocation, new: bool) -> FileKey {
        let number = if new { 5 + self.rng.below(25) } else { 1 + self.rng.below(2) } * 2;
        file(number + location.parent.volume.0 % 2)
    }

    /// Active incarnations. Sometimes also partially fenced ones, whose submits are refused.
    pub(super) fn submitters(&mut self) -> Vec<NodeIncarnation> {
        let all = self.rng.chance(5);
        self.incarnations()
            .into_iter()
            .filter(|incarnation| all || self.state.is_active(*incarnation))
            .collect()
    }

    pub(super) fn join(&mut self) -> (NodeIncarnation, Command) {
        // Nodes beyond the third may be removed meanwhile.
        let node =
            NodeId(1 + if self.rng.chance(10) { 3 + self.rng.below(4) } else { self.rng.below(3) });
        // If only a command can prove the end of an incarnation, the node has run it for its own earlier one.
        let proof = match self.rng.chance(70) {
            true => FenceProof::Rejoined,
            false => FenceProof::Command { exit_status: 0 },
        };
        let identity = self.identity();
        let incarnation = NodeIncarnation { node, number: Incarnation(0) };
        (incarnation, Command::Cluster(ClusterCommand::JoinNode { node, identity, proof }))
    }

    pub(super) fn node_command(&mut self, incarnations: &[NodeIncarnation]) -> Command {
        let incarnation = self.rng.pick(incarnations).unwrap();
        match self.rng.below(6) {
            5 => Command::Cluster(ClusterCommand::RecordFencing {
                incarnation,
                fencer: NodeId(1 + self.rng.below(3)),
                in_progress: self.rng.chance(60),
            }),
            4 => {
                Command::Cluster(ClusterCommand::RemoveNode { node: NodeId(4 + self.rng.below(4)) })
            }
            0 => Command::Cluster(ClusterCommand::SuspectNode {
                incarnation,
                fencer: NodeId(1 + self.rng.below(3)),
            }),
            1 => Command::Cluster(ClusterCommand::ClearSuspicion { incarnation }),
            2 => Command::Cluster(ClusterCommand::LeaveNode { incarnation }),
            _ => {
                let (proof, volumes) = self.proof();
                Command::Cluster(ClusterCommand::FenceNode { incarnation, proof, volumes })
            }
        }
    }

    pub(super) fn identity(&mut self) -> NodeIdentity {
        let fence_command_volumes = match self.rng.chance(40) {
            true => vec![VolumeId(1 + self.rng.below(2))],
            false => Vec::new(),
        };
        NodeIdentity {
            requires_fence_command: self.rng.chance(10),
            fence_command_volumes,
            machine_version: holdfast_machine::version::NEWEST,
            ..NodeIdentity::default()
        }
    }

    pub(super) fn proof(&mut self) -> (FenceProof, Vec<VolumeId>) {
        let proof = match self.rng.below(5) {
            0 => FenceProof::LeaseExpired,
            1..=2 => FenceProof::ProcessEnded { pid: 1, lock_dropped: self.rng.chance(90) },
            _ => FenceProof::Command { exit_status: self.rng.below(5) as i32 / 4 },
        };
        let volumes = match self.rng.below(3) {
            0 => Vec::new(),
            volume => vec![VolumeId(volume)],
        };
        (proof, volumes)
    }

    /// Checks that what an incarnation held moves only by a proof about its volume.
    pub(super) fn check_fence(&self, before: &ClusterState, entry: &CommandEntry) {
        let Command::Cluster(ClusterCommand::FenceNode { incarnation, proof, volumes }) =
            &entry.command
        else {
            return;
        };
        let SubmitId { node, incarnation: number, .. } = entry.submit;
        let is_submitter_active = before.is_active(NodeIncarnation { node, number });
        let Some(record) =
            before.node(incarnation.node).filter(|_| before.is_current(*incarnation))
        else {
            return;
        };
        let is_proven = |volume: VolumeId| {
            let by_command = record.identity.requires_fence_command
                || record.identity.fence_command_volumes.contains(&volume);
            let holds = match proof {
                FenceProof::Command { exit_status } => *exit_status == 0,
                FenceProof::ProcessEnded { lock_dropped, .. } => *lock_dropped && !by_command,
                FenceProof::Rejoined | FenceProof::HostRebooted => !by_command,
                // The share on the second volume allows that.
                FenceProof::LeaseExpired => volume == VolumeId(2),
            };
            is_submitter_active && holds && (volumes.is_empty() || volumes.contains(&volume))
        };
        for open in before.node_opens(*incarnation) {
            let volume = before.file_of_open(open).unwrap().volume;
            let bound = self.state.open(open).and_then(|open| open.bound_to());
            let stays = bound.is_some_and(|(by, _)| by == *incarnation);
            assert_eq!(stays, !is_proven(volume), "{open} on volume {} after {entry:?}", volume.0);
        }
    }
}
