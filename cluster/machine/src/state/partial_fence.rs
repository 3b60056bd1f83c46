//! Partial fencing: lives whose end is proven for some volumes and not yet for others.
//!
//! Volumes may lie on different storage, each with its own way to fence a node. After a proof about some volumes, other
//! nodes take over what the life held there, and the life is doomed. A doomed life gets no node lease and its submits
//! are refused, so that it can neither answer clients nor obtain anything new. What it holds on other volumes stays its
//! own until these are proven. With the last proof the life ends.
//!
//! Invariant: a doomed life is suspected and has opens only on the volumes that are left to it. It keeps storage steps
//! on other volumes only while no other life can take them over.

use std::collections::BTreeSet;

use holdfast_proto::types::{ClientGuid, FileKey, SessionId, VolumeId};

use super::invariants::{InvariantViolation, violation};
use super::{ClusterState, NodeRecord, NodeStatus};
use crate::command::{FenceProof, NodeIdentity, NodeIncarnation};
use crate::planted::{self, PlantedBug};

/// A proof that a life can do no more, and the volumes that it covers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScopedProof<'a> {
    pub proof: &'a FenceProof,
    /// Empty: all volumes for which this kind of proof is sufficient.
    pub volumes: &'a [VolumeId],
}

impl ScopedProof<'_> {
    /// True if a life of that identity cannot touch the volume any more, or is assumed to be unable to.
    fn covers(&self, state: &ClusterState, identity: &NodeIdentity, volume: VolumeId) -> bool {
        let is_in_scope = self.volumes.is_empty() || self.volumes.contains(&volume);
        let requires_command = identity.fence_command_volumes.contains(&volume);
        (is_in_scope || planted::is(PlantedBug::ProofForAnotherVolume))
            && match self.proof {
                FenceProof::LeaseExpired => state.is_timed(volume),
                proof => is_sufficient(proof, identity, requires_command),
            }
    }

    /// True if the proof is sufficient for at least one volume.
    pub fn is_valid(&self, state: &ClusterState, identity: &NodeIdentity) -> bool {
        match self.volumes.is_empty() {
            true if *self.proof == FenceProof::LeaseExpired => !state.timed_volumes().is_empty(),
            true => is_sufficient(self.proof, identity, false),
            false => self.volumes.iter().any(|volume| self.covers(state, identity, *volume)),
        }
    }
}

/// True if the proof shows that a life can do no more. `requires_command`: for the volume in question, only the fence command
/// is a proof.
fn is_sufficient(proof: &FenceProof, identity: &NodeIdentity, requires_command: bool) -> bool {
    match proof {
        FenceProof::Command { exit_status } => *exit_status == 0,
        // Time proves nothing. The caller accepts it for timed volumes.
        FenceProof::LeaseExpired => false,
        // The storage may still carry out operations that the kernel holds, or has sent, when the process ends.
        _ if requires_command || identity.requires_fence_command => {
            planted::is(PlantedBug::RejoinBeforeFence)
        }
        FenceProof::ProcessEnded { lock_dropped, .. } => *lock_dropped,
        FenceProof::Rejoined | FenceProof::HostRebooted => true,
    }
}

impl NodeRecord {
    /// True from the first proof about some of its volumes until there is one for all.
    pub fn is_partially_fenced(&self) -> bool {
        !self.unfenced_volumes.is_empty()
    }
}

impl ClusterState {
    fn current_record(&self, incarnation: NodeIncarnation) -> Option<&NodeRecord> {
        self.node(incarnation.node).filter(|record| record.incarnation == incarnation.number)
    }

    /// True if `incarnation` has not ended but is fenced on some volumes: it waits for the proofs about the others.
    pub fn is_partially_fenced(&self, incarnation: NodeIncarnation) -> bool {
        self.current_record(incarnation).is_some_and(NodeRecord::is_partially_fenced)
    }

    /// True while a node cuts `incarnation` off from its storage. The suspicion cannot end unless that fails.
    pub fn is_being_fenced(&self, incarnation: NodeIncarnation) -> bool {
        self.current_record(incarnation).is_some_and(|record| !record.fencers.is_empty())
    }

    /// True if `incarnation` joined, has not ended and is not doomed: its submits are accepted.
    pub fn is_active(&self, incarnation: NodeIncarnation) -> bool {
        self.current_record(incarnation)
            .is_some_and(|record| !record.has_ended() && !record.is_partially_fenced())
    }

    /// True once the log shows that `incarnation` can do no more on the volume.
    pub fn is_fenced_on(&self, incarnation: NodeIncarnation, volume: VolumeId) -> bool {
        let is_volume_fenced = |record: &NodeRecord| {
            record.is_partially_fenced() && !record.unfenced_volumes.contains(&volume)
        };
        self.has_ended(incarnation)
            || self.current_record(incarnation).is_some_and(is_volume_fenced)
    }

    /// The volumes on which a life has opens, intents or duties. It can change no others, because the log knows of
    /// every change.
    pub fn volumes_used_by(&self, incarnation: NodeIncarnation) -> BTreeSet<VolumeId> {
        let opens = self.node_opens(incarnation).filter_map(|open| self.file_of_open(open));
        let intents = self.intents().filter(|(_, intent)| intent.owner == incarnation);
        let duties = self.duties().filter(|record| record.owner == incarnation);
        opens
            .map(|file| file.volume)
            .chain(intents.map(|(_, intent)| intent.volume()))
            .chain(duties.map(|record| record.file().volume))
            .chain(self.volumes_delegated_to(incarnation))
            .collect()
    }

    /// The volumes that are left to a life after one more proof. Empty: the life has ended.
    pub(crate) fn unfenced_volumes_after(
        &self,
        incarnation: NodeIncarnation,
        proof: ScopedProof<'_>,
    ) -> BTreeSet<VolumeId> {
        let Some(record) = self.current_record(incarnation) else { return BTreeSet::new() };
        let mut unfenced = match record.is_partially_fenced() {
            true => record.unfenced_volumes.clone(),
            false => self.volumes_used_by(incarnation),
        };
        unfenced.retain(|volume| !proof.covers(self, &record.identity, *volume));
        unfenced
    }

    /// True if a life is over with its lease, because it holds something only on timed volumes.
    pub fn can_be_fenced_by_time(&self, incarnation: NodeIncarnation) -> bool {
        let proof = ScopedProof { proof: &FenceProof::LeaseExpired, volumes: &[] };
        let is_valid = |record: &NodeRecord| proof.is_valid(self, &record.identity);
        self.current_record(incarnation).is_some_and(is_valid)
            && self.unfenced_volumes_after(incarnation, proof).is_empty()
    }

    /// The life that serves a session, unless that life is doomed.
    pub(crate) fn active_session_server(&self, session: SessionId) -> Option<NodeIncarnation> {
        self.session(session)
            .map(|session| session.incarnation)
            .filter(|incarnation| self.is_active(*incarnation))
    }

    /// The sessions of a client, without those of lives that are fenced on the volume: other lives may own by now what
    /// these held there.
    pub fn unfenced_client_sessions(
        &self,
        client: ClientGuid,
        volume: VolumeId,
    ) -> impl Iterator<Item = (SessionId, NodeIncarnation)> {
        self.client_sessions(client)
            .filter(move |(_, incarnation)| !self.is_fenced_on(*incarnation, volume))
    }

    /// True if the client of a file's lease can be notified, or that is unknown until a proof arrives.
    pub(crate) fn can_reach_client(&self, client: ClientGuid, file: FileKey) -> bool {
        self.unfenced_client_sessions(client, file.volume).next().is_some()
    }

    pub(crate) fn check_partial_fences(&self) -> Result<(), InvariantViolation> {
        for (node, record) in self.nodes().filter(|(_, record)| record.is_partially_fenced()) {
            let incarnation = record.node_incarnation(node);
            if !matches!(record.status, NodeStatus::Suspected { .. }) {
                return Err(violation!(
                    "{incarnation:?} is partially fenced and {:?}",
                    record.status
                ));
            }
            let mut files = self.node_opens(incarnation).filter_map(|open| self.file_of_open(open));
            if let Some(file) = files.find(|file| !record.unfenced_volumes.contains(&file.volume)) {
                return Err(violation!(
                    "{incarnation:?} is fenced on volume {} and has {file} open",
                    file.volume.0
                ));
            }
        }
        Ok(())
    }
}
